"""Which method of an evaluation to use: an agent, a simpler method, or neither, since there is too little data.

A difference that is not significant never counts against an agent. Only an interval that rules out a gain does.
The best of several agents was also lucky, so its lead has to be significant with Bonferroni's correction.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from allocenv.core.reporting.statistics import MIN_EQUAL_DIFFERENCES, TAIL, TIE_TOLERANCE, difference_interval
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, difference_between, independent_differences, summarize
from allocenv.problems.objectives import is_proxy
from allocenv.utils.notes import Weight, with_weight

MIN_GAIN = 0.01  # a smaller relative gain is not worth a more laborious method

BASELINES = (kinds.NAIVE, kinds.HEURISTIC)
AGENTS = (kinds.PRETRAINED, kinds.INITIAL, kinds.YOURS)  # from the simplest choice to the most laborious


@dataclass(frozen=True)
class Recommendation:
    """The method to use, if one can be named.

    Attributes:
        method: its summary; None if the test is unfair, the table lacks the heuristic, or there is too little data.
        reason: why the test is unfair or says too little; otherwise empty.
        baseline: the best of the naive baseline and the heuristics; None if nothing was compared.
        contender: the agent that stands against that baseline; None if there is no valid one.
    """

    method: MethodSummary | None
    reason: str = ""
    baseline: MethodSummary | None = None
    contender: MethodSummary | None = None


def recommend(results: ResultData) -> Recommendation:
    """Return an agent whose lead over the best baseline is significant, or that baseline if no agent can gain 1%.

    Of several such agents, the simplest is taken on which no other can gain 1%. Searches and oracles play under other
    terms, and are left out.
    """
    results = results.final()
    if reason := _why_unfair(results):
        return Recommendation(None, reason)

    usable = usable_methods(results)
    baseline = next((summary for summary in usable if summary.kind in BASELINES), None)
    agents = [summary for summary in usable if summary.kind in AGENTS]
    if baseline is None or not set(results.rules) <= set(results.methods):
        return Recommendation(None)

    for agent in sorted(agents, key=lambda agent: AGENTS.index(agent.kind)):
        better_agents = [other for other in agents if other.objective.mean < agent.objective.mean]
        has_lead = has_significant_lead(results, agent, baseline, tail_for_choice(results))
        if has_lead and not _open_rivals(results, better_agents, agent):
            return Recommendation(agent, baseline=baseline, contender=agent)

    if open_rivals := _open_rivals(results, agents, baseline):
        return Recommendation(None, baseline=baseline, contender=open_rivals[0])
    return Recommendation(baseline, baseline=baseline, contender=agents[0] if agents else None)


def usable_methods(results: ResultData) -> list[MethodSummary]:
    """Return the valid methods that decide in one pass without knowing the future, best first."""
    usable = [
        summary
        for summary in summarize(results)
        if summary.valid and summary.kind in BASELINES + AGENTS and not results.is_search(summary.method)
        if results.is_fair_to(summary.method)
    ]
    return sorted(usable, key=lambda summary: (summary.objective.mean, summary.kind == kinds.NAIVE))


def count_candidates(results: ResultData) -> int:
    """Return the number of agents from which the recommendation chooses."""
    return sum(summary.kind in AGENTS for summary in usable_methods(results))


def tail_for_choice(results: ResultData) -> float:
    """Return the chance of a false lead that each candidate may have, so that all together have that of one."""
    return TAIL / max(count_candidates(results), 1)


def has_significant_lead(results: ResultData, first: MethodSummary, second: MethodSummary, tail: float = TAIL) -> bool:
    """Return whether the first method is better than the second, by the confidence interval over the instances."""
    return results.n_independent > 1 and difference_between(results, first.method, second.method, tail).high < 0


def may_gain(results: ResultData, first: MethodSummary, second: MethodSummary) -> bool:
    """Return whether the first method leads significantly, or the interval leaves room for a lead of `MIN_GAIN`."""
    difference = difference_between(results, first.method, second.method)
    if results.n_independent < 2 or difference.high < 0:
        return True
    if difference.low > 0:
        return False

    largest_lead = max(-difference.low, _largest_lead_without_ties(results, first.method, second.method))
    return largest_lead > MIN_GAIN * abs(second.objective.mean)


def _largest_lead_without_ties(results: ResultData, first: str, second: str) -> float:
    """Return the lead for which a small sample leaves room if its exact ties are set aside; -inf for a larger one.

    Ties are common where the objective is a count. A few of them make an interval narrow, but say nothing about the
    instances on which the methods do differ.
    """
    differences = independent_differences(results, first, second)
    if len(differences) >= MIN_EQUAL_DIFFERENCES:
        return -math.inf

    untied = differences[abs(differences) > TIE_TOLERANCE]
    return -difference_interval(untied).low if len(untied) else math.inf


def _open_rivals(results: ResultData, rivals: Sequence[MethodSummary], method: MethodSummary) -> list[MethodSummary]:
    return [rival for rival in rivals if may_gain(results, rival, method)]


def _why_unfair(results: ResultData) -> str:
    for method in (method for method in results.methods if results.kinds.get(method) == kinds.YOURS):
        if method in results.warnings:
            return f"the test is not fair to {method} ({results.warnings[method].lower()})"
        if not results.is_fair_to(method):
            return f"the checkpoint of {method} was chosen on some of these instances"
    if with_weight(results.notes, Weight.OBJECTION):
        return "this data may mislead, as the last caution explains"
    if is_proxy(results.objective):
        return "this objective is a proxy, and gains on it have not carried over to real training"
    return ""
