"""`allocenv compare`."""

from pathlib import Path
from typing import Annotated

import typer


def compare_command(
    runs: Annotated[
        list[Path],
        typer.Argument(help="Folders written by `allocenv evaluate --out`, `train` or `tune`, or above them."),
    ],
    reference: Annotated[
        str | None, typer.Option(help="Baseline for paired differences (default: the best non-oracle method).")
    ] = None,
    html: Annotated[Path, typer.Option(help="HTML report with all tables, charts and figures.")] = Path(
        "out/report.html"
    ),
    markdown: Annotated[Path | None, typer.Option(help="Also write the tables to this Markdown file.")] = None,
    latex: Annotated[
        Path | None, typer.Option(help="Also write them to this LaTeX file, for \\input; needs booktabs.")
    ] = None,
) -> None:
    """Compare results in the terminal and in a self-contained HTML report."""
    from allocenv.agents.comparison import run_comparison

    run_comparison(runs, reference, html, markdown, latex)
