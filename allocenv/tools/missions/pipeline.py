"""From a mission file to a schedule: `allocenv.plan("missions", ...)` and `allocenv plan missions`."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console

from allocenv.agents.loading.load import load
from allocenv.core.solving import clock
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.positions import validate_no_breaks
from allocenv.problems.missions.readers.records import MissionFile
from allocenv.problems.missions.readers.tables import is_table
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.problems.missions.readers.values import parse_coordinates, parse_objective, parse_time
from allocenv.problems.missions.routing.model import BENCHMARK_SPEED
from allocenv.problems.registry import PROBLEMS
from allocenv.tools.missions.current import ReplanRequest
from allocenv.tools.missions.document import Plan, write_plan
from allocenv.tools.missions.figure import plan_figure
from allocenv.tools.missions.planner import plan_day
from allocenv.tools.missions.replan import replan
from allocenv.tools.missions.terminal import plan_table, summary_lines
from allocenv.utils.display.console import print_lines, printed_text, written_lines
from allocenv.utils.display.plotting import prepare_drawing, to_png
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import OutputFiles
from allocenv.utils.notes import Note, Weight
from allocenv.utils.options import comma_separated, repeated_option, validate_range

PRESETS = ("dcmrta", "heteromrta")
MIN_SEARCH_FRACTION = 0.5  # the search gets at least this much of the time limit, however long reading took

PLAN_FILES = OutputFiles("plan.json", '"allocenv_task_plan"', ("plan.csv", "plan.png"))


@dataclass(frozen=True, repr=False)
class MissionPlan:
    """The schedule of a mission. Its `str()` is the report of `allocenv plan missions`."""

    document: Plan  # the content of plan.json: the `services` with their teams and times, and the `unserved` tasks
    notes: tuple[Note, ...]  # messages for the user, such as assumptions about the file
    files: tuple[Path, ...]  # the files that were written
    show_table: bool  # whether the report lists the visits

    def print_report(self, console: Console) -> None:
        """Print the violations of work in progress, the visits, the summary and the notes.

        Args:
            console: the `rich` console to print to.
        """
        document = self.document
        print_lines(console, [f"Work in progress violates: {violation}." for violation in document.violations])
        if self.show_table and document.services:
            console.print(plan_table(document), highlight=False)
        print_lines(console, [*summary_lines(document), *self.notes, *written_lines(self.files)])

    def __str__(self) -> str:
        return printed_text(self.print_report)


def plan_missions(
    input: str | os.PathLike[str],
    *,
    tasks: str | os.PathLike[str] | None = None,
    horizon: float | str | None = None,
    speed: float | None = None,
    coordinates: str | None = None,
    return_home: bool | None = None,
    objective: str | None = None,
    carry: str | Sequence[str] = "",
    seconds: float = 5.0,
    current: str | os.PathLike[str] | None = None,
    now: float | str | None = None,
    absent: str | Sequence[str] | None = None,
    out: str | os.PathLike[str] | None = None,
    seed: int = 0,
    table: bool = True,
    preset: str | None = None,
    agent: object = None,
    on_progress: Callable[[str], None] = lambda description: None,
) -> MissionPlan:
    """Assign and schedule the tasks of a mission. `allocenv plan missions --help` describes the options.

    Args:
        seconds: the wall-time limit for reading and searching together.
        out: the folder for plan.json, plan.csv and plan.png. Without it, nothing is written.
        agent: anything that `allocenv.load` accepts.
        on_progress: a function that is called with a line of text when the search starts.

    Raises:
        UserError: an option is invalid, or (InputError) a file is missing or invalid.
    """
    source = os.fspath(input)
    end_of_day = None if horizon is None else parse_time("options", "--horizon", horizon)
    carried_names = [name.strip() for name in comma_separated(carry).split(",") if name.strip()]
    replan_request = _replan_request(current, now, repeated_option(absent))

    clock.validate_seconds(seconds)
    validate_range("--seed", seed, 0)
    _validate_tables(Path(source), has_task_table=tasks is not None)
    if out is not None:
        PLAN_FILES.validate_folder(Path(out), inputs=[input, tasks, current])
    if agent is not None and replan_request is not None:
        raise UserError("--agent: cannot be combined with --current, since an agent plans the whole day anew.")
    own_agent = None if agent is None else load(agent)
    if own_agent is not None and own_agent.training_record is not None:
        own_agent.training_record.validate_rules(PROBLEMS["missions"], "`plan missions`")

    start_time = clock.now()
    file = read_mission_file(source, tasks, carried_names)
    _override_settings(file, preset, objective, return_home, coordinates)
    if own_agent is not None:
        validate_no_breaks(file)
    mission = to_routing_mission(file, end_of_day, speed)

    on_progress(f"{len(file.entities)} entities, {len(file.tasks)} tasks: planning, at most {seconds:g} s")
    if out is not None:
        prepare_drawing()

    # The time limit includes reading, but not compiling.
    search_seconds = max(seconds - (clock.now() - start_time), MIN_SEARCH_FRACTION * seconds)
    if replan_request is None:
        document, search_notes = plan_day(mission, source, search_seconds, seed, own_agent)
    else:
        document, search_notes = replan(mission, replan_request, source, search_seconds, seed)

    document = _in_style_of(file, document.shifted(mission.origin))
    files = () if out is None else _write_files(document, file, Path(out))
    return MissionPlan(document, (*mission.notes, *search_notes, *_carried_notes(file)), files, show_table=table)


def _replan_request(
    current: str | os.PathLike[str] | None, now: float | str | None, absent: Sequence[str]
) -> ReplanRequest | None:
    if current is not None and now is not None:
        return ReplanRequest(Path(current), parse_time("options", "--now", now), absent)
    if current is not None or now is not None or absent:
        raise UserError("--current, --now: both are required to replan the rest of a day.")
    return None


def _validate_tables(path: Path, has_task_table: bool) -> None:
    if is_table(path) and not has_task_table:
        raise UserError(f"--tasks: expected a table of tasks to go with the entities in {path}.")
    if path.suffix.lower() == ".json" and has_task_table:
        raise UserError("--tasks: only valid with a table of entities, not with JSON.")


def _override_settings(
    file: MissionFile, preset: str | None, objective: str | None, return_home: bool | None, coordinates: str | None
) -> None:
    """Apply the options to the file's settings. A preset only changes the default speed, return_home and objective."""
    if preset is not None:
        if preset not in PRESETS:
            raise UserError(f"--preset: expected one of {', '.join(PRESETS)}, got {preset!r}.")
        defaults = {"speed": BENCHMARK_SPEED, "return_home": True, "objective": "makespan"}
        file.settings = defaults | file.settings

    if objective is not None:
        file.settings["objective"] = parse_objective("options", "--objective", objective)
    if return_home is not None:
        file.settings["return_home"] = return_home
    if coordinates is not None:
        file.settings["coordinates"] = parse_coordinates("options", "--coordinates", coordinates)


def _in_style_of(file: MissionFile, document: Plan) -> Plan:
    """Return the plan with the file's time format, its separator and the fields that its tasks carry."""
    carried_fields = {task["id"]: task.carried_fields for task in file.tasks}
    return replace(
        document, uses_clock_times=file.uses_clock_times, separator=file.separator, carried_fields=carried_fields
    )


def _carried_notes(file: MissionFile) -> list[Note]:
    """Return a note that lists the carried fields, if any, so that a misspelt field does not go unnoticed."""
    names = dict.fromkeys(name for record in file.records for name in record.carried_fields)
    text = f"not used to plan: {', '.join(names)} (task fields are copied to plan.csv)"
    return [Note(text, Weight.SETTING)] if names else []


def _write_files(document: Plan, file: MissionFile, folder: Path) -> tuple[Path, ...]:
    paths = write_plan(document, folder)

    places = {task["id"]: task.position for task in file.tasks if not task.is_break}
    starts = {entity["id"]: entity.position for entity in file.entities}
    if not file.entities[0].has_position:  # each starts at its first task
        for name, visits in document.itineraries().items():
            stops = [places[visit.destination] for visit in visits if visit.destination in places]
            starts[name] = stops[0] if stops else starts[name]

    figure_path = folder / "plan.png"
    write_atomically(figure_path, to_png(plan_figure(document, starts, places)))
    return (*paths, figure_path)
