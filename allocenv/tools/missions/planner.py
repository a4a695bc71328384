"""The implementation of `allocenv plan task`: read a mission, plan it, write the files and print a summary."""

from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from allocenv.core.clock import perf_counter
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.records import MissionFile
from allocenv.problems.missions.readers.tables import TABLE_SUFFIXES
from allocenv.problems.missions.readers.to_routing import RoutingMission, to_routing_mission
from allocenv.problems.missions.readers.values import parse_objective
from allocenv.problems.missions.routing.bound import max_served_value
from allocenv.problems.missions.routing.model import BENCHMARK_SPEED, Schedule
from allocenv.problems.missions.routing.planner import plan_routing
from allocenv.tools.missions.document import Plan, format_time, write_plan
from allocenv.tools.missions.figure import Positions, plan_figure
from allocenv.tools.missions.options import PlanOptions
from allocenv.tools.missions.replan import replan
from allocenv.tools.missions.schedule import schedule_to_plan
from allocenv.tools.missions.terminal import plan_table, summary_lines
from allocenv.utils.console import report_console
from allocenv.utils.errors import UserError
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.plotting import prepare_drawing, to_png

PRESETS = ("dcmrta", "heteromrta")
MAX_SECONDS = 1e6
MIN_SEARCH_FRACTION = 0.5  # the search gets at least this much of the time limit, however long reading took
AGENT_FRACTION = 0.25  # of the search's time, for sampling episodes of an agent


class PlanReport(NamedTuple):
    """A plan, with the notes and positions needed to present it."""

    plan: Plan
    notes: tuple[str, ...]  # messages for the user, such as assumptions about the file
    positions: Positions


def run_plan(path: Path, out: Path, options: PlanOptions) -> Plan:
    """Plan the mission in `path`, write plan.json, plan.csv and plan.png into the folder `out`, and print a summary.

    Raises:
        ValueError: the options are incompatible, or (InputError) a file is invalid.
    """
    validate_folder(out)
    _validate_options(path, options)

    console = report_console(highlight=False)
    plan, notes, positions = plan_mission(console, path, options)

    figure_path = out / "plan.png"
    written = [*write_plan(plan, out), figure_path]
    write_atomically(figure_path, to_png(plan_figure(plan, positions.starts, positions.places)))

    for violation in plan.violations:
        console.print(f"Work in progress violates: {violation}.", soft_wrap=True)
    if options.table and plan.services:
        console.print(plan_table(plan))
    for line in (*summary_lines(plan), *notes):
        console.print(line, soft_wrap=True)
    console.print(f"Written: {', '.join(map(str, written))}", soft_wrap=True)
    return plan


def plan_mission(console: Console, path: Path, options: PlanOptions) -> PlanReport:
    """Plan by the file's rules. A routing preset only changes the default speed, return_home and objective."""
    start_time = perf_counter()
    file = read_mission_file(path, options.tasks, options.carry)
    _apply_options(file, options)
    mission = to_routing_mission(file, options.horizon, options.speed)
    notes = mission.notes
    prepare_drawing()

    with _spinner(console) as progress:
        size = f"{len(file.entities)} entities, {len(file.tasks)} tasks"
        progress.add_task(f"{size}: planning, at most {options.seconds:g} s")

        # The time limit includes reading, but not compiling.
        seconds = max(options.seconds - (perf_counter() - start_time), MIN_SEARCH_FRACTION * options.seconds)
        if options.current is None:
            plan, agent_notes = _plan_from_scratch(mission, str(path), seconds, options)
            notes += agent_notes
        else:
            plan, changes = replan(mission, options.current, str(path), seconds, options.seed)
            notes += (changes,)

    carried_fields = {task["id"]: task.carried_fields for task in file.tasks}
    plan = replace(
        plan, uses_clock_times=file.uses_clock_times, separator=file.separator, carried_fields=carried_fields
    )
    return _report(plan, notes, file)


def _plan_from_scratch(
    mission: RoutingMission, source: str, seconds: float, options: PlanOptions
) -> tuple[Plan, tuple[str, ...]]:
    """Return the best plan found and, with an agent, a note on the agent's own schedule."""
    agent = options.agent
    agent_schedule = None
    if agent is not None:
        agent_schedule = agent.schedule(mission.problem, AGENT_FRACTION * seconds)
        seconds *= 1.0 - AGENT_FRACTION

    schedule = plan_routing(mission.problem, seconds, options.seed, start=agent_schedule)
    plan = schedule_to_plan(mission, schedule, source)
    plan = replace(plan, bound=max_served_value(mission.problem) if plan.unserved else plan.value)
    if agent is None or agent_schedule is None:
        return plan, ()

    if schedule.routes == agent_schedule.routes:
        return replace(plan, found_by=agent.name), (f"{agent.name} made this plan; the search found no better one.",)
    return plan, (f"The search improved on {agent.name}, {_describe_schedule(mission, agent_schedule)}.",)


def _describe_schedule(mission: RoutingMission, schedule: Schedule) -> str:
    problem = mission.problem
    is_served = np.isfinite(schedule.start)
    end = format_time(schedule.makespan, mission.file.uses_clock_times)

    travel = 0.0
    for entity, route in enumerate(schedule.routes):
        if route:
            travel += problem.travel_times[[problem.depots[entity], *route[:-1]], route].sum()
            travel += problem.return_times[entity, route[-1]]

    served = f"{is_served.sum()} tasks (value {problem.value[is_served].sum():g})"
    return f"which served {served} by {end}, with a travel time of {travel:.2f}"


def _validate_options(path: Path, options: PlanOptions) -> None:
    if not 0 < options.seconds < MAX_SECONDS:
        raise UserError(f"--seconds: expected a positive number below {MAX_SECONDS:,.0f}, got {options.seconds}.")
    if path.suffix.lower() in TABLE_SUFFIXES and options.tasks is None:
        raise UserError(f"--tasks: expected a table of tasks to go with the entities in {path}.")
    if path.suffix.lower() == ".json" and options.tasks is not None:
        raise UserError("--tasks: only valid with a table of entities, not with JSON.")
    if options.agent is not None and options.current is not None:
        raise UserError("--agent: cannot be combined with --current, since an agent plans the whole day anew.")
    if options.preset is not None and options.preset not in PRESETS:
        raise UserError(f"--preset: expected one of {', '.join(PRESETS)}, got {options.preset!r}.")


def _apply_options(file: MissionFile, options: PlanOptions) -> None:
    """Override the file's settings with the options."""
    if options.preset is not None:
        defaults = {"speed": BENCHMARK_SPEED, "return_home": True, "objective": "makespan"}
        file.settings = defaults | file.settings
    if options.objective is not None:
        file.settings["objective"] = parse_objective("options", "--objective", options.objective)
    if options.return_home is not None:
        file.settings["return_home"] = options.return_home


def _report(plan: Plan, notes: tuple[str, ...], file: MissionFile) -> PlanReport:
    # List the carried fields, so that a misspelt field does not go unnoticed.
    carried_names = dict.fromkeys(name for record in file.records for name in record.carried_fields)
    if carried_names:
        notes += (f"not used to plan: {', '.join(carried_names)} (task fields are copied to plan.csv)",)

    positions = Positions(
        starts={entity["id"]: entity.position for entity in file.entities},
        places={task["id"]: task.position for task in file.tasks},
    )
    return PlanReport(plan, notes, positions)


def _spinner(console: Console) -> Progress:
    description = TextColumn("{task.description}", markup=False)
    return Progress(SpinnerColumn(), description, TimeElapsedColumn(), console=console, transient=True)
