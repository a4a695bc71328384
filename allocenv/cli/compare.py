"""`allocenv compare`."""

from pathlib import Path
from typing import Annotated

import typer

import allocenv
from allocenv.cli.options import Details, Reference
from allocenv.utils.display.console import print_lines, report_console

DEFAULT_REPORT = Path("out/report.html")


def compare_command(
    runs: Annotated[
        list[Path],
        typer.Argument(help="Output folders of `allocenv evaluate`, `train` or `tune`, or their parents."),
    ],
    by: Annotated[
        str | None,
        typer.Option(
            metavar="PARAMETER",
            help="Join the evaluations into one table and one figure, with a column for each value of this parameter. "
            "Any others that differ must follow it, as in n_pms,max_moves.",
        ),
    ] = None,
    metrics: Annotated[
        str | None,
        typer.Option(
            metavar="NAME,...",
            help="Comma-separated metrics of the problem, or objective, to show with paired differences. "
            "With --by, two are also drawn against each other.",
        ),
    ] = None,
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
        Path, typer.Option(help="HTML report. The figures are also written beside it, as PDF and CSV.")
    ] = DEFAULT_REPORT,
    markdown: Annotated[Path | None, typer.Option(help="Also write the tables to this Markdown file.")] = None,
    latex: Annotated[
        Path | None, typer.Option(help="Also write the tables to this LaTeX file, for \\input; needs booktabs.")
    ] = None,
) -> None:
    """Turn runs and evaluations into tables, curves and a report."""
    comparison = allocenv.compare(
        runs,
        by=by,
        metrics=() if metrics is None else metrics,
        reference=reference,
        show=show or (),
        details=details,
        html=html,
        markdown=markdown,
        latex=latex,
    )

    console = report_console()
    comparison.print(console)
    print_lines(console, [f"Written: {', '.join(map(str, comparison.files))}. Open the HTML file in a browser."])
