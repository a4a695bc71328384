"""`allocenv check PROBLEM`: the usual errors in a problem's class."""

from typing import Annotated

import typer

import allocenv
from allocenv.checker.time_limit import CHECK_SECONDS
from allocenv.cli import options
from allocenv.utils.display.shell import command_line


def check_problem_command(
    context: typer.Context,
    set_: options.Params = None,
    seconds: Annotated[float, typer.Option(min=1, help="About the most time that the checks take.")] = CHECK_SECONDS,
) -> None:
    """Play episodes of the problem, and name the first method that is at fault.

    The exit status is 0 if no method is at fault. Notes point out what is allowed, but often not meant.
    """
    from allocenv.agents.config import parse_assignments
    from allocenv.agents.config.commands import program_words
    from allocenv.agents.config.problem_params import build_problem

    name = context.info_name or ""
    params = {key.removeprefix("params."): value for key, value in parse_assignments(set_ or []).items()}

    for note in allocenv.check_problem(build_problem(name, params, source=name), seconds=seconds, progress=True):
        typer.echo(f"Note: {note}")
    typer.echo(f"{name}: no errors found.")

    settings = [word for assignment in set_ or [] for word in ("--set", assignment)]
    typer.echo(f"To train on it: {command_line(*program_words(), 'train', name, *settings)}")
