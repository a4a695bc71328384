"""A picture of a schedule: one timeline for each entity."""

from typing import TYPE_CHECKING

from allocenv.problems.missions.routing.model import Schedule
from allocenv.problems.missions.state import State

if TYPE_CHECKING:
    from matplotlib.figure import Figure

TRAVEL_COLOUR = "#9e9e9e"
MAX_LABELLED_TASKS = 60
MIN_LABELLED_FRACTION = 0.025  # of the makespan; a shorter bar has no room for its number

# In inches
FIGURE_WIDTH = 9.0
ROW_HEIGHT = 0.22
MARGIN_HEIGHT = 1.2
MAX_HEIGHT = 12.0


def plot_schedule(state: State, row: int, schedule: Schedule, title: str) -> "Figure":
    """Return a Gantt chart of the row's schedule. The members of a team have bars of the same colour and number."""
    from matplotlib import colormaps
    from matplotlib.figure import Figure

    mission = state.mission
    n_tasks, n_entities = schedule.team.shape
    colours = colormaps["tab20"]

    height = min(MARGIN_HEIGHT + ROW_HEIGHT * n_entities, MAX_HEIGHT)
    figure = Figure(figsize=(FIGURE_WIDTH, height), layout="constrained")
    axes = figure.subplots()

    for entity, route in enumerate(schedule.routes):
        if not route:
            continue
        starts = schedule.start[route]
        durations = mission.duration[row, route]
        axes.barh(entity, durations, left=starts, color=[colours(task % colours.N) for task in route])

        # Entities leave as late as they can, and go home after their last task.
        legs = mission.travel[row, [n_tasks + entity, *route[:-1]], route]
        last_end = starts[-1] + durations[-1]
        departures = [*(starts - legs), last_end]
        arrivals = [*starts, last_end + mission.return_time[row, entity, route[-1]]]
        axes.hlines([entity] * len(departures), departures, arrivals, color=TRAVEL_COLOUR)

        for task, start, duration in zip(route, starts, durations, strict=True):
            if n_tasks <= MAX_LABELLED_TASKS and duration > MIN_LABELLED_FRACTION * schedule.makespan:
                axes.text(start + duration / 2, entity, str(task), ha="center", va="center", fontsize=7)

    axes.set(xlabel="time (bars: tasks; lines: travel)", ylabel="entity", ylim=(n_entities - 0.5, -0.5))
    axes.set_title(title, fontsize=10)
    axes.locator_params(axis="y", integer=True)
    return figure
