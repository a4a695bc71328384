"""What `allocenv.compare` returns: the joined results, and every format in which they are shown."""

import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console

from allocenv.evaluation.analysis.metrics import OBJECTIVE, metric_names
from allocenv.evaluation.analysis.result_data import COMMANDS
from allocenv.evaluation.analysis.series import Series
from allocenv.evaluation.report import curves, series_chart
from allocenv.evaluation.report.charts import CurveGroup, learning_curves_pdf, to_pdf
from allocenv.evaluation.report.html import JoinedSection, SavedEvaluation, render_report
from allocenv.evaluation.report.searches import ShownSearch
from allocenv.evaluation.report.validation_table import validation_table
from allocenv.evaluation.running.repeating import joining_commands
from allocenv.evaluation.tables.grid import Grid, series_grid, with_their_columns
from allocenv.evaluation.tables.latex import BETWEEN_TABLES, grid_as_latex, latex_table
from allocenv.evaluation.tables.overview import print_evaluations
from allocenv.evaluation.tables.sentences import doubts, setting_sentences
from allocenv.evaluation.tables.text import (
    grid_as_markdown,
    markdown_table,
    print_doubts_and_advice,
    print_grid,
    print_table,
)
from allocenv.evaluation.tables.trainings import commands_of
from allocenv.utils.display.console import print_lines, printed_text
from allocenv.utils.display.escaping import markdown_text
from allocenv.utils.display.plotting import to_png
from allocenv.utils.errors import ArgumentError, UserError
from allocenv.utils.files.io import write_together
from allocenv.utils.files.ownership import OutputFiles, write_sealed

if TYPE_CHECKING:
    from matplotlib.figure import Figure

_NOT_IN_A_FILE_NAME = re.compile(r"\W")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, repr=False)
class Comparison:
    """Evaluations, training runs and searches, shown together. `print(comparison)` shows what the command prints."""

    evaluations: Sequence[SavedEvaluation]
    curve_groups: Sequence[CurveGroup]
    searches: Sequence[ShownSearch]
    reference: str | None
    series: Series | None  # the same evaluations, if they are joined by a parameter
    metrics: Sequence[str]  # those that the user has chosen
    details: bool
    remarks: Sequence[str]  # on what was left out
    options: Sequence[str] = ()  # the words with which the command line asks for these tables
    files: Sequence[Path] = ()  # those that have been written

    def __repr__(self) -> str:
        return "\n".join(line.rstrip() for line in printed_text(self.print).splitlines())

    def to_markdown(self) -> str:
        """Return the tables as Markdown."""
        if self.series is not None:
            return grid_as_markdown(self._series_grid(self.series).with_notes(self._series_doubts(self.series)))

        sections = []
        for evaluation in self.evaluations:
            sections.append(f"## {markdown_text(evaluation.title)}\n")
            if grid := self._chosen_grid(evaluation):
                sections.append(grid_as_markdown(grid.with_notes(doubts(evaluation.results))))
            else:
                sections.append(markdown_table(evaluation.results, evaluation.applicable_reference(self.reference)))
                sections += map(grid_as_markdown, self._detail_grids(evaluation))
        return "\n".join(sections)

    def to_latex(self) -> str:
        """Return the tables as LaTeX, each a `tabular` that needs the package booktabs."""
        if self.series is not None:
            return grid_as_latex(self._series_grid(self.series).with_notes(self._series_doubts(self.series)))

        tables = []
        for evaluation in self.evaluations:
            if grid := self._chosen_grid(evaluation):
                tables.append(grid_as_latex(grid.with_notes(doubts(evaluation.results))))
            else:
                tables.append(latex_table(evaluation.results, evaluation.applicable_reference(self.reference)))
                tables += map(grid_as_latex, self._detail_grids(evaluation))
        return BETWEEN_TABLES.join(tables)

    def figure(self) -> "Figure":
        """Return the figure of `by`: each metric against that parameter, with 95% confidence intervals.

        Raises:
            UserError: the comparison was made without `by`.
        """
        if self.series is None:
            raise UserError("This figure needs `by`. For the learning curves, call allocenv.plot_curves.")
        return _shown_in_notebooks(series_chart.series_figure(self.series, self._series_metrics, self.reference))

    def trade_off_figure(self) -> "Figure":
        """Return the figure of one metric against another, with a line for each method through the values of `by`.

        Raises:
            UserError: the comparison was made without `by`, or without exactly two `metrics`.
        """
        if self.series is None or len(self.metrics) != 2:
            raise UserError("This figure needs `by`, and two `metrics`: one for each axis.")
        return _shown_in_notebooks(series_chart.trade_off_figure(self.series, self.metrics, self.reference))

    def print(self, console: Console) -> None:
        """Print the tables, and what was left out."""
        if self.curve_groups and (self.details or not self.evaluations):
            console.print(validation_table(self.curve_groups))
        if self.curve_groups and not self.evaluations:
            print_lines(console, ["These instances chose the checkpoints. For a fair test, run `allocenv evaluate`."])

        if self.series is not None:
            print_grid(console, self._series_grid(self.series))
            print_lines(console, self._series_doubts(self.series))
        else:
            self._print_evaluations(console)
        print_lines(console, self.remarks)

    def saved(self, html: Path | None, markdown: Path | None, latex: Path | None) -> "Comparison":
        """Write the formats that have a path, and the figures beside the report. Return the comparison with `files`."""
        for name, file, suffix in (("html", html, ".html"), ("markdown", markdown, ".md"), ("latex", latex, ".tex")):
            if file is not None and file.suffix.lower() != suffix and file.is_file():
                raise ArgumentError(f"`{name}`: this would replace {file}. Choose a name that ends in {suffix}.")
        if (markdown or latex) and not self.evaluations:
            raise UserError("--markdown and --latex need an evaluation. Run `allocenv evaluate` on these runs first.")

        texts: dict[Path, str] = {}
        figures: dict[Path, str | bytes] = {}
        if html is not None:
            texts[html], figures = self._report(html)
        if markdown is not None:
            texts[markdown] = self.to_markdown()
        if latex is not None:
            texts[latex] = self.to_latex()

        write_sealed(texts, _log.warning)
        write_together(figures)
        return replace(self, files=(*texts, *figures))

    def _print_evaluations(self, console: Console) -> None:
        if len(self.evaluations) == 1 or self.details or self.metrics:
            for evaluation in self.evaluations:
                if grid := self._chosen_grid(evaluation):
                    print_grid(console, grid)
                    print_doubts_and_advice(console, evaluation.results, details=self.details)
                else:
                    reference = evaluation.applicable_reference(self.reference)
                    print_table(evaluation.results, reference, console, details=self.details)
                console.print()

        if len(self.evaluations) > 1 and not self.metrics:
            print_evaluations(console, [evaluation.results for evaluation in self.evaluations], self.reference)

    def _report(self, html: Path) -> tuple[str, dict[Path, str | bytes]]:
        """Return the page, and the files of its figures."""
        figures: dict[Path, str | bytes] = {}
        if self.curve_groups:
            csv, pdf = _paths_beside(html, "curves", curves.CSV_HEADER)
            figures |= {csv: curves.curves_csv(self.curve_groups), pdf: learning_curves_pdf(self.curve_groups)}

        joined = None
        if self.series is not None:
            arguments = self.series, self._series_metrics, self.reference
            name = _NOT_IN_A_FILE_NAME.sub("_", self.series.parameter)
            csv, pdf, trade_off = _paths_beside(html, f"by_{name}", series_chart.CSV_HEADER, "_trade_off")
            figures |= {csv: series_chart.series_csv(*arguments), pdf: to_pdf(self.figure())}
            svgs = series_chart.plot_series(*arguments)
            if len(self.metrics) == 2:
                figures[trade_off] = to_pdf(self.trade_off_figure())
                svgs.insert(0, series_chart.plot_trade_off(*arguments))
            grid = self._series_grid(self.series).with_notes(self._series_doubts(self.series))
            commands = [command for each in self.evaluations for command in commands_of(each.results)]
            is_repeatable = all(each.results.details.get(COMMANDS) for each in self.evaluations)
            commands = joining_commands(commands, self.options) if is_repeatable else []
            joined = JoinedSection(grid, svgs, series_chart.styles_of(self.series), commands)

        page = render_report(
            self.evaluations, self.curve_groups, self.reference, self.searches, self.metrics, joined, self.remarks
        )
        return page, figures

    def _chosen_grid(self, evaluation: SavedEvaluation) -> Grid | None:
        """Return the table of the chosen metrics, which takes the place of the usual one; None if it has none."""
        grid = evaluation.grid_of(self.metrics, self.reference)
        return grid and grid.with_notes(setting_sentences(evaluation.results))

    def _detail_grids(self, evaluation: SavedEvaluation) -> list[Grid]:
        grid = evaluation.grid_of(metric_names(evaluation.results), self.reference) if self.details else None
        return [grid] if grid else []

    @property
    def _series_metrics(self) -> Sequence[str]:
        others = [name for each in self.evaluations for name in metric_names(each.results)] if self.details else []
        return self.metrics or list(dict.fromkeys([OBJECTIVE, *others]))

    def _series_grid(self, series: Series) -> Grid:
        return series_grid(series, self._series_metrics, self.reference)

    def _series_doubts(self, series: Series) -> list[str]:
        by_header = {f"{series.parameter}={value}": doubts(results) for value, results in series.evaluations.items()}
        return with_their_columns(by_header)


def _shown_in_notebooks(figure: Figure) -> Figure:
    """Let a notebook show the figure. By itself, it does so only once pyplot has been used."""
    vars(figure)["_repr_png_"] = partial(to_png, figure)
    return figure


def _paths_beside(html: Path, ending: str, csv_header: str, *further_endings: str) -> list[Path]:
    """Return the paths of some numbers and of their PDFs, beside the report. Raises UserError if they are taken."""
    csv, *pdfs = (
        f"{html.stem}_{ending}{rest}" for rest in (".csv", ".pdf", *(f"{each}.pdf" for each in further_endings))
    )
    OutputFiles(csv, csv_header, tuple(pdfs)).validate_folder(html.parent, option="--html")
    return [html.with_name(name) for name in (csv, *pdfs)]
