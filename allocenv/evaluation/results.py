"""The results of an evaluation as users get them: their data, and the ways to show it."""

import io
from dataclasses import dataclass
from typing import TYPE_CHECKING

from allocenv.evaluation.result_data import ResultData
from allocenv.evaluation.summary import summarize
from allocenv.evaluation.tables import markdown_table, print_table
from allocenv.utils.console import WIDTH, report_console

if TYPE_CHECKING:
    import pandas


@dataclass(frozen=True, repr=False)
class Results(ResultData):
    """The results of all methods on the same instances. `print(results)` shows their table; lower is better."""

    def __repr__(self) -> str:
        buffer = io.StringIO()
        console = report_console(file=buffer, width=WIDTH, color_system=None, force_jupyter=False)
        print_table(self, console=console)
        return "\n".join(line.rstrip() for line in buffer.getvalue().splitlines())

    def to_markdown(self) -> str:
        """Return the table as Markdown, followed by how it was measured."""
        return markdown_table(self)

    def to_pandas(self, per_instance: bool = False) -> "pandas.DataFrame":
        """Return the table, indexed by the methods' names, best first. Its columns are:

        - `kind`, and `seeds`, the number of training runs.
        - `objective`, the mean, with its 95 % interval from `low` to `high`. The interval is over the training runs if
          there are several, and over the instances otherwise.
        - `gap` to the best known objective, as a fraction, or as a difference if that objective is near zero.
        - `difference` to the reference method, paired by instance, with `difference_low` and `difference_high`.
        - `seconds`, the mean wall time per instance.
        - `valid`, which is false after an illegal action or leakage.

        Args:
            per_instance: if True, return one row per method, training run, instance and seed instead, including the
                problem's metrics.
        """
        import pandas

        if per_instance:
            return pandas.DataFrame([row.to_flat_dict() for row in self.final().rows])

        records = [
            {
                "method": summary.method,
                "kind": summary.kind,
                "seeds": summary.n_runs,
                "objective": summary.objective.mean,
                "low": summary.objective.low,
                "high": summary.objective.high,
                "gap": summary.gap,
                "difference": summary.difference.mean,
                "difference_low": summary.difference.low,
                "difference_high": summary.difference.high,
                "seconds": summary.wall,
                "valid": summary.valid,
            }
            for summary in summarize(self)
        ]
        return pandas.DataFrame(records).set_index("method")
