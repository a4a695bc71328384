"""The table of the front page, from the stored results of the problems' pages. `tables.py` writes it."""

from collections.abc import Sequence
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from allocenv.agents.model_cards import model_cards
from allocenv.evaluation.result_files import read_results
from allocenv.evaluation.results import Results
from allocenv.evaluation.summary import MethodSummary, summarize, values_by_instance

ROOT = Path(__file__).parents[1]
STORED = ROOT / "benchmarks" / "results"
HEADERS = (
    "problem: metric, lower is better",
    "doing nothing",
    "best rule",
    "search or bound",
    "best learned",
    "learned by",
)
LINEAR_RULES = ("linear_cma",)  # solvers with the weights of an `evolution` run


class Headline(NamedTuple):
    """A row of the table."""

    title: str
    table_name: str  # a folder in benchmarks/results
    digits: int
    noop_method: str | None = None  # the method that does nothing; without one, the objective before any action
    best_of_many: tuple[str, ...] = ()  # methods that choose among many tries, so they count as neither rule nor agent


HEADLINES = (
    Headline(
        "VM rescheduling",
        "vm-instances",
        4,
        best_of_many=("pop", "two_stage_sampled", "two_stage_guided", "two_stage_pruned"),
    ),
    Headline("Hybrid storage", "storage-instances", 3, noop_method="slow_only"),
    Headline("Task allocation", "task-instances-teams", 2),
    Headline("Reasoning budget", "budget", 2, noop_method="equal_8"),
)


def headline() -> str:
    """Return the table as Markdown."""
    rows = [HEADERS, ["---"] * len(HEADERS), *map(_cells, HEADLINES)]
    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    return (
        f"{table}\nMeans and times per held-out instance, written by `make readme`. A learned policy plays one "
        "episode; an `oracle_` knows the future.\n"
    )


def _cells(row: Headline) -> list[str]:
    results = read_results(STORED / row.table_name).final()
    rule = _best(summarize(results), ["rule"], excluded=row.best_of_many)

    summaries = summarize(results, reference=rule.method)
    agent = _best(summaries, ["pretrained"], excluded=row.best_of_many)

    agent_cell = _method_cell(agent, row.digits)
    if agent.difference.low <= 0 <= agent.difference.high:
        agent_cell += "<br>ties with the rule"

    metric = results.objective.removesuffix(", lower is better")
    return [
        f"[{row.title}](allocenv/problems/{results.problem}/README.md): {metric}",
        _noop_cell(results, row, rule.method),
        _method_cell(rule, row.digits),
        _search_cell(results, summaries, row.digits),
        agent_cell,
        _training_method(results.problem, agent.method),
    ]


def _best(summaries: Sequence[MethodSummary], kinds: Sequence[str], excluded: Sequence[str] = ()) -> MethodSummary:
    """Return the best valid method of these kinds. The summaries are sorted best first."""
    candidates = [summary for summary in summaries if summary.valid and summary.method not in excluded]
    return next(summary for summary in candidates if summary.kind in kinds)


def _method_cell(summary: MethodSummary, digits: int) -> str:
    return f"{summary.objective.mean:.{digits}f}<br>`{summary.method}`, {1000 * summary.wall:,.0f}&nbsp;ms"


def _search_cell(results: Results, summaries: Sequence[MethodSummary], digits: int) -> str:
    """Return the best search or oracle or, if the problem has neither, its bound."""
    search_kinds = ["search", "exact", "oracle"]
    if any(summary.kind in search_kinds for summary in summaries):
        return _method_cell(_best(summaries, search_kinds), digits)
    return f"{mean(results.bounds.values()):.{digits}f}<br>a bound"


def _noop_cell(results: Results, row: Headline, any_method: str) -> str:
    if row.noop_method is None:
        objective = values_by_instance(results, any_method, "start").mean()
        label = ""
    else:
        objective = values_by_instance(results, row.noop_method).mean()
        label = f"<br>`{row.noop_method}`"
    return f"{objective + 0.0:.{row.digits}f}{label}"  # adding zero turns -0.0 into 0.0


def _training_method(problem_name: str, agent_name: str) -> str:
    """Return how a pretrained agent learned, according to its model card."""
    if agent_name in LINEAR_RULES:
        return "evolution"
    if agent_name == "generalist":
        return "imitation, then PPO"

    card = model_cards()[f"{problem_name}_{agent_name}"]
    return "imitation, then PPO" if card["config"]["agent_params"].get("imitation_rounds") else "PPO"
