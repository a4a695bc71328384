"""The picture of an evaluation: an agent's episode, beside a chart that compares it with the baselines."""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from allocenv.core import Array
from allocenv.core.reporting.charts import AGENT_LINE, HEURISTIC_LINE, NAIVE_LINE, REFERENCE_LINE
from allocenv.core.reporting.decimals import decimals_beside, format_number
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import states_along
from allocenv.core.solving.solver import Moment, SolverOptions
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import choose_reference, featured_methods, heuristic_of, summarize
from allocenv.evaluation.files.result_files import EPISODE_PICTURES
from allocenv.evaluation.files.saving import PictureFile, chart_files
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.objective_chart import Line, ObjectiveChart
from allocenv.playing.runner import MethodRunner
from allocenv.problems.registry import spec_of
from allocenv.utils.display.plotting import name_figure, pixels_to_png, side_by_side, to_pixels

PRETRAINED_NAME = "the pretrained agent"
MID_EPISODE = 0.6
MAX_MOMENTS = 400  # of a line; a longer episode skips decisions


class Roles(NamedTuple):
    """The methods that make the scale of an evaluation, if they have played."""

    heuristic: str | None
    naive: str | None


class Scene:
    """One method's episode, and the objectives of its baselines on the same instance.

    Args:
        runner: the runner that has played the rows.
        rows: the valid row of the pictured method, and then those of the baselines.
        roles: which of the methods are the best heuristic and the naive baseline.
        origin: where the instance comes from, such as `synthetic data`.

    Attributes:
        lines: the line of each row that can be played again, unlike a published result. Empty if the first cannot.
    """

    def __init__(self, runner: MethodRunner, rows: Sequence[Row], roles: Roles, origin: str) -> None:
        self.runner = runner
        self.rows = rows
        self.roles = roles
        self.origin = origin
        self.objective = ObjectiveLabel.of(runner.problem)

        first_line = self._line_of(rows[0])
        self.lines = [first_line, *filter(None, map(self._line_of, rows[1:]))] if first_line else []

    @property
    def caption(self) -> str:
        """The instance, and the objective with which each method ends on it."""
        results = ", ".join(f"{self._result_of(row)} for {self._name_of(row)}" for row in self.rows)
        return f"{self.rows[0].instance}: {self.objective.name} {results}."

    def frames(self, fractions: Sequence[float]) -> Iterator[NDArray[np.uint8]]:
        """Yield an image, [height, width, 3], after each of these fractions of the episode. None is drawn twice."""
        row = self.rows[0]
        chart = ObjectiveChart(self.lines, self.objective, spec_of(self.runner.problem).report.clock.unit)
        title = f"{self._name_of(row)} on {row.instance}; {self.origin}"

        # Most pictures are empty until the problem's clock has moved, so no frame comes before that.
        times = self.lines[0].times
        earliest = int(np.argmax(times > times[0]))
        shown = {max(round(fraction * (len(times) - 1)), earliest) for fraction in fractions}

        for index, moment in zip(range(max(shown) + 1), moments_of(self.runner, row), strict=False):
            if index in shown:
                figure = moment.draw()
                name_figure(figure, title.replace(PRETRAINED_NAME, PRETRAINED_NAME.capitalize()))
                yield side_by_side([to_pixels(figure), chart.pixels_at(moment.time, moment.cost)])

    def _line_of(self, row: Row) -> Line | None:
        points = [(moment.time, moment.cost) for moment in moments_of(self.runner, row)]
        if not points:
            return None

        styles = {self.roles.heuristic: HEURISTIC_LINE, self.roles.naive: NAIVE_LINE}
        style = styles.get(row.method, AGENT_LINE if row is self.rows[0] else REFERENCE_LINE)
        times, costs = np.transpose(points)
        return Line(f"{self._name_of(row)}: ends at {self._result_of(row)}", style, times, costs)

    def _name_of(self, row: Row) -> str:
        """Return the name of a row's method, followed by its role."""
        kind = self.runner.rounds[-1][row.method].kind
        if row.method == kind == kinds.PRETRAINED:
            return PRETRAINED_NAME

        roles = {self.roles.heuristic: "best heuristic", self.roles.naive: "naive"}
        role = roles.get(row.method, "your agent" if kind == kinds.YOURS else kind)
        return f"{row.method} ({role})"

    def _result_of(self, row: Row) -> str:
        decimals = decimals_beside([other.objective for other in self.rows[1:]], self.rows[0].objective)
        return format_number(self.objective.natural(row.objective), decimals)


def draw_pictures(runner: MethodRunner, results: Results) -> list[PictureFile]:
    """Return the pictures of episodes, and the problem's own charts."""
    pictures = _draw_episodes(runner, results.final())

    draw_charts = spec_of(runner.problem).report.draw
    charts = draw_charts(runner.problem, results.rows) if draw_charts else {}
    return pictures + chart_files(charts, results.origin)


def typical_rows(rows: Sequence[Row], method: str, baselines: Sequence[str | None]) -> list[Row]:
    """Return the method's row whose differences to the baselines are nearest to those of the means, and their rows.

    So a picture agrees with the table, even if nothing happens on most instances. It never shows a loss to the first
    baseline if the method is ahead of it on average, nor the reverse. Invalid rows are left out, and so is a baseline
    that has no valid row on the instances that remain. An episode of a single decision is the last resort.
    """
    own_rows = [row for row in rows if row.method == method and row.legal]
    candidates = [[row] for row in own_rows]

    for baseline in dict.fromkeys(baselines):
        by_instance = {row.instance: row for row in reversed(rows) if row.method == baseline != method and row.legal}
        extended = [[*each, by_instance[each[0].instance]] for each in candidates if each[0].instance in by_instance]
        candidates = extended or candidates
    if not candidates:
        return []

    own_costs, *baseline_costs = np.transpose([[row.objective for row in candidate] for candidate in candidates])
    distances = sum((_distances_from_mean(own_costs, costs) for costs in baseline_costs), np.zeros(len(candidates)))

    differences = own_costs - baseline_costs[0] if baseline_costs else np.zeros(len(candidates))
    agreeing = np.flatnonzero(differences * differences.mean() >= 0)
    is_still = [own_row.decisions in (0, 1) for own_row, *_ in candidates]
    return candidates[min(agreeing, key=lambda index: (is_still[index], distances[index]), default=0)]


def moments_of(runner: MethodRunner, row: Row) -> Iterator[Moment]:
    """Play a row's episode again, and yield its moments; none if the row is only a published number."""
    method = runner.rounds[-1][row.method]
    problem = method.problem or runner.problem
    index = [label for label, _ in runner.instances].index(row.instance)
    _, instance = runner.instances[index]

    if (plan := row.plan) is not None:
        clock = spec_of(problem).report.clock
        stride = max(math.ceil(len(plan) / MAX_MOMENTS), 1)
        for n_decisions, state in enumerate(states_along(problem, instance, plan)):
            is_due = n_decisions % stride == 0 or n_decisions == len(plan)
            if is_due and (reading := clock.read(problem, state, n_decisions)):
                yield Moment(*reading, draw=partial(problem.render_figure, state, 0))
        return
    if math.isfinite(method.limit):  # a search of others, or their published result
        return

    # A policy that runs inside the simulator has no plan, so it is played again.
    options = SolverOptions(method.limit, np.random.default_rng([row.seed, index]))  # as in the runner
    with counted():
        measurement = method.solvers[row.run](problem, instance, options).measurement

    if measurement is not None and measurement.moments is not None:
        yield from measurement.moments()


def _distances_from_mean(costs: Array, baseline_costs: Array) -> Array:
    """Return how far each difference in per cent is from that of the means, as a multiple of the usual distance."""
    differences = costs - baseline_costs
    if baseline_costs.mean() == 0:  # there are no percentages
        distances = np.abs(differences - differences.mean())
    else:
        sizes = np.abs(baseline_costs)
        fractions = np.divide(differences, sizes, out=np.full(len(costs), np.inf), where=sizes != 0)
        distances = np.abs(fractions - differences.mean() / abs(baseline_costs.mean()))

    finite_distances = distances[np.isfinite(distances)]
    scaled_distances: Array = distances / (finite_distances.mean() or 1.0)
    return scaled_distances


def _draw_episodes(runner: MethodRunner, results: Results) -> list[PictureFile]:
    """Draw each of the user's agents, or else the best featured method that can be drawn.

    Without the best heuristic, the reference takes its place.
    """
    roles = Roles(heuristic_of(results), results.naive)
    baselines = [roles.heuristic or choose_reference(results), roles.naive]

    # The means count each source once, so the choice of a typical instance does too.
    labels = dict(zip(results.source_names or results.labels, results.labels, strict=True)).values()
    candidate_rows = [row for row in results.rows if row.instance in labels] if results.sources else results.rows

    pictures: list[PictureFile] = []
    for method in dict.fromkeys(summary.method for summary in (*featured_methods(results), *summarize(results))):
        is_agent = results.kinds.get(method) == kinds.YOURS and method not in results.searches
        if len(pictures) == len(EPISODE_PICTURES) or (pictures and not is_agent):
            continue

        rows = typical_rows(candidate_rows, method, baselines)
        if rows and (scene := Scene(runner, rows, roles, results.origin)).lines:
            (frame,) = scene.frames([MID_EPISODE])
            pictures.append(PictureFile(EPISODE_PICTURES[len(pictures)], scene.caption, pixels_to_png(frame), method))
    return pictures
