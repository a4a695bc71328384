"""The results of an evaluation, with everything needed to check and reproduce them.

The modules that present results import this one, so the methods that call them import them late.
"""

import io
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core.rows import Column, Row, methods_of
from allocenv.utils.console import WIDTH, report_console

if TYPE_CHECKING:
    import pandas


@dataclass(frozen=True, repr=False)
class Results:
    """The results of all methods on the same instances. `print(results)` shows their table; lower is better."""

    problem: str
    instances: str  # the name of the set
    objective: str  # a short description of the objective
    rows: Sequence[Row]
    kinds: Mapping[str, str]  # method -> its kind, a key of `kinds.DESCRIPTIONS`
    warnings: Mapping[str, str] = field(default_factory=dict)  # method -> why its results are not valid
    bounds: Mapping[str, float] = field(default_factory=dict)  # instance -> an objective that no plan can beat
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # instance -> content hash
    params: Mapping[str, Any] = field(default_factory=dict)  # the problem's parameters that differ from the defaults
    provenance: Mapping[str, Any] = field(default_factory=dict)
    pictures: Mapping[str, str] = field(default_factory=dict)  # name of a PNG file beside the results -> caption
    details: Mapping[str, Any] = field(default_factory=dict)  # data specific to this kind of comparison
    columns: tuple[Column, ...] = ()  # a problem-specific table that replaces the default one
    note: str = ""  # an explanation of these columns

    @property
    def methods(self) -> list[str]:
        """The names of the methods, in order of appearance."""
        return methods_of(self.rows)

    @property
    def labels(self) -> list[str]:
        """The labels of the instances, in order of appearance."""
        return list(dict.fromkeys(row.instance for row in self.rows))

    @property
    def seeds(self) -> list[int]:
        """The seeds with which the methods were run."""
        return sorted({row.seed for row in self.rows})

    @property
    def subject(self) -> str:
        """The instance set and, if it was drawn from a source such as the user's file, that source."""
        return f"{self.instances} of {self.params['source']}" if "source" in self.params else self.instances

    @property
    def command(self) -> str:
        """The command that produced these results."""
        return str(self.provenance.get("command", ""))

    def n_runs(self, method: str) -> int:
        """Return the number of training runs evaluated for a method."""
        return len({row.run for row in self.rows if row.method == method})

    def final(self) -> "Results":
        """Return the results with only the longest time limit of each method."""
        max_limit: dict[str, float] = {}
        for row in self.rows:
            max_limit[row.method] = max(max_limit.get(row.method, -np.inf), row.limit)

        return replace(self, rows=[row for row in self.rows if row.limit == max_limit[row.method]])

    def __repr__(self) -> str:
        from allocenv.evaluation.tables import print_table

        buffer = io.StringIO()
        console = report_console(file=buffer, width=WIDTH, color_system=None, force_jupyter=False)
        print_table(self, console=console)
        return "\n".join(line.rstrip() for line in buffer.getvalue().splitlines())

    def to_markdown(self) -> str:
        """Return the table as Markdown, followed by how it was measured."""
        from allocenv.evaluation.tables import markdown_table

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

        from allocenv.evaluation.summary import summarize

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
