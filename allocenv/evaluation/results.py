"""Results as `allocenv.evaluate` returns them: they print as a table and convert to pandas."""

import io
from typing import TYPE_CHECKING

from allocenv.core import results as records
from allocenv.evaluation.summary import lines
from allocenv.evaluation.tables import markdown_table, print_table
from allocenv.utils.console import WIDTH, report_console

if TYPE_CHECKING:
    import pandas


class Results(records.Results):
    """Results of all methods on the same instances. `print(results)` shows the table; lower objectives are better."""

    def __repr__(self) -> str:
        text = io.StringIO()
        console = report_console(file=text, width=WIDTH, color_system=None, force_jupyter=False)
        print_table(self, console=console)
        return "\n".join(line.rstrip() for line in text.getvalue().splitlines())

    def to_markdown(self) -> str:
        """Return the table as Markdown, followed by how it was measured."""
        return markdown_table(self)

    def to_pandas(self, per_instance: bool = False) -> "pandas.DataFrame":
        """Return the table, best method first, with the names as its index.

        Its columns are `kind`; `seeds`, the number of trainings; the mean `objective` with its 95 % interval from `low`
        to `high`, over trainings if there are several and else over instances; `gap` to the best known, as a share
        (as a difference if that is near zero); the paired `difference` to the reference with `difference_low` and
        `difference_high`; mean wall `seconds` per instance; and `valid`, false after an illegal action or leakage.

        Args:
            per_instance: instead, return a row for each method, training (`run`), instance and seed, with the
                problem's metrics.
        """
        import pandas

        if per_instance:
            return pandas.DataFrame([row.to_flat_dict() for row in self.final().rows])

        summaries = [
            {
                "method": line.method,
                "kind": line.kind,
                "seeds": line.n_runs,
                "objective": line.objective.mean,
                "low": line.objective.low,
                "high": line.objective.high,
                "gap": line.gap,
                "difference": line.difference.mean,
                "difference_low": line.difference.low,
                "difference_high": line.difference.high,
                "seconds": line.wall,
                "valid": line.counts,
            }
            for line in lines(self)
        ]
        return pandas.DataFrame(summaries).set_index("method")
