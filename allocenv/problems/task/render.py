"""Text and figure rendering of a running instance: a map of entities and tasks, and the bins with their teams."""

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.reporting.charts import (
    DARK,
    DECIDED,
    GAINED,
    LIGHT_BLUE,
    NEUTRAL,
    add_key,
    add_map,
    add_panel,
    draw_arrow,
    draw_boxes,
    draw_numbered_places,
    episode_figure,
    numbered_name,
)
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.task.model import service_cost, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import CLOSED, EMPTY, NO_TASK, OPEN, State, count_impossible_tasks
from allocenv.utils.display.escaping import chart_text

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

PHASE_NAMES = {OPEN: "open", CLOSED: "closed"}
PHASE_COLOURS = {OPEN: NEUTRAL, CLOSED: GAINED}
MAX_NAMED_TEAMS = 2
N_BARS = 10
NAME_WIDTH = 0.11  # the extra room for a user's names, as a share of the figure
DOT_SPACING = 0.012  # as a share of the map's width
GOLDEN_ANGLE = 2.39996


def render_text(params: Params, state: State, row: int) -> str:
    """Return the instance as text, with one line per occupied bin."""
    n_entities = int(state.n_entities[row])
    is_free = (state.alloc.bin_of[row, :n_entities] == UNPLACED) & (state.n_owned_tasks[row, :n_entities] == 0)
    n_queued = state.n_tasks[row] - state.next_task[row]
    lines = [_headline(params, state, row), f"{is_free.sum()} of {n_entities} entities free, {n_queued} tasks to come"]

    n_impossible = count_impossible_tasks(state, row)
    if n_impossible:
        lines.append(f"{n_impossible} tasks need more than the whole fleet has")

    coverage = _coverage(state, row)
    for task_bin in np.flatnonzero(state.phase[row] != EMPTY):
        lines.append(
            f"bin {task_bin}: task {state.bin_task[row, task_bin]}, {PHASE_NAMES[state.phase[row, task_bin]]}, "
            f"{coverage[task_bin]:.0%} covered by {state.alloc.n_held[row, task_bin]}, "
            f"value {state.bin_value[row, task_bin]:.2f}, cost {state.team_cost[row, task_bin]:.2f}"
        )
    return "\n".join(lines)


def render_figure(params: Params, state: State, row: int, task_names: Sequence[str] = ()) -> "Figure":
    """Draw a map of the teams on their way, and beside it what each task is worth and what its team costs."""
    latest = _latest_teams(params, state, row)
    colour_of = {task_bin: PHASE_COLOURS[phase] for task_bin, phase in enumerate(state.phase[row]) if phase != EMPTY}
    colour_of |= dict.fromkeys(latest.tolist(), DECIDED)

    progress = (
        f"Time {state.now[row]:.0f} of {params.horizon:g}: {state.n_done[row]} of {state.n_tasks[row]} tasks done"
    )
    figure = episode_figure(
        f"{progress}, {state.net_value[row]:,.1f} earned after costs", _decision(state, row, latest, task_names)
    )

    places = np.concatenate([state.xy[row, : state.n_entities[row]], state.task_xy[row, : state.n_tasks[row]]])
    has_map = np.ptp(places, axis=0).any()
    marks = _draw_map(add_map(figure, places), state, row, colour_of) if has_map else []
    left = (0.55 if has_map else 0.11) + (NAME_WIDTH if task_names else 0.0)
    axes = add_panel(figure, (left, 0.225, 0.97 - left, 0.61), "a task's value, and under it the cost of its team")
    if task_names:  # the panel is then narrower than its label
        axes.xaxis.label.set(x=1.0, horizontalalignment="right")
    _draw_teams(axes, state, row, colour_of, task_names)

    add_key(
        figure,
        {
            "team just sent": DECIDED,
            "team sent earlier": GAINED,
            "task without a full team": NEUTRAL,
            "task done": LIGHT_BLUE,
            "cost": DARK,
        },
        marks,
    )
    return figure


def _headline(params: Params, state: State, row: int) -> str:
    progress = (
        f"time {state.now[row]:.1f} of {params.horizon:g}, {state.n_done[row]} of {state.n_tasks[row]} tasks done"
    )
    return f"{progress}, value {state.earned_value[row]:.1f}, net {state.net_value[row]:.2f}"


def _coverage(state: State, row: int) -> Array:
    """Return the covered fraction of each bin's least covered need, [T]."""
    need = state.alloc.capacity[row]
    fractions = np.minimum(state.alloc.used[row] / np.maximum(need, 1), 1.0)
    coverage: Array = np.where(need > 0, fractions, 1.0).min(axis=0)
    return coverage


def _latest_teams(params: Params, state: State, row: int) -> LongArray:
    """Return the bins of those teams under way that left last. Several can leave at the same time."""
    task_bins = np.flatnonzero((state.phase[row] == CLOSED) & (state.alloc.n_held[row] > 0))
    departures = np.zeros(len(task_bins))
    for i, task_bin in enumerate(task_bins):
        member = int(state.alloc.first_held[row, task_bin])
        departures[i] = state.arrival_time[row, member] - travel_time(params, state, row, member, int(task_bin))
    latest: LongArray = task_bins[np.isclose(departures, departures.max(initial=0.0))]
    return latest


def _decision(state: State, row: int, task_bins: LongArray, task_names: Sequence[str]) -> str:
    if len(task_bins) == 0:
        return "No team is under way."
    if len(task_bins) > MAX_NAMED_TEAMS:
        return f"Latest decisions: send {len(task_bins)} teams at once."

    names = [numbered_name("task", task, task_names) for task in state.bin_task[row, task_bins]]
    teams = [
        f"a team of {size} to {name}" for size, name in zip(state.alloc.n_held[row, task_bins], names, strict=True)
    ]
    return f"Latest decision: send {', and '.join(teams)}."


def _draw_map(axes: "Axes", state: State, row: int, colour_of: dict[int, str]) -> "list[Artist]":
    """Draw the tasks and the entities, with an arrow from each member of a team to its task. Return the marks."""
    n_entities = state.n_entities[row]
    entity_xy = state.xy[row, :n_entities]
    task_xy = state.task_xy[row, : state.n_tasks[row]]

    is_done = np.isfinite(state.done_at[row, : len(task_xy)])
    axes.plot(*task_xy[is_done].T, "o", markersize=13, color=LIGHT_BLUE, zorder=1)
    team_of = state.alloc.bin_of[row, :n_entities]
    dots = _spread_out(entity_xy, DOT_SPACING * np.ptp(axes.get_xlim()))
    axes.scatter(
        dots[:, 0], dots[:, 1], s=14, c=[colour_of.get(task_bin, DARK) for task_bin in team_of], linewidth=0, zorder=2.7
    )
    (entities,) = axes.plot([], [], "o", markersize=4, color=DARK, label="entity (a robot or vehicle)")

    if DECIDED not in colour_of.values():  # without a team under way, there is room for the entities' last journeys
        entities_used = np.flatnonzero(state.last_task[row, :n_entities] != NO_TASK)
        journeys = np.stack([state.last_origin[row, entities_used], task_xy[state.last_task[row, entities_used]]], 1)
        for origin, destination in np.unique(journeys, axis=0):
            draw_arrow(axes, origin, destination, LIGHT_BLUE, gap=8)

    for task_bin, colour in colour_of.items():
        for origin in np.unique(entity_xy[team_of == task_bin], axis=0):
            draw_arrow(axes, origin, state.bin_xy[row, task_bin], colour, gap=8)

    task_bins = sorted(colour_of, key=lambda task_bin: colour_of[task_bin] != DECIDED)
    draw_numbered_places(
        axes,
        state.bin_xy[row, task_bins],
        state.bin_task[row, task_bins].tolist(),
        [colour_of[task_bin] for task_bin in task_bins],
    )
    return [entities]


def _spread_out(xy: Array, spacing: float) -> Array:
    """Return the points [n, 2], with those that coincide arranged around their place like the seeds of a sunflower."""
    n_seen: Counter[tuple[float, ...]] = Counter()
    ranks = np.zeros(len(xy))
    for i, place in enumerate(map(tuple, xy)):
        ranks[i] = n_seen[place]
        n_seen[place] += 1

    angles = GOLDEN_ANGLE * ranks
    spread: Array = xy + spacing * np.sqrt(ranks + 0.5)[:, None] * np.column_stack([np.cos(angles), np.sin(angles)])
    return spread


def _draw_teams(axes: "Axes", state: State, row: int, colour_of: dict[int, str], task_names: Sequence[str]) -> None:
    """Draw each task's value as a bar, and under it its team's cost: first those in bins, then the last ones done."""
    bars = []
    for task_bin in sorted(colour_of, key=lambda task_bin: (DECIDED, GAINED, NEUTRAL).index(colour_of[task_bin]))[
        :N_BARS
    ]:
        members = np.flatnonzero(state.alloc.bin_of[row, : state.n_entities[row]] == task_bin)
        costs = [service_cost(state, row, int(member), task_bin) for member in members]
        bars.append((state.bin_task[row, task_bin], state.bin_value[row, task_bin], costs, colour_of[task_bin]))

    done = np.flatnonzero(state.paid_value[row])
    for task in done[np.argsort(-state.done_at[row, done], kind="stable")][: N_BARS - len(bars)]:
        bars.append((task, state.paid_value[row, task], [state.paid_cost[row, task]], LIGHT_BLUE))

    for position, (_, value, costs, colour) in enumerate(bars):
        draw_boxes(axes, 0, position - 0.42, value, 0.5, facecolor=colour)
        draw_boxes(axes, np.cumsum(costs) - costs, position + 0.08, costs, 0.28, facecolor=DARK)

    largest_value = state.task_value[row, : state.n_tasks[row]].max()
    widest = max(largest_value, state.team_cost[row].max(), state.paid_cost[row].max())
    axes.set(xlim=(0, widest or 1.0), ylim=(N_BARS - 0.5, -0.5))
    axes.set_yticks(range(len(bars)), [chart_text(numbered_name("task", task, task_names)) for task, *_ in bars])
