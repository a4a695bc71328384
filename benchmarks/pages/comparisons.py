"""The tables that compare a problem's pretrained agent with its baselines, made from stored evaluations."""

import re
from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.rows import Column
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.summary import MetricSummary, best_rule, summarize
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.utils.files.io import read_json_object
from benchmarks.pages import recorded_systems
from benchmarks.pages.marks import STORED

AGENT = ("pretrained", "two_stage", "migration")  # the names of a default agent's row
NOT_MEASURED = "–"

_WITHOUT_EFFECT = re.compile(r" --(out|processes) \S+")


class Figures(NamedTuple):
    """What the tables show of one evaluation. Objectives are costs."""

    command: str
    n_instances: int
    label: ObjectiveLabel
    naive: str
    heuristic: str
    costs: Mapping[str, float]  # the mean of each method
    differences: Mapping[str, Interval]  # each method's cost minus the heuristic's

    def objective(self, *names: str) -> str:
        """Return the objective of the first of these methods that has run."""
        decimals = decimals_for([self.costs[self.heuristic]])
        costs = [self.costs[name] for name in names if name in self.costs]
        return format_number(self.label.natural(costs[0]), decimals) if costs else NOT_MEASURED

    def difference(self, *names: str) -> str:
        """Return the difference from the heuristic of the first of these methods that has run."""
        differences = [self.differences[name] for name in names if name in self.costs]
        return format_difference(differences[0], self.costs[self.heuristic]) if differences else NOT_MEASURED


def figures_of(name: str) -> Figures:
    """Return the figures of an evaluation in benchmarks/results, or of one of the recorded systems."""
    if name in recorded_systems.EVALUATIONS:
        return _recorded_figures(name)

    results = read_results(STORED / name)
    heuristic = best_rule(results)
    assert heuristic is not None
    assert results.naive is not None

    summaries = summarize(results, heuristic)
    return Figures(
        command=_WITHOUT_EFFECT.sub("", results.command),
        n_instances=len(results.labels),
        label=results.objective_label,
        naive=results.naive,
        heuristic=heuristic,
        costs={summary.method: summary.objective.mean for summary in summaries},
        differences={summary.method: summary.difference for summary in summaries},
    )


def _recorded_figures(name: str) -> Figures:
    stored = read_json_object(recorded_systems.FIGURES_FILE)[name]
    methods = stored["methods"]
    return Figures(
        command=recorded_systems.EVALUATIONS[name].command,
        n_instances=len(methods[stored["heuristic"]]["costs"]),
        label=ObjectiveLabel(stored["objective"], stored["higher_is_better"]),
        naive=next(method for method, figures in methods.items() if figures["kind"] == kinds.NAIVE),
        heuristic=stored["heuristic"],
        costs={method: fmean(figures["costs"]) for method, figures in methods.items()},
        differences={method: Interval(*figures["difference"]) for method, figures in methods.items()},
    )


def by_test_set(evaluations: Mapping[str, str], others: Mapping[str, Sequence[str]]) -> str:
    """Return a table with a row for each evaluation, followed by their commands.

    Args:
        evaluations: the name of each evaluation, by the title of its row.
        others: further columns, each with the names that its method may have.
    """
    all_figures = {title: figures_of(name) for title, name in evaluations.items()}

    rows = []
    for title, figures in all_figures.items():
        heuristic = f"{figures.objective(figures.heuristic)} ({figures.heuristic})"
        agent = [figures.objective(*AGENT), figures.difference(*AGENT)]
        further = [figures.objective(*names) for names in others.values()]
        rows.append([title, str(figures.n_instances), figures.objective(figures.naive), heuristic, *agent, *further])

    label = next(iter(all_figures.values())).label
    headers = [f"{label.name} {label.arrow}", "instances", "naive", "heuristic", "agent", "vs. heuristic", *others]
    return _with_commands(markdown_grid(headers, rows), list(all_figures.values()))


def by_method(evaluation: str, methods: Sequence[str], with_command: bool = True) -> str:
    """Return a table of one evaluation, with a row for its heuristic and for each of these methods that has run."""
    figures = figures_of(evaluation)
    shown = [method for method in figures.costs if method in (figures.heuristic, *methods)]
    rows = [
        [method, figures.objective(method), "" if method == figures.heuristic else figures.difference(method)]
        for method in sorted(shown, key=figures.costs.__getitem__)
    ]

    label = figures.label
    headers = [f"{figures.n_instances} instances", f"{label.name} {label.arrow}", f"vs. {figures.heuristic}"]
    table = markdown_grid(headers, rows)
    return _with_commands(table, [figures]) if with_command else f"{table}\n"


def by_own_columns(evaluation: str, methods: Sequence[str]) -> str:
    """Return a table of one evaluation with the problem's own columns, followed by its command."""
    results = read_results(STORED / evaluation)

    rows = []
    for summary in summarize(results):
        if summary.method in methods:
            cells = map(_metric_text, results.columns, summary.metrics, strict=True)
            rows.append([summary.method, *cells])

    headers = ["method", *(column.header for column in results.columns)]
    return _with_commands(markdown_grid(headers, rows), [figures_of(evaluation)])


def _metric_text(column: Column, metric: MetricSummary) -> str:
    mean, margin = (format_number(value, column.digits) for value in metric)
    return f"{mean} ± {margin}" if metric.margin else mean


def _with_commands(table: str, all_figures: Sequence[Figures]) -> str:
    commands = "\n".join(figures.command for figures in all_figures)
    return f"{table}\n\n```sh\n{commands}\n```\n"
