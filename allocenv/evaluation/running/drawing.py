"""The pictures of an evaluation: an episode of the user's agent, and that of the best rule on the same instance."""

import logging
import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core.reporting.differences import format_objective
from allocenv.core.reporting.rows import Row
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import figures_along
from allocenv.core.solving.solver import SolverOptions
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import best_rule, choose_reference, featured_methods, summarize
from allocenv.evaluation.files.result_files import ANIMATION, PICTURE, REFERENCE_PICTURE
from allocenv.evaluation.files.saving import PictureFile, chart_files
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.runner import MethodRunner
from allocenv.problems.registry import spec_of
from allocenv.utils.display.plotting import name_figure, to_gif, to_pixels, to_png

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MAX_FRAMES = 60  # longer episodes skip steps
FRAME_MILLISECONDS = 250

_log = logging.getLogger(__name__)


def draw_pictures(runner: MethodRunner, animate: bool, results: Results) -> list[PictureFile]:
    """Return the pictures of the two episodes, perhaps the agent's animation, and the problem's own charts."""
    pictures = _draw_episodes(runner, results.final(), animate)
    if animate and all(picture.name != ANIMATION for picture in pictures):
        _log.warning("Warning: there is no animation of %s, since that needs a valid plan with actions.", results.name)

    draw_charts = spec_of(runner.problem).report.draw
    charts = draw_charts(runner.problem, results.rows) if draw_charts else {}
    return pictures + chart_files(charts, results.origin)


def _draw_episodes(runner: MethodRunner, results: Results, animate: bool) -> list[PictureFile]:
    """Draw a typical episode of the best featured method that can be drawn, and the reference's on that instance."""
    for method in dict.fromkeys(summary.method for summary in (*featured_methods(results), *summarize(results))):
        row = _typical_row(results, method)
        if row is not None and (pictures := _draw_episode(runner, results, row, PICTURE, animate)):
            return pictures + _draw_reference(runner, results, row)
    return []


def _typical_row(results: Results, method: str) -> Row | None:
    """Return the method's valid row with the median difference to the reference, so that it agrees with the verdict."""
    reference = choose_reference(results)
    reference_costs = {row.instance: row.objective for row in results.rows if row.method == reference and row.legal}

    rows = [row for row in results.rows if row.method == method and row.legal]
    rows.sort(key=lambda row: row.objective - reference_costs.get(row.instance, row.objective))
    return rows[(len(rows) - 1) // 2] if rows else None


def _draw_reference(runner: MethodRunner, results: Results, beside: Row) -> list[PictureFile]:
    reference = choose_reference(results)
    rows = (row for row in results.rows if (row.method, row.instance) == (reference, beside.instance) and row.legal)

    row = next(rows, None)
    if row is None or reference == beside.method:
        return []
    return _draw_episode(runner, results, row, REFERENCE_PICTURE, animate=False)


def _draw_episode(runner: MethodRunner, results: Results, row: Row, file_name: str, animate: bool) -> list[PictureFile]:
    """Return the picture of a row's episode, and perhaps its animation; neither if it is only a published number."""
    title = f"{row.method} ({_role(results, row.method)}) on {row.instance}"
    caption = f"{title} reaches {format_objective(row.objective, results.objective_label)}."

    if row.plan is None:
        figures = _simulated_figures(runner, row)
    else:
        problem = results.problem_by_method[row.method]
        instance = results.instance_by_label[row.instance]
        figures = figures_along(problem, instance, row.plan, MAX_FRAMES if animate else 1)

    figure = None
    frames = []
    for figure in figures:
        name_figure(figure, f"{title}; {results.origin}")
        if animate and row.plan is not None:
            frames.append(to_pixels(figure))

    pictures = [] if figure is None else [PictureFile(file_name, caption, to_png(figure))]
    if frames:
        pictures.append(PictureFile(ANIMATION, caption, to_gif(frames, FRAME_MILLISECONDS)))
    return pictures


def _role(results: Results, method: str) -> str:
    kind = results.kinds[method]
    if kind == kinds.YOURS:
        return "your agent"
    return "best heuristic" if method == best_rule(results) else kinds.label(kind)


def _simulated_figures(runner: MethodRunner, row: Row) -> Iterator["Figure"]:
    """Yield the last figure of a policy that runs inside the simulator. It has no plan, so it is played again."""
    method = runner.rounds[-1][row.method]
    if math.isfinite(method.limit):  # a search of others, or their published result
        return

    index = [label for label, _ in runner.instances].index(row.instance)
    _, instance = runner.instances[index]
    options = SolverOptions(method.limit, np.random.default_rng([row.seed, index]))  # as in the runner
    with counted():
        measurement = method.solvers[row.run](method.problem or runner.problem, instance, options).measurement

    if measurement is not None and measurement.render_figure is not None:
        yield measurement.render_figure()
