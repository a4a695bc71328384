"""Implementation of `allocenv plan task` and `allocenv data generate task`."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from allocenv.core.clock import perf_counter
from allocenv.problems.task.mission import PRESET_RULES
from allocenv.problems.task.plan.current import Now
from allocenv.problems.task.plan.document import Plan, Point, plan_table, time_text, write_plan
from allocenv.problems.task.plan.figure import plan_figure
from allocenv.problems.task.plan.mission import FieldMission, field_mission, plan_of
from allocenv.problems.task.plan.replan import replan
from allocenv.problems.task.readers import MissionFile, read_mission_file, read_objective
from allocenv.problems.task.solvers.routing import most_value, plan_routing
from allocenv.utils.console import report_console
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.plotting import prepare_drawing, to_png

MOST_LEFT = 30  # tasks that are not served, in the terminal


class PlanOptions(NamedTuple):
    """Options of `allocenv plan task`."""

    tasks: Path | None = None
    horizon: float | None = None
    speed: float | None = None
    seconds: float = 5.0
    seed: int = 0
    table: bool = True
    preset: str | None = None
    slots: int | None = None
    return_home: bool | None = None
    now: Now | None = None  # to plan the rest of a day anew
    objective: str | None = None
    carry: tuple[str, ...] = ()  # unknown fields that are no constraints


def run_plan(input: Path, out: Path, options: PlanOptions) -> Plan:
    """Plan the mission, write the result into the folder `out` and print a summary."""
    validate_folder(out)
    if not 0 < options.seconds < 1e6:
        raise ValueError(f"--seconds: expected a positive number, got {options.seconds}.")
    if input.suffix.lower() in (".csv", ".tsv", ".txt") and options.tasks is None:
        raise ValueError(f"--tasks: expected a table of tasks beside the entities of {input}.")
    if input.suffix.lower() == ".json" and options.tasks is not None:
        raise ValueError("--tasks: expected with a table of entities only, not with JSON.")
    console = report_console(highlight=False)
    if options.preset is not None and options.preset not in PRESET_RULES:
        raise ValueError(f"--preset: expected one of {', '.join(PRESET_RULES)}, got {options.preset!r}.")
    by_rules = options.preset is None or PRESET_RULES[options.preset].makespan
    document, notes, maps = (plan_mission if by_rules else _plan_game)(console, input, options)
    written = write_plan(document, out)
    write_atomically(out / "plan.png", to_png(plan_figure(document, *maps)))
    for violation in document.violations:
        console.print(f"Broken by work that has begun: {violation}.", soft_wrap=True)
    if options.table and document.services:
        console.print(plan_table(document))
    for line in (*_summary(document), *notes):
        console.print(line, soft_wrap=True)
    console.print(f"Written: {', '.join(str(path) for path in (*written, out / 'plan.png'))}", soft_wrap=True)
    return document


Planned = tuple[Plan, tuple[str, ...], tuple[dict[str, Point], dict[str, Point]]]  # plan, notes, (starts, places)


def plan_mission(console: Console, input: Path, options: PlanOptions) -> Planned:
    """Plan by the rules of the file; a routing preset only changes the defaults of speed, return and objective."""
    began = perf_counter()
    file = read_mission_file(input, options.tasks, options.carry)
    if options.slots is not None:
        raise ValueError("--slots: expected with --preset rbf, material, electric or almighty only.")
    if options.preset is not None:
        defaults = {"speed": PRESET_RULES[options.preset].speed, "return_home": True, "objective": "makespan"}
        file.settings = defaults | file.settings
    if options.objective is not None:
        file.settings["objective"] = read_objective("options", "--objective", options.objective)
    if options.return_home is not None:
        file.settings["return_home"] = options.return_home
    mission = field_mission(file, options.horizon, options.speed)
    prepare_drawing()
    with _progress(console) as progress:
        progress.add_task(f"{_size(mission)}: planning, at most {options.seconds:g} s")
        left = options.seconds - (perf_counter() - began)  # the limit includes reading, but not compiling
        left, notes = max(left, options.seconds / 2), mission.notes
        if options.now is None:
            problem = mission.problem
            plan = plan_of(mission, plan_routing(problem, left, options.seed), str(input))
            plan = replace(plan, bound=most_value(problem) if plan.unserved else plan.value)
        else:
            plan, changes = replan(mission, options.now, str(input), left, options.seed)
            notes += (changes,)
    starts = {row["id"]: (row["x"], row["y"]) for row in file.entities}
    places = {row["id"]: (row["x"], row["y"]) for row in file.tasks}
    carried = {row["id"]: row.carried for row in file.tasks}
    plan = replace(plan, clock=file.clock, separator=file.separator, carried=carried)
    return plan, (*notes, *_unused(file)), (starts, places)


def _unused(file: MissionFile) -> list[str]:
    """Return a line that names the unknown fields, so that no misspelt one goes unnoticed; [] if there are none."""
    names = dict.fromkeys(name for row in (*file.entities, *file.tasks) for name in row.carried)
    return [f"not used to plan: {', '.join(names)} (in plan.csv, if of tasks)"] if names else []


def _size(mission: FieldMission) -> str:
    return f"{mission.problem.n_robots} entities, {mission.problem.n_tasks} tasks"


def _plan_game(console: Console, input: Path, options: PlanOptions) -> Planned:
    """Plan by the rules of a published benchmark, in its environment."""
    from allocenv.planner import run_portfolio
    from allocenv.problems.task.plan.episode import make_plan
    from allocenv.problems.task.problem import Task
    from allocenv.problems.task.readers.benchmarks import SLOTS, mission_from
    from allocenv.problems.task.solvers.registry import solvers_for
    from allocenv.problems.task.solvers.search import upper_bound

    if options.speed is not None:
        raise ValueError("--speed: expected without --preset, whose rules say how fast entities are.")
    unsupported = {"--return-home": options.return_home, "--current": options.now, "--objective": options.objective}
    for option, value in unsupported.items():
        if value:
            raise ValueError(f"{option}: expected without --preset {options.preset}, whose rules do not have it.")
    file = read_mission_file(input, options.tasks, options.carry)
    mission = mission_from(file, options.slots or file.settings.get("slots", SLOTS))
    problem = Task.on(mission, preset=options.preset, horizon=options.horizon, action="entity")
    with _progress(console) as progress:
        task = progress.add_task(f"{mission.n_entities} entities, {mission.n_tasks} tasks: planning")

        def tell(at: float, who: str, cost: float) -> None:
            progress.update(task, description=f"net {0.0 - cost:.2f} by {who}")

        found = run_portfolio(problem, mission, solvers_for(problem), options.seconds, options.seed, listener=tell)
    document = make_plan(
        problem, mission, found.solution.actions, source=str(input),
        bound=-max(found.bound, -upper_bound(problem, mission)), found_by=found.solution.found_by,
    )  # fmt: skip
    rules = f"Planned by the rules of the benchmark {options.preset}; leave out --preset for those of the file."
    starts = {mission.entity_name(i): _point(mission.xy[i]) for i in range(mission.n_entities)}
    places = {mission.task_name(t): _point(mission.task_xy[t]) for t in range(mission.n_tasks)}
    return document, (rules, *_unused(file)), (starts, places)


def _point(xy: Any) -> Point:
    return float(xy[0]), float(xy[1])


def _progress(console: Console) -> Progress:
    return Progress(
        SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn(), console=console,
        transient=True,
    )  # fmt: skip


def _summary(document: Plan) -> list[str]:
    """Return a summary line, and one line for each of the first unserved tasks."""
    n = len(document.services)
    parts = [f"{n} of {n + len(document.unserved)} tasks served"]
    if document.preset is None:
        if document.unserved and document.bound is not None:
            most = (
                "the most possible" if document.value > document.bound - 1e-6 else f"no plan exceeds {document.bound:g}"
            )
            parts.append(f"worth {document.value:g} ({most})")
        last, home = (max(times, default=None) for times in (
            (one.done for one in document.services), (one.arrives for one in document.returns)))  # fmt: skip
        parts += [f"the last ends at {time_text(last, document.clock)}"] if last is not None else []
        parts += [f"all are home at {time_text(home, document.clock)}"] if home is not None else []
        parts += [f"{document.travel:.0f} min on the way" if document.clock else f"{document.travel:.2f} on the way"]
        if document.cost:
            parts.append(f"cost {document.cost:g}")
    else:
        parts.append(f"net {document.net:.2f} (value {document.value:.2f}, cost {document.cost:.2f})")
        if document.bound is not None and np.isfinite(document.bound):
            parts.append(f"at most {document.bound:.2f} whatever is done")
    lines = [
        f"{'; '.join(parts)}.",
        *(f"  not served: {one.task}: {one.reason}" for one in document.unserved[:MOST_LEFT]),
    ]
    more = len(document.unserved) - MOST_LEFT
    return [*lines, f"  and {more} more that are not served: see plan.json"] if more > 0 else lines


def run_generate(out: Path, entities: int, tasks: int, seed: int) -> None:
    """Write an example mission file."""
    content = example_mission(np.random.default_rng(seed), entities, tasks)
    write_atomically(out, json.dumps(content, indent=1, ensure_ascii=False) + "\n")
    console = report_console(highlight=False)
    console.print(f"Written: {out}. Edit it, then: allocenv plan task --input {out}", soft_wrap=True)


PEOPLE = ("Ana", "Ben", "Cleo", "Dan", "Eve", "Finn", "Gil", "Hana", "Ida", "Jon")
PLACES = (
    "bakery", "school", "clinic", "office", "shop", "hotel", "library", "garage", "farm", "museum", "pool", "mill",
)  # fmt: skip
TRADES = ("electric", "plumbing")
DAY = 480  # minutes


def example_mission(rng: np.random.Generator, entities: int = 5, tasks: int = 12) -> dict[str, Any]:
    """Return an example mission in the format of `read_mission_file`, in minutes and kilometres."""
    people = [_person(rng, i) for i in range(entities)]
    jobs = [_job(rng, i) for i in range(tasks)]
    jobs[0]["entity"] = people[0]["id"]
    jobs[0]["needs"] = {next(iter(people[0]["abilities"])): 1}
    jobs[0].pop("levels", None)
    if tasks > 2:
        jobs[2]["after"] = [jobs[1]["id"]]
    return {
        "name": "example", "horizon": DAY, "speed": 0.5, "return_home": False, "entities": people, "tasks": jobs,
    }  # fmt: skip


def _person(rng: np.random.Generator, i: int) -> dict[str, Any]:
    """Return entity i; every third one has all trades. Abilities are skill levels as well as amounts."""
    trades = TRADES if i % 3 == 2 else (TRADES[i % 3],)
    person = {
        "id": _name(PEOPLE, i),
        "abilities": {trade: int(rng.integers(1, 4)) for trade in trades},
        "x": 0.0,
        "y": 0.0,
    }
    return {**person, "available": [0, DAY // 2]} if i % 5 == 4 else person


def _job(rng: np.random.Generator, i: int) -> dict[str, Any]:
    trade = TRADES[int(rng.integers(2))]
    x, y = np.round(rng.normal(0, 5, 2), 1).tolist()
    job = {
        "id": _name(PLACES, i), "value": int(rng.choice([1, 2, 5, 10])), "needs": {trade: int(rng.integers(1, 3))},
        "work": int(rng.integers(2, 13)) * 10, "x": x, "y": y,
    }  # fmt: skip
    if i % 4 == 1:
        from_ = int(rng.integers(0, 5)) * 60
        job["time_window"] = [from_, from_ + 240]
    elif i % 4 == 3:
        job["deadline"] = DAY // 2
    return job


def _name(names: tuple[str, ...], i: int) -> str:
    return names[i % len(names)] + (f" {i // len(names) + 1}" if i >= len(names) else "")
