"""The results of an evaluation as users get them: their data, and the ways to show it."""

import io
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, summarize
from allocenv.evaluation.tables.text import markdown_table, print_table
from allocenv.utils.console import WIDTH, report_console

if TYPE_CHECKING:
    import pandas


@dataclass(frozen=True, repr=False)
class Results(ResultData):
    """The results of all methods on the same instances. `print(results)` shows their table."""

    def __repr__(self) -> str:
        buffer = io.StringIO()
        console = report_console(file=buffer, width=WIDTH, color_system=None, force_jupyter=False)
        print_table(self, console=console)
        return "\n".join(line.rstrip() for line in buffer.getvalue().splitlines())

    def to_markdown(self) -> str:
        """Return the table as Markdown, followed by how it was measured."""
        return markdown_table(self)

    def to_pandas(self, per_instance: bool = False) -> "pandas.DataFrame":
        """Return the table, indexed by the methods' names, best first. Objectives have their natural sign.

        - `kind`, and `seeds`, the number of training runs.
        - `score`, with its 95 % interval from `score_low` to `score_high`; NaN where the results have no scale.
        - `objective`, the mean, from `low` to `high`. The interval is over the training runs if there are several, and
          over the instances otherwise.
        - `difference` to the reference method, paired by instance, with `difference_low` and `difference_high`.
        - `verdict` against that method: `better`, `worse` or `undecided`.
        - `gap` to the best known objective, as a fraction, or as a difference if that objective is near zero.
        - `seconds`, the mean wall time per instance, and `out_of_time`, whether a time limit has cut the method off.
        - `valid`, which is false after an illegal action or leakage.

        Args:
            per_instance: if True, return one row per method, training run, instance and seed instead, including the
                problem's metrics.
        """
        import pandas

        if not per_instance:
            return pandas.DataFrame([self._record(summary) for summary in summarize(self)]).set_index("method")

        return pandas.DataFrame([row.converted(self.objective_label).to_flat_dict() for row in self.final().rows])

    def _record(self, summary: MethodSummary) -> dict[str, Any]:
        score = summary.score or Interval(math.nan, math.nan, math.nan)
        objective = self._natural(summary.objective)
        difference = self._natural(summary.difference)

        return {
            "method": summary.method,
            "kind": summary.kind,
            "seeds": summary.n_runs,
            "score": score.mean,
            "score_low": score.low,
            "score_high": score.high,
            "objective": objective.mean,
            "low": objective.low,
            "high": objective.high,
            "difference": difference.mean,
            "difference_low": difference.low,
            "difference_high": difference.high,
            "verdict": summary.verdict,
            "gap": summary.gap,
            "seconds": summary.wall,
            "out_of_time": summary.n_out_of_time > 0,
            "valid": summary.valid,
        }

    def _natural(self, costs: Interval) -> Interval:
        mean, *ends = map(self.objective_label.natural, costs)
        return Interval(mean, min(ends), max(ends))
