"""`allocenv compare`."""

from pathlib import Path
from typing import Annotated

import typer

from allocenv.cli.options import Details, Reference
from allocenv.utils.errors import UserError

DEFAULT_REPORT = Path("out/report.html")


def compare_command(
    runs: Annotated[
        list[Path],
        typer.Argument(help="Output folders of `allocenv evaluate`, `train` or `tune`, or their parents."),
    ],
    reference: Reference = None,
    show: Annotated[
        list[str] | None,
        typer.Option(
            metavar="LABEL=NAME",
            help="Show only these rows and curves, in this order. NAME is a row, or naive, heuristic or pretrained; "
            "the label is optional. Repeatable.",
        ),
    ] = None,
    details: Details = False,
    html: Annotated[
        Path, typer.Option(help="HTML report. Learning curves are also written beside it, as PDF and CSV.")
    ] = DEFAULT_REPORT,
    markdown: Annotated[Path | None, typer.Option(help="Also write the tables to this Markdown file.")] = None,
    latex: Annotated[
        Path | None, typer.Option(help="Also write the tables to this LaTeX file, for \\input; needs booktabs.")
    ] = None,
) -> None:
    """Turn runs and evaluations into tables, curves and a report."""
    from allocenv.evaluation.report.compare import compare_folders

    for option, file, suffix in (
        ("--html", html, ".html"),
        ("--markdown", markdown, ".md"),
        ("--latex", latex, ".tex"),
    ):
        if file is not None and file.suffix.lower() != suffix and file.is_file():
            raise UserError(f"{option}: this would replace {file}. Choose a name that ends in {suffix}.")

    compare_folders(runs, reference, html, markdown, latex, details, show or ())
