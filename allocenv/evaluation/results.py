"""The results of an evaluation as users get them: their data, and the ways to show it."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from allocenv.core import IntArray
from allocenv.core.reporting.differences import in_percent
from allocenv.core.reporting.statistics import Interval
from allocenv.core.solving.replay import replay
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, row_gaps, summarize
from allocenv.evaluation.tables.overview import (
    OverviewRow,
    markdown_overview,
    overview_of_all,
    overview_rows,
    print_evaluations,
    remarks,
)
from allocenv.evaluation.tables.sentences import doubts, short_notes, table_title
from allocenv.evaluation.tables.text import html_table, markdown_table, print_table, short_rows
from allocenv.utils.display.console import printed_text
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import ArgumentError, UserError

if TYPE_CHECKING:
    import pandas


@dataclass(frozen=True, repr=False)
class Results(ResultData):
    """The results of all methods on the same instances. `print(results)` shows their table."""

    # For `final_state`; result files have neither.
    problem_by_method: Mapping[str, Any] = field(default_factory=dict, compare=False)
    instance_by_label: Mapping[str, Any] = field(default_factory=dict, compare=False)

    folder: Path | None = field(default=None, compare=False)  # where `evaluate` has saved them

    def __repr__(self) -> str:
        return _without_padding(printed_text(lambda console: print_table(self, console=console)))

    def _repr_html_(self) -> str:
        """Return the table for a notebook."""
        rows = short_rows(self)
        texts = [[cell.full_text for cell in row] for row in rows]
        notes = [" ".join(short_notes(self)), *doubts(self)]
        return html_table(table_title(self), [cell.header for cell in rows[0]], texts, notes)

    def to_markdown(self) -> str:
        """Return the table as Markdown, followed by how it was measured."""
        return markdown_table(self)

    def to_pandas(self, per_instance: bool = False) -> "pandas.DataFrame":
        """Return the table, indexed by the methods' names, best first. Objectives have their natural sign.

        - `kind`, and `seeds`, the number of training runs.
        - `score`, with its 95% interval from `score_low` to `score_high`; NaN where the results have no scale.
        - `objective`, the mean, from `low` to `high`. The interval is over the training runs if there are several, and
          over the instances otherwise.
        - `difference` to the reference method, paired by instance, with `difference_low` and `difference_high`.
        - `verdict` against that method: `better`, `worse` or `undecided`.
        - `gap`, the mean of each instance's gap to its best known objective, as a fraction of that. Instances
          whose best objective is zero are left out.
        - `excess`, only with a `lower_bound` of yours: the mean's distance to the mean bound, as a fraction of that.
        - `seconds`, the mean wall time per instance, and `out_of_time`, whether a time limit has cut the method off.
        - `valid`, which is false after an illegal action or leakage.

        Args:
            per_instance: if True, return one row per method, training run, instance and seed instead, including the
                problem's metrics and the `gap`.
        """
        import pandas

        if not per_instance:
            return pandas.DataFrame([self._record(summary) for summary in summarize(self)]).set_index("method")

        final = self.final()
        table = pandas.DataFrame([row.converted(self.objective_label).to_flat_dict() for row in final.rows])
        return table.assign(gap=row_gaps(final, final.rows))

    def plan(self, method: str, instance: str, *, run: int = 0, seed: int | None = None) -> IntArray:
        """Return a method's decisions on an instance, [n, 2]: each is an item and its bin.

        Args:
            method: one of `methods`.
            instance: one of `labels`.
            run: the index of the training run, if the method has several.
            seed: the seed of the evaluation; by default its first.

        Raises:
            UserError: there is no such row, or it has no plan.
        """
        wanted = {"method": method, "instance": instance, "run": run, "seed": self.seeds[0] if seed is None else seed}

        rows = self.final().rows
        for name, value in wanted.items():
            known = list(dict.fromkeys(str(getattr(row, name)) for row in rows))
            rows = [row for row in rows if getattr(row, name) == value]
            if not rows:
                hint = did_you_mean(str(value), known)
                raise ArgumentError(
                    f"`{name}`: expected one of these results, such as {known[0]}; got {value!r}{hint}."
                )

        plan = rows[0].plan
        if plan is None:
            raise UserError(f"{method} has no plan: it takes no actions, or these results were read from a file.")
        return plan

    def final_state(self, method: str, instance: str, *, run: int = 0, seed: int | None = None) -> Any:
        """Return the state after a `plan`: that of an `EpisodeProblem`, or any other problem's arrays by name.

        Args:
            method: one of `methods`.
            instance: one of `labels`.
            run: the index of the training run, if the method has several.
            seed: the seed of the evaluation; by default its first.
        """
        plan = self.plan(method, instance, run=run, seed=seed)
        problem = self.problem_by_method[method]
        return problem.episode_state(replay(problem, self.instance_by_label[instance], plan).state, 0)

    def _record(self, summary: MethodSummary) -> dict[str, Any]:
        score = summary.score or Interval(math.nan, math.nan, math.nan)
        objective = self._natural(summary.objective)
        difference = self._natural(summary.difference)
        excess = self.excess(summary.objective.mean)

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
            **({} if excess is None else {"excess": excess}),
            "seconds": summary.wall,
            "out_of_time": summary.n_out_of_time > 0,
            "valid": summary.valid,
        }

    def _natural(self, costs: Interval) -> Interval:
        mean, *ends = map(self.objective_label.natural, costs)
        return Interval(mean, min(ends), max(ends))


@dataclass(frozen=True, repr=False)
class ResultsByProblem:
    """The results of several problems or settings. Print it to see a table with a row for each problem and agent.

    Attributes:
        problems: the `Results` of each, by a name such as `vm`, `storage/migration` or `vm-n_pms=20`.
    """

    problems: Mapping[str, Results]

    def __repr__(self) -> str:
        return _without_padding(printed_text(lambda console: print_evaluations(console, list(self.problems.values()))))

    def _repr_html_(self) -> str:
        """Return the table for a notebook."""
        evaluations = list(self.problems.values())
        overview = overview_of_all(evaluations)
        return html_table("", overview.headers, overview.rows, [" ".join(overview.legend), *remarks(evaluations)])

    def to_markdown(self) -> str:
        """Return the table as Markdown."""
        return markdown_overview(list(self.problems.values()))

    def to_pandas(self) -> "pandas.DataFrame":
        """Return the table, indexed by `problem` and `agent`. Objectives have their natural sign.

        - `measure`, the objective's name and direction, and the number of `instances`.
        - `reference`, the name of the best heuristic, unless you have chosen another method.
        - `objective` and `reference_objective`, the means, and the agent's `score`; NaN after an invalid plan.
        - `percent`, the difference to the reference, with its 95% interval from `percent_low` to `percent_high`.
        - `verdict` against the reference: `better`, `worse` or `undecided`.
        """
        import pandas

        records = []
        for name, results in self.problems.items():
            rows = overview_rows(results, name)
            agents = [row.agent for row in rows] + ([rows[0].pretrained] if rows[0].pretrained else [])
            records += [_overview_record(rows[0], agent) for agent in agents]
        return pandas.DataFrame(records).set_index(["problem", "agent"])


def _without_padding(text: str) -> str:
    return "\n".join(line.rstrip() for line in text.splitlines())


def _overview_record(row: OverviewRow, agent: MethodSummary) -> dict[str, Any]:
    label = row.results.objective_label
    percent = in_percent(agent.difference, row.reference.objective.mean, label) if agent.is_compared else None
    percent = percent or Interval(math.nan, math.nan, math.nan)

    def objective_of(method: MethodSummary) -> float:
        return label.natural(method.objective.mean) if method.legal else math.nan

    return {
        "problem": row.problem,
        "agent": agent.method,
        "measure": str(label),
        "instances": len(row.results.labels),
        "reference": row.reference.method,
        "reference_objective": objective_of(row.reference),
        "objective": objective_of(agent),
        "score": agent.score.mean if agent.score else math.nan,
        "percent": percent.mean,
        "percent_low": percent.low,
        "percent_high": percent.high,
        "verdict": agent.verdict,
    }
