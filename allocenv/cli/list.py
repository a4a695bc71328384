"""`allocenv list`."""

from typing import Annotated

import typer

from allocenv.utils.errors import UserError


def list_command(
    name: Annotated[str | None, typer.Argument(help="Show this problem, or this config, such as vm/two_stage.")] = None,
    details: Annotated[
        bool, typer.Option("--details", help="Also describe the problem's actions, features, rewards and parameters.")
    ] = False,
) -> None:
    """List problems, agents, solvers, instance sets, pretrained weights and configs."""
    from allocenv.agents.config import config_names, find_config
    from allocenv.cli.listing import print_overview, print_problem
    from allocenv.problems.registry import built_in_names, split_form

    problem, _ = split_form(name or "")
    is_config = name in config_names() and name not in built_in_names()
    if details and (name is None or is_config):
        raise UserError("--details: expected the name of a problem, as in `allocenv list vm --details`.")

    if name is None:
        print_overview()
    elif is_config:
        typer.echo(find_config(name).read_text(encoding="utf-8"), nl=False)
    else:
        print_problem(problem, details)
