"""The verdicts of `train` in words: sentences for a single run, and a table for several."""

import math
from collections.abc import Iterator, Sequence

from rich.console import Console
from rich.table import Table

from allocenv.agents.config.commands import train_command
from allocenv.agents.config.resolving import DEFAULT_AGENT
from allocenv.agents.config.several import SECOND_LEARNER
from allocenv.agents.files.runs import without_seed
from allocenv.agents.verdict.assessment import Assessment, best_of
from allocenv.core.reporting.decimals import decimals_beside, format_number
from allocenv.core.reporting.differences import format_margin, format_objective, format_percent, in_percent
from allocenv.core.reporting.overview import MethodResult, OverviewRow, print_overview, shortest_names
from allocenv.core.reporting.score import score_decimals
from allocenv.problems.registry import PROBLEMS, built_in
from allocenv.utils.console import print_lines, summary_table
from allocenv.utils.shell import command_line

VERDICT_PHRASES = {"better": "better than", "worse": "worse than", "undecided": "not clearly different from"}
ABOUT_MARGINS = "± is half the 95 % interval."
ABOUT_TABLES = f"Fresh instances had no part in training or choosing an agent. {ABOUT_MARGINS}"
SAME_SOURCE = "The agent was trained on the same source, so test it on other data."


def print_verdicts(console: Console, runs_by_problem: Sequence[Sequence[Assessment]]) -> None:
    """Print how each problem's runs compare with its best rule, and what to use."""
    if len(runs_by_problem) > 1:
        _print_several_problems(console, runs_by_problem)
        return

    (rivals,) = runs_by_problem
    best = best_of(rivals)
    print_lines(console, best.summary.splitlines())

    if best.n_fresh and len(rivals) > 1:
        console.print(_table_of_rivals(rivals))
    elif best.n_fresh:
        print_lines(console, verdict_sentences(best))
    print_lines(console, _advice(rivals))


def verdict_sentences(run: Assessment) -> list[str]:
    """Return how a run that has fresh instances compares with the best rule."""
    opening = f"{_heading(run)}, which validation did not use, the agent"
    if run.n_invalid:
        return [f"{opening} gets no verdict:", f"{run.n_invalid} of its episodes are unfinished or illegal."]

    objective = f"Its objective there is {format_objective(run.cost, run.objective)}"
    comparison = run.comparison
    if comparison is None:
        return [f"{opening} gets no verdict.", f"{objective}, but no rule has a valid plan for each instance."]

    objective += f", against {format_objective(comparison.opponent_cost, run.objective)}"
    if difference := _difference(run):
        objective += f": a difference of {difference}"

    score = f"The agent has no score, since {comparison.why_no_score}."
    if comparison.score is not None:
        score = f"Its score is {_score(run)}{format_margin(comparison.score, score_decimals(comparison.score))}."
    if "±" in objective + score:
        score += f" {ABOUT_MARGINS}"
    return [f"{opening} is {VERDICT_PHRASES[comparison.verdict]} {comparison.opponent}.", f"{objective}.", score]


def _table_of_rivals(rivals: Sequence[Assessment]) -> Table:
    """Return a row for each run of one problem, and one for the baseline that they are compared with."""
    first = rivals[0]
    title = f"{_heading(first)}: {first.objective}"
    rows = [
        [_name(run, rivals), _objective(run, rivals), _score(run), _difference(run), run.verdict or ""]
        for run in rivals
    ]

    comparison = next((run.comparison for run in rivals if run.comparison), None)
    if comparison is None:
        return summary_table(title, ["method", "objective"], [row[:2] for row in rows])

    kind = "best rule" if comparison.opponent == first.baselines.rule else "naive"
    rows.append([f"{comparison.opponent} ({kind})", _format_cost(comparison.opponent_cost, rivals), "", "", ""])
    headers = ["method", "objective", "score", f"difference to {comparison.opponent}", "verdict"]
    return summary_table(title, headers, rows, ABOUT_TABLES)


def _print_several_problems(console: Console, runs_by_problem: Sequence[Sequence[Assessment]]) -> None:
    """Print one table with a row for each run, and then the advice for each problem."""
    labels = shortest_names([(first.config.problem_name, first.problem) for first, *_ in runs_by_problem])
    labelled = list(zip(labels, runs_by_problem, strict=True))

    print_lines(console, ["On fresh instances, which had no part in training or choosing an agent:"])
    print_overview(console, [_overview_row(label, run, rivals) for label, rivals in labelled for run in rivals])
    for label, rivals in labelled:
        print_lines(console, (f"{label}: {line}" for line in _advice(rivals)))


def _overview_row(label: str, run: Assessment, rivals: Sequence[Assessment]) -> OverviewRow:
    agent = MethodResult(_name(run, rivals), run.cost if run.n_fresh else math.nan)
    row = OverviewRow(label, run.objective, run.n_fresh, agent)

    comparison = run.comparison
    if comparison is None:
        return row
    return row._replace(
        naive=MethodResult(run.baselines.naive, comparison.naive_cost) if run.baselines.naive else None,
        reference=MethodResult(comparison.opponent, comparison.opponent_cost),
        is_best_rule=comparison.opponent == run.baselines.rule,
        difference=comparison.difference,
    )


def _advice(rivals: Sequence[Assessment]) -> Iterator[str]:
    """Yield what the figures of one problem's runs do not show, and what to use."""
    best = best_of(rivals)
    if not best.baselines.metrics:
        yield "No verdict: the baselines have no results."
    elif not best.n_fresh:
        yield "No verdict: the problem has no validation instances besides those of the curve."

    for run in rivals:
        if run.comparison and run.comparison.worst:
            yield run.comparison.worst.describe(_name(run, rivals), run.comparison.opponent, run.objective)

    if objection := _objection(best):
        yield objection
    if len(rivals) > 1:
        opening = "The best agent is" if objection else "Use"
        yield f"{opening} {command_line(best.folder)}. It did best on {best.n_validation:,} validation instances."
    if best.has_seen_source:
        yield SAME_SOURCE

    is_only_learner = all(run.config.base_agent == DEFAULT_AGENT for run in rivals)
    may_gain = best.n_fresh and best.verdict != "better" and not best.baselines.is_rule_nearly_optimal
    if is_only_learner and may_gain and not built_in(PROBLEMS[best.config.problem]):
        command = train_command(best.config, best.folder, agent=SECOND_LEARNER)
        yield f"The agent has not clearly beaten the baselines. The other learner may do so: {command}"


def _objection(best: Assessment) -> str:
    """Return why even the best run should not be used; nothing if it may be."""
    if best.n_invalid:
        return "Do not use the agent yet, since it has invalid plans. More --steps may help."
    if best.comparison is None or best.comparison.difference.mean <= 0:
        return ""
    if best.baselines.is_rule_nearly_optimal:
        return f"Use {best.comparison.opponent}, since it is ahead, and within 1 % of the proven optimum."

    lead = "beats the agent" if best.verdict == "worse" else "is ahead on average"
    return f"Use {best.comparison.opponent} for now, since it {lead}. More --steps may change that."


def _name(run: Assessment, rivals: Sequence[Assessment]) -> str:
    """Return the shortest name that tells a run from its rivals."""
    name = run.config.name
    if any(other.config.name == name for other in rivals if other is not run):
        name = f"{run.config.agent_name}/{name}"
    return name if any(other.config.seed != run.config.seed for other in rivals) else without_seed(name)


def _heading(run: Assessment) -> str:
    return f"On {run.n_fresh:,} fresh {'instance' if run.n_fresh == 1 else 'instances'}"


def _objective(run: Assessment, rivals: Sequence[Assessment]) -> str:
    if run.n_invalid:
        return "invalid plans"
    return _format_cost(run.cost, rivals) if run.n_fresh else ""


def _format_cost(cost: float, rivals: Sequence[Assessment]) -> str:
    rule_cost = next((run.comparison.opponent_cost for run in rivals if run.comparison), 0.0)
    return format_number(rivals[0].objective.natural(cost), decimals_beside((run.cost for run in rivals), rule_cost))


def _score(run: Assessment) -> str:
    score = run.comparison and run.comparison.score
    return format_number(score.mean, score_decimals(score)) if score else ""


def _difference(run: Assessment) -> str:
    percent = run.comparison and in_percent(run.comparison.difference, run.comparison.opponent_cost, run.objective)
    return format_percent(percent) if percent else ""
