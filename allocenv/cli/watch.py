"""`allocenv watch`."""

import re
from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli import options
from allocenv.utils.display.console import print_lines, report_console
from allocenv.utils.errors import UserError
from allocenv.utils.files.ownership import write_sealed

DEFAULT_FOLDER = Path("out")
_NOT_IN_FILE_NAME = re.compile(r"[^\w.,=-]")


def watch_command(
    problem: Annotated[
        str, typer.Argument(metavar="PROBLEM|RUN", help="A run, or a problem for its pretrained agent.")
    ],
    agent: Annotated[
        str | None, typer.Option(help=f"Another method for the problem: a baseline's name, {options.AGENT_SOURCES}.")
    ] = None,
    instances: options.Instances = None,
    set_: options.Params = None,
    out: Annotated[Path | None, typer.Option(help="The GIF file (default: out/PROBLEM.gif).")] = None,
) -> None:
    """Animate an agent's episode, beside a chart that compares it with the baselines."""
    if out is not None and out.suffix.lower() != ".gif":
        raise UserError(f"--out: expected a file name that ends in .gif, got {out}.")

    animation = allocenv.watch(problem, agent, instances=instances, params=options.parse_settings(set_))
    file = out or DEFAULT_FOLDER / f"{_NOT_IN_FILE_NAME.sub('-', animation.name)}.gif"
    write_sealed({file: animation.gif}, typer.echo)
    print_lines(report_console(), [animation.caption, *animation.notes, f"Written: {file}"])
