"""`allocenv list`."""

from typing import Annotated

import typer


def list_command(
    name: Annotated[str | None, typer.Argument(help="Show this problem, or this config, such as vm/two_stage.")] = None,
) -> None:
    """List problems, agents, solvers, instance sets, pretrained weights and configs."""
    from allocenv.agents.config import config_names, find_config
    from allocenv.cli.listing import print_overview, print_problem
    from allocenv.problems.registry import split_form

    if name is None:
        print_overview()
        return

    problem, form_params = split_form(name)
    if name in config_names() and not form_params:
        typer.echo(find_config(name).read_text(encoding="utf-8"), nl=False)
    else:
        print_problem(problem)
