"""Options and help of `allocenv plan missions` and `allocenv data generate missions`.

The functions import the implementation themselves, to keep `--help` fast.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import numpy as np
import typer

from allocenv.cli.options import AGENT_SOURCES
from allocenv.problems.missions.readers.fields import ENTITY_FIELDS, MISSION_FIELDS, TASK_FIELDS, FieldSpec
from allocenv.utils.display.shell import command_line
from allocenv.utils.files.io import write_atomically

DEFAULT_OUT = Path("out/missions-plan")

Seed = Annotated[int, typer.Option(min=0, help="Random seed.")]


def _describe_fields(title: str, fields: Mapping[str, FieldSpec]) -> str:
    """Return a help paragraph. The leading backspace line stops Typer from rewrapping it."""
    lines = [f"  {name}: {field.description}" for name, field in fields.items()]
    return "\n".join(["\b", f"{title}:", *lines])


PLAN_HELP = f"""Assign and schedule the tasks of a mission, and explain which tasks cannot be served.

Objectives, in order: serve as much value as possible; then finish early, with valuable tasks first, short routes and
cheap teams (or, with --objective travel, minimise travel). Times and distances may be in any consistent units, such as
minutes and kilometres. `allocenv data generate missions` writes an example to edit. The JSON fields are:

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
    coordinates: Annotated[
        str | None, typer.Option(help="What x and y are: plane, or lonlat for degrees; overrides the file's setting.")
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
    seconds: Annotated[
        float, typer.Option(help="Time limit for reading and planning, in seconds; stops early if the search stalls.")
    ] = 5.0,
    current: Annotated[
        Path | None,
        typer.Option(help="With --now: the plan.json to update with minimal changes; started work is kept."),
    ] = None,
    now: Annotated[str | None, typer.Option(help="With --current: the current time, such as 720 or 12:00.")] = None,
    absent: Annotated[
        list[str] | None, typer.Option(help="With --current: an entity that takes no more tasks. Repeatable.")
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json, plan.csv and plan.png.")] = DEFAULT_OUT,
    seed: Seed = 0,
    table: Annotated[bool, typer.Option(help="Print the assignment.")] = True,
    preset: Annotated[
        str | None,
        typer.Option(help="Use the settings of a published benchmark: dcmrta or heteromrta."),
    ] = None,
    agent: Annotated[
        str | None,
        typer.Option(help=f"An agent for `missions`, whose schedule the search starts from: {AGENT_SOURCES}."),
    ] = None,
) -> None:
    """Assign and schedule the tasks of a mission."""
    from allocenv.tools.missions.pipeline import plan_missions
    from allocenv.utils.display.console import report_console, spinner

    console = report_console()
    with spinner(console) as show_progress:
        plan = plan_missions(
            input,
            tasks=tasks,
            horizon=horizon,
            speed=speed,
            coordinates=coordinates,
            return_home=return_home,
            objective=objective,
            carry=carry,
            seconds=seconds,
            current=current,
            now=now,
            absent=absent,
            out=out,
            seed=seed,
            table=table,
            preset=preset,
            agent=agent,
            on_progress=show_progress,
        )
    plan.print_report(console)


plan_command.__doc__ = PLAN_HELP


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, in JSON.")],
    entities: Annotated[int, typer.Option(min=1, max=1000, help="Number of technicians.")] = 5,
    tasks: Annotated[int, typer.Option(min=1, max=10_000, help="Number of tasks.")] = 12,
    seed: Seed = 0,
) -> None:
    """Write an example mission to edit: technicians with shifts, appointments, skill levels and precedences."""
    from allocenv.problems.missions.instances.example import example_mission

    content = example_mission(np.random.default_rng(seed), entities, tasks)
    write_atomically(out, json.dumps(content, indent=1, ensure_ascii=False) + "\n")
    typer.echo(f"Written: {out}. Edit it, then: allocenv plan missions --input {command_line(out)}")
