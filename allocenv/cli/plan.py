"""`allocenv plan` for a problem without a planning command of its own."""

from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli.options import AGENT_SOURCES, Params


def plan_instance(
    context: typer.Context,
    instances: Annotated[str, typer.Option(help="Instance set; see `allocenv list PROBLEM`.")] = "default",
    number: Annotated[int, typer.Option(min=0, help="Index of the instance in the set, from 0.")] = 0,
    time: Annotated[str, typer.Option(help="Planning time limit, such as 5s, 500ms or 2m.")] = "5s",
    set_: Params = None,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    agent: Annotated[str | None, typer.Option(help=f"An agent to run alongside the solvers: {AGENT_SOURCES}.")] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json and picture.png.")] = Path("out/plan"),
) -> None:
    """Plan one instance of an instance set, and write the actions, the objective and its bound."""
    from allocenv.agents.config import parse_assignments
    from allocenv.core.clock import parse_seconds
    from allocenv.tools.any_problem import run_plan

    run_plan(
        context.info_name or "",
        params=parse_assignments(set_ or []),
        set_name=instances,
        index=number,
        seconds=parse_seconds(time),
        seed=seed,
        out=out,
        agent=None if agent is None else allocenv.load(agent),
    )
