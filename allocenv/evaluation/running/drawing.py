"""The pictures of an evaluation: the user's agent and the naive baseline, in mid-episode on the same instance."""

import math
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core.reporting.differences import format_objective
from allocenv.core.reporting.rows import Row
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import figures_along
from allocenv.core.solving.solver import SolverOptions
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import choose_reference, featured_methods, summarize
from allocenv.evaluation.files.result_files import BASELINE_PICTURE, PICTURE
from allocenv.evaluation.files.saving import PictureFile, chart_files
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.runner import MethodRunner
from allocenv.problems.registry import spec_of
from allocenv.utils.display.plotting import name_figure, share_scales, to_png

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MID_EPISODE = 0.6  # past the first half, in which storage only warms up


def draw_pictures(runner: MethodRunner, results: Results) -> list[PictureFile]:
    """Return the pictures of the two episodes, and the problem's own charts."""
    pictures = _draw_episodes(runner, results.final())

    draw_charts = spec_of(runner.problem).report.draw
    charts = draw_charts(runner.problem, results.rows) if draw_charts else {}
    return pictures + chart_files(charts, results.origin)


def typical_rows(rows: Sequence[Row], method: str, baseline: str) -> list[Row]:
    """Return the method's row whose difference in per cent is nearest to that of the means, and the baseline's.

    So a picture agrees with the table, even if nothing happens on most instances. Invalid rows are left out.
    """
    baseline_rows = {row.instance: row for row in reversed(rows) if row.method == baseline != method and row.legal}
    own_rows = [row for row in rows if row.method == method and row.legal]

    pairs = [[row, baseline_rows[row.instance]] for row in own_rows if row.instance in baseline_rows]
    if not pairs:
        return own_rows[:1]

    differences = np.array([own.objective - other.objective for own, other in pairs])
    baseline_costs = np.array([other.objective for _, other in pairs])
    if baseline_costs.mean() == 0:  # there are no percentages
        return pairs[np.abs(differences - differences.mean()).argmin()]

    fractions = np.divide(
        differences, np.abs(baseline_costs), out=np.full(len(pairs), np.inf), where=baseline_costs != 0
    )
    mean_fraction = differences.mean() / abs(baseline_costs.mean())
    return pairs[np.abs(fractions - mean_fraction).argmin()]


def figures_of(runner: MethodRunner, row: Row, fractions: Sequence[float]) -> Iterator["Figure"]:
    """Yield a figure after each of these fractions of a row's episode; none if the row is only a published number."""
    method = runner.rounds[-1][row.method]
    problem = method.problem or runner.problem
    index = [label for label, _ in runner.instances].index(row.instance)
    _, instance = runner.instances[index]

    if row.plan is not None:
        yield from figures_along(problem, instance, row.plan, fractions)
        return
    if math.isfinite(method.limit):  # a search of others, or their published result
        return

    # A policy that runs inside the simulator has no plan, so it is played again.
    options = SolverOptions(method.limit, np.random.default_rng([row.seed, index]))  # as in the runner
    with counted():
        measurement = method.solvers[row.run](problem, instance, options).measurement

    if measurement is not None and measurement.figures_at is not None:
        yield from measurement.figures_at(fractions)


def episode_title(row: Row, kind: str) -> str:
    """Return the method that has played an episode, its kind, and the instance."""
    if row.method == kind == kinds.PRETRAINED:
        return f"The pretrained agent on {row.instance}"

    role = "your agent" if kind == kinds.YOURS else kind
    return f"{row.method} ({role}) on {row.instance}"


def _draw_episodes(runner: MethodRunner, results: Results) -> list[PictureFile]:
    """Draw the best featured method that can be drawn, beside the naive baseline or, without it, the reference."""
    baseline = results.naive if results.naive in results.methods else choose_reference(results)

    for method in dict.fromkeys(summary.method for summary in (*featured_methods(results), *summarize(results))):
        rows = typical_rows(results.rows, method, baseline)

        figures = []
        for row in rows:
            figure = next(figures_of(runner, row, [MID_EPISODE]), None)
            if figure is None:
                break
            figures.append(figure)
        share_scales(figures)

        pictures = []
        for row, figure, file_name in zip(rows, figures, (PICTURE, BASELINE_PICTURE), strict=False):
            title = episode_title(row, results.kinds[row.method])
            name_figure(figure, f"{title}; {results.origin}")
            objective = format_objective(row.objective, results.objective_label)
            pictures.append(PictureFile(file_name, f"{title}, in mid-episode. It ends at {objective}.", to_png(figure)))

        if pictures:
            return pictures
    return []
