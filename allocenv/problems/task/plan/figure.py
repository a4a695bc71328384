"""Picture of a mission plan: a timeline of each entity, and maps of the routes in the same colours."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np

from allocenv.problems.task.plan.document import HOME, Plan, Point, time_text
from allocenv.utils.errors import one_line

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

ROUTE_COLOURS = ("#0072b2", "#e69f00", "#009e73", "#d55e00", "#cc79a7", "#56b4e9")  # Okabe and Ito
ROUTES_PER_MAP = len(ROUTE_COLOURS)  # more cannot be followed
TEAM_COLOUR = "#9e9e9e"
MAX_ENTITIES = 36
MAX_NAMES = 30  # of tasks on one map
AROUND = 0.5  # a map goes so far beyond its routes, as a share of their extent, to show unserved tasks
LANE = 0.006  # distance between entities that share a leg, as a share of the map
WIDTH = 13.0  # inches


def plan_figure(plan: Plan, starts: Mapping[str, Point], places: Mapping[str, Point]) -> "Figure":
    """Return a figure with a timeline of each entity, and its route on a map if the mission has positions.

    Args:
        plan: the plan to draw; only the first entities with tasks are shown.
        starts: start position of each entity.
        places: position of each task.
    """
    from matplotlib.figure import Figure

    days = plan.days
    names = [name for name in starts if name in days][:MAX_ENTITIES]
    has_positions = len({*starts.values(), *places.values()}) > 1
    n_maps = math.ceil(len(names) / ROUTES_PER_MAP) if has_positions else 0
    columns = 2 if n_maps > 1 else 1
    heights = [1.0 + 0.3 * len(names)] + [6.5] * math.ceil(n_maps / columns)

    figure = Figure(figsize=(WIDTH, sum(heights)))
    grid = figure.add_gridspec(len(heights), columns, height_ratios=heights, wspace=0.1)
    margin = 0.5 / sum(heights)
    grid.update(left=0.11, right=0.985, bottom=margin, top=1 - 0.7 * margin, hspace=2.2 * margin * len(heights))
    _draw_timeline(figure.add_subplot(grid[0, :]), plan, names)

    for index in range(n_maps):
        entities = names[index * ROUTES_PER_MAP : (index + 1) * ROUTES_PER_MAP]
        axes = figure.add_subplot(grid[columns + index])
        _draw_map(axes, plan, {name: starts[name] for name in entities}, places)

    return figure


def _draw_timeline(axes: "Axes", plan: Plan, names: Sequence[str]) -> None:
    """Draw a row of journeys and tasks for each of these entities."""
    from matplotlib.ticker import MultipleLocator

    days = plan.days
    first = min((way.leaves for day in days.values() for _, way, _ in day), default=0.0)
    last = max([*(service.done for service in plan.services), *(way.arrives for way in plan.returns)], default=1.0)
    span = max(last - first, 1e-9)

    for row, name in enumerate(names):
        colour = ROUTE_COLOURS[row % ROUTES_PER_MAP]
        ways = [(way.leaves, way.arrives - way.leaves) for _, way, _ in days[name]]
        axes.broken_barh(ways, (row - 0.06, 0.12), color=colour)

        services = [service for service, *_ in days[name] if service]
        work = [(service.starts, service.done - service.starts) for service in services]
        fills = [TEAM_COLOUR if len(service.team) > 1 else colour for service in services]
        axes.broken_barh(work, (row - 0.35, 0.7), facecolor=fills, edgecolor=colour, alpha=0.55)

        for service in services:
            room = int(170 * (service.done - service.starts) / span)  # characters
            if room >= 3:
                text = one_line(service.task, 200)
                text = text if len(text) <= room else f"{text[: room - 1]}\N{HORIZONTAL ELLIPSIS}"
                middle = (service.starts + service.done) / 2
                axes.text(middle, row, text, ha="center", va="center", fontsize=7, parse_math=False)

    axes.set_yticks(range(len(names)), [one_line(name, 22) for name in names], fontsize=8, parse_math=False)
    axes.set_ylim(len(names) - 0.4, -0.6)
    axes.set_xlim(first - 0.01 * span, last + 0.01 * span)
    if plan.clock:
        axes.xaxis.set_major_locator(MultipleLocator(max(round(span / 600), 1) * 60))
        axes.xaxis.set_major_formatter(lambda time, _: time_text(time, True))

    more = f"; {len(days) - len(names)} more entities in the files" if len(days) > len(names) else ""
    axes.set_xlabel(f"time (thin: on the way; grey: in a team{more})", fontsize=8)
    axes.set_title(f"{len(plan.services)} of {len(plan.services) + len(plan.unserved)} tasks served", fontsize=10)


def _draw_map(axes: "Axes", plan: Plan, starts: Mapping[str, Point], places: Mapping[str, Point]) -> None:
    """Draw the routes of the entities in `starts`, with an arrow on each leg, their tasks and the unserved ones."""
    days = plan.days
    routes = {
        name: [start, *(places[to] if service or to != HOME else start for service, _, to in days[name])]
        for name, start in starts.items()
    }
    visited = [point for route in routes.values() for point in route]
    extent = _frame(axes, visited, [places[unserved.task] for unserved in plan.unserved])

    fills = {unserved.task: "white" for unserved in plan.unserved}
    traffic = Counter[tuple[Point, Point]]()
    markers = []
    for (name, route), colour in zip(routes.items(), ROUTE_COLOURS, strict=False):
        legs = [leg for leg in pairwise(route) if leg[0] != leg[1]]
        if legs:
            _draw_legs(axes, legs, [(traffic[leg] + 0.5) * LANE * extent for leg in legs], colour)
        traffic.update(legs)

        markers += axes.plot(*route[0], marker="o", markersize=8, color=colour, markeredgecolor="black", zorder=4)
        fills |= {to: TEAM_COLOUR if len(service.team) > 1 else colour for service, _, to in days[name] if service}

    _draw_tasks(axes, fills, places)
    labels = [one_line(name, 14).replace("$", r"\$") for name in routes]
    axes.legend(markers, labels, loc="lower center", bbox_to_anchor=(0.5, 1), ncols=3, fontsize=8, frameon=False)
    unserved_key = "; white: not served; cross: lies farther out" if plan.unserved else ""
    axes.set_xlabel(f"circle: start; square: task{unserved_key}", fontsize=8)


def _frame(axes: "Axes", visited: Sequence[Point], unserved: Sequence[Point]) -> float:
    """Set the limits to a square around the visited points and the unserved ones nearby; return its side."""
    room = AROUND * np.ptp(visited, axis=0).max()
    points = np.array([*visited, *unserved])
    near = points[((points >= np.min(visited, axis=0) - room) & (points <= np.max(visited, axis=0) + room)).all(axis=1)]
    side = 1.15 * float(np.ptp(near, axis=0).max()) or 1.0
    left, bottom = (near.min(axis=0) + near.max(axis=0) - side) / 2

    axes.set(xlim=(left, left + side), ylim=(bottom, bottom + side), aspect="equal")
    axes.tick_params(labelsize=7)
    return side


def _draw_legs(axes: "Axes", legs: Sequence[tuple[Point, Point]], offsets: Sequence[float], colour: str) -> None:
    """Draw each leg so far to the right of the straight line, with an arrowhead in its middle."""
    ends = np.array(legs, np.float64)  # [legs, from and to, x and y]
    directions = ends[:, 1] - ends[:, 0]
    directions /= np.linalg.norm(directions, axis=1, keepdims=True)
    ends += (directions[:, ::-1] * (1, -1) * np.array(offsets)[:, None])[:, None]

    axes.plot(*ends.T, color=colour, linewidth=1.3, zorder=1)
    axes.quiver(*ends.mean(axis=1).T, *directions.T, color=colour, pivot="middle", scale=50, width=0.004, headwidth=4)


def _draw_tasks(axes: "Axes", fills: Mapping[str, str], places: Mapping[str, Point]) -> None:
    """Draw the tasks in `fills` in their colours; those outside the map are marked at its edge."""
    low, high = np.array([axes.get_xlim(), axes.get_ylim()]).T
    margin = 0.02 * (high - low)
    points = np.array([places[task] for task in fills]).reshape(-1, 2)
    shown = np.clip(points, low + margin, high - margin)
    outside = (shown != points).any(axis=1)

    colours = np.array(list(fills.values()))
    for selected, marker in ((~outside, "s"), (outside, "X")):
        x, y = shown[selected].T
        axes.scatter(x, y, color=colours[selected], s=30, marker=marker, edgecolor="black", zorder=3)

    if len(fills) > MAX_NAMES:
        return
    for task, (x, y) in zip(fills, shown, strict=True):
        right = x > (low[0] + high[0]) / 2  # names stay within the map
        axes.annotate(
            one_line(task, 18),
            (x, y),
            (-5 if right else 5, 4),
            textcoords="offset points",
            fontsize=8,
            ha="right" if right else "left",
            parse_math=False,
        )
