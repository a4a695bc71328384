"""The plan figure: a timeline for each entity, and route maps in matching colours."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np

from allocenv.tools.missions.document import Plan, Service, format_time
from allocenv.utils.display.escaping import chart_text
from allocenv.utils.errors import one_line

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.lines import Line2D

type Point = tuple[float, float]
type Leg = tuple[Point, Point]

ROUTE_COLOURS = ("#0072b2", "#e69f00", "#009e73", "#d55e00", "#cc79a7", "#56b4e9")  # Okabe and Ito
TEAM_COLOUR = "#9e9e9e"
ROUTES_PER_MAP = len(ROUTE_COLOURS)  # more are hard to follow
MAX_ENTITIES = 36

# In inches
FIGURE_WIDTH = 13.0
MAP_HEIGHT = 6.5
TIMELINE_ROW_HEIGHT = 0.3

TIMELINE_CHARACTERS = 170  # the number of label characters that fit across the timeline
MIN_LABEL_CHARACTERS = 3
TIME_TICKS = 10  # approximate; with clock times, ticks fall on whole hours

MAX_TASK_LABELS = 30  # per map
MAP_SURROUNDINGS = 0.5  # how far a map may extend to include unserved tasks, relative to the routes' extent
MAP_PADDING_FACTOR = 1.15
LANE_WIDTH = 0.006  # the spacing between routes on the same leg, relative to the map size


def plan_figure(plan: Plan, starts: Mapping[str, Point], places: Mapping[str, Point]) -> "Figure":
    """Return a figure with each entity's timeline, and its route on a map if the mission has positions.

    Args:
        plan: the plan to draw. Only the first MAX_ENTITIES entities with tasks are shown.
        starts: the start position of each entity.
        places: the position of each task. A break has none, and is shown only in the timeline.
    """
    from matplotlib.figure import Figure

    itineraries = plan.itineraries()
    names = [name for name in starts if name in itineraries][:MAX_ENTITIES]
    has_positions = len({*starts.values(), *places.values()}) > 1
    n_maps = math.ceil(len(names) / ROUTES_PER_MAP) if has_positions else 0
    n_columns = 2 if n_maps > 1 else 1
    heights = [1.0 + TIMELINE_ROW_HEIGHT * len(names)] + [MAP_HEIGHT] * math.ceil(n_maps / n_columns)

    figure = Figure(figsize=(FIGURE_WIDTH, sum(heights)))
    grid = figure.add_gridspec(len(heights), n_columns, height_ratios=heights, wspace=0.1)
    margin = 0.5 / sum(heights)  # half an inch
    grid.update(left=0.11, right=0.985, bottom=margin, top=1 - 0.7 * margin, hspace=2.2 * margin * len(heights))
    _draw_timeline(figure.add_subplot(grid[0, :]), plan, names)

    for index in range(n_maps):
        names_on_map = names[index * ROUTES_PER_MAP : (index + 1) * ROUTES_PER_MAP]
        axes = figure.add_subplot(grid[n_columns + index])
        _draw_map(axes, plan, {name: starts[name] for name in names_on_map}, places)

    return figure


def _fill_colour(service: Service, entity_colour: str) -> str:
    return TEAM_COLOUR if len(service.team) > 1 else entity_colour


def _draw_timeline(axes: "Axes", plan: Plan, names: Sequence[str]) -> None:
    """Draw a row of journeys and tasks for each of these entities."""
    from matplotlib.ticker import MultipleLocator

    itineraries = plan.itineraries()
    departures = [visit.journey.leaves for itinerary in itineraries.values() for visit in itinerary]
    ends = [service.done for service in plan.services] + [journey.arrives for journey in plan.returns]
    first_time = min(departures, default=0.0)
    last_time = max(ends, default=1.0)
    span = max(last_time - first_time, 1e-9)

    for row, name in enumerate(names):
        colour = ROUTE_COLOURS[row % ROUTES_PER_MAP]
        travel_bars = [(visit.journey.leaves, visit.journey.duration) for visit in itineraries[name]]
        axes.broken_barh(travel_bars, (row - 0.06, 0.12), color=colour)

        services = [visit.service for visit in itineraries[name] if visit.service is not None]
        work_bars = [(service.starts, service.done - service.starts) for service in services]
        fills = [_fill_colour(service, colour) for service in services]
        axes.broken_barh(work_bars, (row - 0.35, 0.7), facecolor=fills, edgecolor=colour, alpha=0.55)
        for service in services:
            _label_bar(axes, service, row, span)

    axes.set_yticks(range(len(names)), [one_line(name, 22) for name in names], fontsize=8, parse_math=False)
    axes.set_ylim(len(names) - 0.4, -0.6)
    axes.set_xlim(first_time - 0.01 * span, last_time + 0.01 * span)
    if plan.uses_clock_times:
        hours_per_tick = max(round(span / (60 * TIME_TICKS)), 1)
        axes.xaxis.set_major_locator(MultipleLocator(60 * hours_per_tick))
        axes.xaxis.set_major_formatter(lambda time, _: format_time(time, as_clock_time=True))
    else:
        axes.ticklabel_format(axis="x", style="plain", useOffset=False)  # timestamps in full

    key = "thin: travelling; grey: in a team"
    if len(itineraries) > len(names):
        key += f"; {len(itineraries) - len(names)} more entities in the files"
    axes.set_xlabel(f"time ({key})", fontsize=8)
    axes.set_title(f"{len(plan.services)} of {plan.n_tasks} tasks served", fontsize=10)


def _label_bar(axes: "Axes", service: Service, row: int, span: float) -> None:
    """Write as much of the task's name as fits into its bar."""
    n_characters = int(TIMELINE_CHARACTERS * (service.done - service.starts) / span)
    if n_characters < MIN_LABEL_CHARACTERS:
        return

    label = one_line(service.task, 200)
    if len(label) > n_characters:
        label = f"{label[: n_characters - 1]}\N{HORIZONTAL ELLIPSIS}"
    middle = (service.starts + service.done) / 2
    axes.text(middle, row, label, ha="center", va="center", fontsize=7, parse_math=False)


def _draw_map(axes: "Axes", plan: Plan, starts: Mapping[str, Point], places: Mapping[str, Point]) -> None:
    """Draw the routes and tasks of the entities in `starts`, and the unserved tasks."""
    itineraries = plan.itineraries()
    routes = {}
    for name, start in starts.items():
        visits = [visit for visit in itineraries[name] if visit.is_return or visit.destination in places]
        stops = [start if visit.is_return else places[visit.destination] for visit in visits]
        routes[name] = [start, *stops]

    visited = [point for route in routes.values() for point in route]
    side = _set_limits(axes, visited, [places[unserved.task] for unserved in plan.unserved if unserved.task in places])

    markers = _draw_routes(axes, list(routes.values()), side)
    fills = {task: colour for task, colour in _task_fills(plan, list(routes)).items() if task in places}
    _draw_tasks(axes, fills, places)

    labels = [chart_text(one_line(name, 14)) for name in routes]
    axes.legend(markers, labels, loc="lower center", bbox_to_anchor=(0.5, 1), ncols=3, fontsize=8, frameon=False)
    unserved_key = "; white: not served; cross: outside the map" if plan.unserved else ""
    axes.set_xlabel(f"circle: start; square: task{unserved_key}", fontsize=8)


def _draw_routes(axes: "Axes", routes: Sequence[Sequence[Point]], map_side: float) -> list["Line2D"]:
    """Draw each route in its own colour, side by side where routes share a leg. Return the start markers."""
    n_lanes = Counter[Leg]()
    markers = []
    for route, colour in zip(routes, ROUTE_COLOURS, strict=False):
        legs = [(origin, destination) for origin, destination in pairwise(route) if origin != destination]
        if legs:
            _draw_legs(axes, legs, [(n_lanes[leg] + 0.5) * LANE_WIDTH * map_side for leg in legs], colour)
        n_lanes.update(legs)

        markers += axes.plot(*route[0], marker="o", markersize=8, color=colour, markeredgecolor="black", zorder=4)
    return markers


def _task_fills(plan: Plan, names: Sequence[str]) -> dict[str, str]:
    """Return the fill colours of the unserved tasks and of the tasks that these entities serve."""
    itineraries = plan.itineraries()
    fills = {unserved.task: "white" for unserved in plan.unserved}
    for name, colour in zip(names, ROUTE_COLOURS, strict=False):
        for visit in itineraries[name]:
            if visit.service is not None:
                fills[visit.destination] = _fill_colour(visit.service, colour)
    return fills


def _set_limits(axes: "Axes", visited: Sequence[Point], unserved: Sequence[Point]) -> float:
    """Limit the map to a square around the visited points and the unserved ones nearby, and return its side."""
    reach = MAP_SURROUNDINGS * np.ptp(visited, axis=0).max()
    points = np.array([*visited, *unserved])
    is_near = (points >= np.min(visited, axis=0) - reach) & (points <= np.max(visited, axis=0) + reach)
    shown = points[is_near.all(axis=1)]

    side = MAP_PADDING_FACTOR * float(np.ptp(shown, axis=0).max()) or 1.0
    left, bottom = (shown.min(axis=0) + shown.max(axis=0) - side) / 2
    axes.set(xlim=(left, left + side), ylim=(bottom, bottom + side), aspect="equal")
    axes.tick_params(labelsize=7)
    return side


def _draw_legs(axes: "Axes", legs: Sequence[Leg], offsets: Sequence[float], colour: str) -> None:
    """Draw each leg at its offset to the right of the straight line, with an arrowhead in its middle."""
    ends = np.array(legs, np.float64)  # [legs, origin and destination, x and y]
    directions = ends[:, 1] - ends[:, 0]
    directions /= np.linalg.norm(directions, axis=1, keepdims=True)
    to_the_right = directions[:, ::-1] * (1, -1)
    ends += (to_the_right * np.array(offsets)[:, None])[:, None]

    middles = ends.mean(axis=1)
    axes.plot(*ends.T, color=colour, linewidth=1.3, zorder=1)
    axes.quiver(*middles.T, *directions.T, color=colour, pivot="middle", scale=50, width=0.004, headwidth=4)


def _draw_tasks(axes: "Axes", fills: Mapping[str, str], places: Mapping[str, Point]) -> None:
    """Draw the tasks in `fills` in their colours. Those outside the map are marked at its edge."""
    lower_left, upper_right = np.array([axes.get_xlim(), axes.get_ylim()]).T
    margin = 0.02 * (upper_right - lower_left)
    points = np.array([places[task] for task in fills]).reshape(-1, 2)
    clipped = np.clip(points, lower_left + margin, upper_right - margin)
    is_outside = (clipped != points).any(axis=1)

    colours = np.array(list(fills.values()))
    for selected, marker in ((~is_outside, "s"), (is_outside, "X")):
        x, y = clipped[selected].T
        axes.scatter(x, y, color=colours[selected], s=30, marker=marker, edgecolor="black", zorder=3)

    if len(fills) > MAX_TASK_LABELS:
        return
    for task, (x, y) in zip(fills, clipped, strict=True):
        in_right_half = x > (lower_left[0] + upper_right[0]) / 2  # its label goes left, to stay within the map
        axes.annotate(
            one_line(task, 18),
            (x, y),
            (-5 if in_right_half else 5, 4),
            textcoords="offset points",
            fontsize=8,
            ha="right" if in_right_half else "left",
            parse_math=False,
        )
