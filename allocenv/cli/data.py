"""`allocenv data` and `allocenv data get`."""

from typing import Annotated

import typer


def data_command(context: typer.Context) -> None:
    """List, download, convert and generate data. With no command, show the data sets, licences and data folder."""
    if context.invoked_subcommand is None:
        from allocenv.datasets.commands import print_datasets

        print_datasets()


def get_command(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="NAME", help="Data set listed by `allocenv data`, or a problem (default: all)."),
    ] = None,
    base: Annotated[
        str | None,
        typer.Option(
            help="URL of a mirror to use instead of GitHub, with OWNER/REPOSITORY/COMMIT/PATH below it; also file://."
        ),
    ] = None,
) -> None:
    """Download published data sets. They are verified and converted for the benchmarks; valid files are kept."""
    from allocenv.datasets.commands import get_datasets

    if not get_datasets(names or (), base):
        raise typer.Exit(1)
