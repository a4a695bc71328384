"""A picture of a schedule: the routes on a map, and one timeline for each entity."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np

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
from allocenv.problems.missions.routing.model import NO_TASK, Schedule
from allocenv.problems.missions.state import State

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

# Beyond these limits, there is no room for the tasks' numbers.
MAX_NUMBERED_TASKS = 60
MAX_NUMBERED_ENTITIES = 25
MIN_NUMBERED_DURATION = 0.045  # as a share of the makespan


def render_figure(state: State, row: int, schedule: Schedule, task_names: Sequence[str] = ()) -> "Figure":
    """Draw the row's schedule. A mission that has travel times but no positions gets no map."""
    n_tasks, n_entities = schedule.team.shape
    n_served = state.schedule.n_served[row]
    last_task = int(state.schedule.actions[row, n_served - 1, 0]) if n_served else NO_TASK

    result = f"{n_served:,} of {n_tasks:,} tasks have a team, and the day ends at time {schedule.makespan:.4g}"
    figure = episode_figure(result, _decision(schedule, last_task, task_names))

    colours = [GAINED if is_served else NEUTRAL for is_served in np.isfinite(schedule.start)]
    if n_served:
        colours[last_task] = DECIDED

    has_map = np.ptp(state.mission.place_xy[row, : n_tasks + n_entities], axis=0).any()
    marks = _draw_map(figure, state, row, schedule, colours) if has_map else []
    left = 0.52 if has_map else 0.075
    axes = add_panel(figure, (left, 0.225, 0.98 - left, 0.61), "time", "entity (robot or worker)")
    marks += _draw_timelines(axes, state, row, schedule, colours)

    add_key(figure, {"latest decision": DECIDED, "task with a team": GAINED, "task without one": NEUTRAL}, marks)
    return figure


def _decision(schedule: Schedule, task: int, task_names: Sequence[str]) -> str:
    if task == NO_TASK:
        return "No task has a team yet."

    team = f"a team of {schedule.team[task].sum()}"
    name = numbered_name("task", task, task_names)
    return f"Latest decision: send {team} to {name}, where it starts at time {schedule.start[task]:.4g}."


def _draw_map(figure: "Figure", state: State, row: int, schedule: Schedule, colours: list[str]) -> "list[Artist]":
    """Draw the depots, the tasks and each entity's route so far. Return the mark of a depot."""
    from matplotlib.collections import LineCollection

    n_tasks, n_entities = schedule.team.shape
    xy = state.mission.place_xy[row, : n_tasks + n_entities]
    axes = add_map(figure, xy)

    paths = [xy[[n_tasks + entity, *route]] for entity, route in enumerate(schedule.routes)]
    axes.add_collection(LineCollection(paths, color=LIGHT_BLUE, linewidth=0.9))
    for route, path in zip(schedule.routes, paths, strict=True):
        if route and colours[route[-1]] == DECIDED:
            draw_arrow(axes, path[-2], path[-1], gap=8)

    tasks = sorted(range(n_tasks), key=lambda task: colours[task] != DECIDED)
    if n_tasks > MAX_NUMBERED_TASKS:
        axes.scatter(xy[:n_tasks, 0], xy[:n_tasks, 1], s=8, c=colours, zorder=2)
        tasks = [task for task in tasks if colours[task] == DECIDED]
    draw_numbered_places(axes, xy[tasks], tasks, [colours[task] for task in tasks])
    return [*axes.plot(*xy[n_tasks:].T, "^", markersize=7, color=DARK, label="depot", zorder=3)]


def _draw_timelines(axes: "Axes", state: State, row: int, schedule: Schedule, colours: list[str]) -> "list[Artist]":
    """Draw each entity's tasks as bars and its journeys as lines. Return the lines."""
    mission = state.mission
    n_tasks, n_entities = schedule.team.shape

    journeys = []
    for entity, route in enumerate(schedule.routes):
        if route:  # entities leave as late as they can, and go home after their last task
            starts = schedule.start[route]
            legs = mission.travel[row, [n_tasks + entity, *route[:-1]], route]
            end = state.schedule.task_end[row, route[-1]]
            journeys += [(entity, start - leg, start) for start, leg in zip(starts, legs, strict=True)]
            journeys.append((entity, end, end + mission.return_time[row, entity, route[-1]]))
    lines = axes.hlines(*np.reshape(journeys, (-1, 3)).T, color=LIGHT_BLUE, linewidth=1.2, label="travel")

    tasks, entities = np.nonzero(schedule.team)
    starts = schedule.start[tasks]
    durations = mission.duration[row, tasks]
    draw_boxes(
        axes,
        starts,
        entities - 0.4,
        durations,
        0.8,
        facecolor=[colours[task] for task in tasks],
        linewidth=0.3,
        zorder=2,
    )

    if n_tasks <= MAX_NUMBERED_TASKS and n_entities <= MAX_NUMBERED_ENTITIES:
        for i in np.flatnonzero(durations > MIN_NUMBERED_DURATION * schedule.makespan):
            centre = starts[i] + durations[i] / 2
            axes.text(
                centre, entities[i], str(tasks[i]), color="white", fontsize=7.5, ha="center", va="center_baseline"
            )

    axes.set(xlim=(0, schedule.makespan or 1.0), ylim=(n_entities - 0.5, -0.5))
    return [lines]
