"""The animation of `allocenv watch`: an agent beside the naive baseline, on a typical test instance."""

import base64
import html
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean

import numpy as np
from numpy.typing import NDArray

from allocenv.core.reporting.differences import format_difference, format_objective
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation import kinds
from allocenv.evaluation.running.collecting import RowProgress, ShowProgress
from allocenv.evaluation.running.drawing import episode_title, figures_of, typical_rows
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.evaluation.running.runner import MethodRunner, run_methods
from allocenv.utils.display.plotting import name_figure, share_scales, side_by_side, to_gif, to_pixels
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically

N_CANDIDATES = 20  # the test instances among which the typical one is chosen
FRAME_MILLISECONDS = 700


@dataclass(frozen=True, repr=False)
class Animation:
    """Two episodes side by side. A notebook shows it by itself.

    Attributes:
        name: the problem, with any parameters that differ from its defaults.
        caption: how the two episodes end, and how their instance was chosen.
        gif: the content of a GIF file.
    """

    name: str
    caption: str
    gif: bytes

    def __repr__(self) -> str:
        return self.caption

    def _repr_html_(self) -> str:
        caption = html.escape(self.caption)
        return f'<figure><img alt="{caption}" src="{self.data_url}"><figcaption>{caption}</figcaption></figure>'

    @property
    def data_url(self) -> str:
        """The animation as the source of an image in HTML."""
        return f"data:image/gif;base64,{base64.b64encode(self.gif).decode()}"

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the animation as a GIF file.

        Args:
            path: the file.
        """
        write_atomically(Path(path).expanduser(), self.gif)


def animate(job: EvaluationJob, max_frames: int, show_progress: ShowProgress) -> Animation:
    """Animate the best of the job's agents. Without any, take the pretrained agent, or else the best heuristic.

    Raises:
        UserError: the agent does not fit the problem, or finishes no episode.
    """
    job = replace(job, against=kinds.NAIVE if job.agents else f"{kinds.NAIVE},{kinds.PRETRAINED}")
    if len(job.methods) == 1:
        job = replace(job, against=f"{kinds.NAIVE},{kinds.HEURISTIC}")

    setting = job.setting
    label = ObjectiveLabel.of(setting.problem)
    n_rows = len(setting.instances) * sum(len(method.solvers) for method in job.methods.values())
    show_progress("starting the episodes", 0.0)
    listener = RowProgress(show_progress, n_rows, label).show_row
    rows = run_methods(setting.problem, setting.instances, job.methods, listener=listener)

    naive, _ = job.scale_rows()
    shown_rows = typical_rows(rows, _best_method(rows, naive), naive)
    runner = MethodRunner(setting.problem, setting.instances, [job.methods])
    frames = _draw_frames(runner, shown_rows, setting.origin, max_frames, show_progress)
    return Animation(job.name, _caption(shown_rows, label, len(setting.instances)), to_gif(frames, FRAME_MILLISECONDS))


def _best_method(rows: Sequence[Row], naive: str) -> str:
    """Return the method beside the naive one that has the most valid episodes, and then the best mean."""
    own_rows = [row for row in rows if row.method != naive] or rows

    costs: dict[str, list[float]] = {}
    for row in own_rows:
        if row.legal:
            costs.setdefault(row.method, []).append(row.objective)
    if not costs:
        row = own_rows[0]
        raise UserError(f"{row.method} has finished no episode. On {row.instance}: {row.refused}.")

    def rank(method: str) -> tuple[int, float]:
        return sum(row.method == method and not row.legal for row in rows), fmean(costs[method])

    return min(costs, key=rank)


def _draw_frames(
    runner: MethodRunner, rows: Sequence[Row], origin: str, max_frames: int, show_progress: ShowProgress
) -> list[NDArray[np.uint8]]:
    """Return frames in which all episodes have got equally far, as a fraction of their decisions."""
    n_decisions = max(row.decisions if row.plan is not None else max_frames for row in rows)
    fractions = np.linspace(0, 1, min(n_decisions + 1, max_frames)).tolist()
    titles = [f"{episode_title(row, runner.rounds[-1][row.method].kind)}; {origin}" for row in rows]

    frames: list[NDArray[np.uint8]] = []
    for figures in zip(*(figures_of(runner, row, fractions) for row in rows), strict=True):
        show_progress("drawing", len(frames) / len(fractions))
        share_scales(figures)
        for figure, title in zip(figures, titles, strict=True):
            name_figure(figure, title)
        frames.append(side_by_side([to_pixels(figure) for figure in figures]))
    return frames


def _caption(rows: Sequence[Row], label: ObjectiveLabel, n_candidates: int) -> str:
    own, *others = rows
    result = f"{own.method} ends at {format_objective(own.objective, label)} ({label.name})"
    if not others:
        return f"{result}. The naive baseline has no valid episode to compare it with."

    (naive,) = others
    difference = format_difference(own.objective - naive.objective, naive.objective)
    choice = f" Of {n_candidates} instances, this one is nearest to the mean difference." if n_candidates > 1 else ""
    baseline = f"the naive baseline {naive.method} at {format_objective(naive.objective, label)}"
    return f"{result}, and {baseline}: {difference}.{choice}"
