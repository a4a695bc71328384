"""Options and help of `allocenv plan task` and `allocenv data generate task`; see `problems/task/plan/`."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from allocenv.cli.options import AGENT_SOURCES
from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, MISSION_FIELDS, TASK_FIELDS, Field
from allocenv.problems.missions.readers.values import parse_time
from allocenv.utils.errors import UserError

if TYPE_CHECKING:
    from allocenv.tools.missions.options import PlanningAgent

Seed = Annotated[int, typer.Option(min=0, help="Random seed.")]


def _describe_fields(title: str, fields: Mapping[str, Field]) -> str:
    """Return a help paragraph. The leading backspace line stops Typer from rewrapping it."""
    lines = [f"  {name}: {field.description}" for name, field in fields.items()]
    return "\n".join(["\b", f"{title}:", *lines])


PLAN_HELP = f"""Assign and schedule the tasks of a mission, and explain which tasks cannot be served.

Objectives, in order: serve as much value as possible; then finish early, with valuable tasks first, short routes and
cheap teams (or, with --objective travel, minimise travel). Times and distances may be in any consistent units, such as
minutes and kilometres. `allocenv data generate task` writes an example to edit. The JSON fields are:

{_describe_fields("Mission", MISSION_FIELDS)}

{_describe_fields("Entity", ENTITY_FIELDS)}

{_describe_fields("Task", TASK_FIELDS)}

CSV tables, including Excel exports, have the same fields as columns, with abilities as `ability_NAME`, needs as
`need_NAME` and minimum levels as `level_NAME`. Lists are separated by semicolons.

Other fields could be constraints and are rejected, except for names, addresses, notes and fields listed in --carry.

Times may be clock times, such as 08:30 or the window 08:00-12:00; plain numbers then mean minutes. Write a night
shift as 22:00-30:00.
"""


def plan_command(
    input: Annotated[Path, typer.Option(help="Mission as JSON, or a table of entities (.csv) with --tasks.")],
    tasks: Annotated[Path | None, typer.Option(help="Table of tasks (.csv).")] = None,
    horizon: Annotated[
        str | None, typer.Option(help="End of the day, such as 480 or 17:00; overrides the file's horizon.")
    ] = None,
    speed: Annotated[
        float | None, typer.Option(min=0, help="Speed, in distance per unit of time; overrides the file's speed.")
    ] = None,
    return_home: Annotated[
        bool | None,
        typer.Option("--return-home/--stay-out", help="Whether entities must return to their start in time."),
    ] = None,
    objective: Annotated[
        str | None, typer.Option(help="What to minimise: finish (time) or travel; overrides the file's objective.")
    ] = None,
    carry: Annotated[
        str, typer.Option(help="Comma-separated fields that are not constraints; task fields go into plan.csv.")
    ] = "",
    time: Annotated[
        str,
        typer.Option(
            "--time", "--seconds", help="Planning time limit, such as 5s or 2m; stops early if the search stalls."
        ),
    ] = "5s",
    current: Annotated[
        Path | None,
        typer.Option(help="With --now: the plan.json to update with minimal changes; started work is kept."),
    ] = None,
    now: Annotated[str | None, typer.Option(help="With --current: the current time, such as 720 or 12:00.")] = None,
    absent: Annotated[
        list[str] | None, typer.Option(help="With --current: an entity that takes no more tasks. Repeatable.")
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json, plan.csv and plan.png.")] = Path("out/task-plan"),
    seed: Seed = 0,
    table: Annotated[bool, typer.Option(help="Print the assignment.")] = True,
    preset: Annotated[
        str | None,
        typer.Option(help="Use the rules of a published benchmark: dcmrta or heteromrta."),
    ] = None,
    agent: Annotated[
        str | None,
        typer.Option(help=f"An agent for `missions`, whose schedule the search starts from: {AGENT_SOURCES}."),
    ] = None,
) -> None:
    """Assign and schedule the tasks of a mission."""
    from allocenv.core.clock import parse_seconds
    from allocenv.tools.missions.current import ReplanRequest
    from allocenv.tools.missions.options import PlanOptions
    from allocenv.tools.missions.planner import run_plan

    replan_request = None
    if current is not None and now is not None:
        replan_request = ReplanRequest(current, parse_time("options", "--now", now), absent or ())
    elif current is not None or now is not None or absent:
        raise UserError("--current, --now: both are required to replan the rest of a day.")

    options = PlanOptions(
        tasks=tasks,
        horizon=None if horizon is None else parse_time("options", "--horizon", horizon),
        speed=speed,
        seconds=parse_seconds(time),
        seed=seed,
        table=table,
        preset=preset,
        return_home=return_home,
        current=replan_request,
        objective=objective,
        carry=tuple(name.strip() for name in carry.split(",") if name.strip()),
        agent=None if agent is None else _load_agent(agent, seed),
    )
    run_plan(input, out, options)


plan_command.__doc__ = PLAN_HELP


def _load_agent(source: str, seed: int) -> "PlanningAgent":
    import allocenv
    from allocenv.tools.any_problem import best_episode
    from allocenv.tools.missions.agent_schedule import schedule_with
    from allocenv.tools.missions.options import PlanningAgent

    agent = allocenv.load(source)
    solve = partial(best_episode, agent, seed=seed)
    return PlanningAgent(agent.name, partial(schedule_with, solve))


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file.")] = Path("mission.json"),
    entities: Annotated[int, typer.Option(min=1, max=1000, help="Number of technicians.")] = 5,
    tasks: Annotated[int, typer.Option(min=1, max=10_000, help="Number of tasks.")] = 12,
    seed: Seed = 0,
) -> None:
    """Write an example mission to edit: technicians with shifts, appointments, skill levels and precedences."""
    from allocenv.problems.missions.instances.example import run_generate

    run_generate(out, entities, tasks, seed)
