"""Which method of an evaluation to use. `train`, `evaluate` and the report only put this result into words."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from allocenv.core.reporting.decimals import decimals_to_show, format_number
from allocenv.core.reporting.score import verdict
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, difference_between, has_interval, summarize

TIE_SHARE = 0.01  # without a confidence interval, a smaller relative difference is a tie

INITIAL = "initial"  # the row of the user's own agent that a run has fine-tuned

# The usable methods, from the simplest choice to the most laborious
_BASELINE, _PRETRAINED, _INITIAL, _NEW = range(4)
_EFFORT_BY_KIND = {kinds.NAIVE: _BASELINE, kinds.RULE: _BASELINE, kinds.PRETRAINED: _PRETRAINED, kinds.YOURS: _NEW}


@dataclass(frozen=True)
class Recommendation:
    """The method to use, or the reason why none can be named.

    Attributes:
        method: its summary; None if the test is unfair, or if the table has too little to compare.
        reason: why the test is unfair; otherwise empty.
    """

    method: MethodSummary | None
    reason: str = ""


def recommend(results: ResultData) -> Recommendation:
    """Return the simplest usable method that no other is clearly ahead of.

    A heuristic or the naive method is simpler than the pretrained agent, and that is simpler than the user's own.
    Searches and oracles play under other terms, and are left out.
    """
    results = results.final()
    if reason := _why_unfair(results):
        return Recommendation(None, reason)

    usable = usable_methods(results)
    best_by_effort = _best_by_effort(usable)

    # A method that takes more effort has to be ahead of all simpler ones on average.
    candidates: list[MethodSummary] = []
    for _, summary in sorted(best_by_effort.items()):
        if not candidates or summary.objective.mean < candidates[-1].objective.mean:
            candidates.append(summary)

    for candidate in candidates:
        if not any(is_clearly_ahead(results, rival, candidate) for rival in usable):
            lacks_heuristic = _BASELINE not in best_by_effort or not set(results.rules) <= set(results.methods)
            return Recommendation(None if lacks_heuristic and _effort(candidate) != _BASELINE else candidate)
    return Recommendation(None)


def usable_methods(results: ResultData) -> list[MethodSummary]:
    """Return the valid methods that decide in one pass without knowing the future, best first."""
    usable = [
        summary
        for summary in summarize(results)
        if summary.valid and summary.kind in _EFFORT_BY_KIND and not kinds.is_search(summary.method, summary.kind)
        if results.is_fair_to(summary.method)
    ]
    return sorted(usable, key=lambda summary: (summary.objective.mean, summary.kind == kinds.NAIVE))


def is_clearly_ahead(results: ResultData, first: MethodSummary, second: MethodSummary) -> bool:
    """Return whether the confidence interval shows a lead or, without an interval, whether that is at least 1%."""
    difference = difference_between(results, first.method, second.method)
    if has_interval(results, first.method, second.method):
        return verdict(difference) == "better"

    lead = -difference.mean
    return lead > 0 and lead >= TIE_SHARE * abs(second.objective.mean)


def describe_recommendation(results: ResultData, names: Mapping[str, str] | None = None) -> str:
    """Return the recommendation in words; nothing if the table has none of the user's agents.

    Args:
        results: the results of all methods.
        names: what to call some of the rows, such as a run by its folder.
    """
    if kinds.YOURS not in results.kinds.values():
        return ""

    results = results.final()
    recommendation = recommend(results)
    if recommendation.method is None:
        return f"No method can be recommended, since {recommendation.reason}." if recommendation.reason else ""
    return " ".join(_Wording(results, recommendation.method, names or {}).sentences())


def _why_unfair(results: ResultData) -> str:
    for method in (method for method in results.methods if results.kinds.get(method) == kinds.YOURS):
        if method in results.warnings:
            return f"the test is not fair to {method} ({results.warnings[method].lower()})"
        if not results.is_fair_to(method):
            return f"the checkpoint of {method} was chosen on some of these instances"
    return results.data_fault


def _effort(summary: MethodSummary) -> int:
    return _INITIAL if summary.method == INITIAL else _EFFORT_BY_KIND[summary.kind]


def _best_by_effort(usable: Sequence[MethodSummary]) -> dict[int, MethodSummary]:
    """Return the best method at each level of effort, given the methods from best to worst."""
    return {_effort(summary): summary for summary in reversed(usable)}


class _Wording:
    """The sentences that name a chosen method, and say by how much it differs from the one that matters."""

    def __init__(self, results: ResultData, chosen: MethodSummary, names: Mapping[str, str]) -> None:
        self.results = results
        self.chosen = chosen
        self.names = names
        self.best_by_effort = _best_by_effort(usable_methods(results))

    def sentences(self) -> Iterator[str]:
        chosen, agent = self.chosen, self.best_by_effort.get(_NEW)
        if remark := self._fine_tuning_remark():
            yield remark

        if _effort(chosen) != _BASELINE:
            rivals = [self.best_by_effort[_BASELINE]]
            if agent is not None and agent.method != chosen.method and not remark:
                rivals.append(agent)
            yield f"Use {self._name(chosen)}: it is {' and '.join(self._lead(chosen, rival) for rival in rivals)}."
        elif agent is None:
            yield f"Use {self._name(chosen)}, since your agent has invalid plans."
        elif agent.objective.mean == chosen.objective.mean:
            yield f"Use {self._name(chosen)}, which is simpler: your agent has the same result (0% difference)."
        elif is_clearly_ahead(self.results, chosen, agent):
            yield f"Use {self._name(chosen)}: your agent is {self._lead(agent, chosen, with_name=False)}."
        else:
            tie = "is not significant" if has_interval(self.results, agent.method, chosen.method) else "counts as a tie"
            difference = self._lead(agent, chosen, with_name=False)
            yield f"Use {self._name(chosen)}, which is simpler: your agent is {difference}, but the difference {tie}."

    def _fine_tuning_remark(self) -> str:
        """Return a sentence on whether fine-tuning has helped the user's best agent, if that is fine-tuned."""
        agent = self.best_by_effort.get(_NEW)
        checkpoints = self.results.checkpoints.get(agent.method, ()) if agent else ()
        if agent is None or not checkpoints or not checkpoints[0].has_init:
            return ""
        if all(checkpoint.step == 0 for checkpoint in checkpoints):
            return "Fine-tuning did not help."

        start = self.best_by_effort.get(_PRETRAINED if checkpoints[0].is_from_pretrained else _INITIAL)
        if start is None:
            return ""
        if is_clearly_ahead(self.results, agent, start):
            return f"Fine-tuning helped: the new agent is {self._lead(agent, start)}."

        is_ahead = agent.objective.mean < start.objective.mean
        return "Fine-tuning brought no clear gain." if is_ahead else "Fine-tuning did not help."

    def _name(self, summary: MethodSummary) -> str:
        if summary.method in self.names:
            return self.names[summary.method]
        if summary.kind == kinds.PRETRAINED:
            return "the pretrained agent" + ("" if summary.method == kinds.PRETRAINED else f" {summary.method}")
        if summary.kind == kinds.YOURS:
            return summary.method
        return f"the {'naive baseline' if summary.kind == kinds.NAIVE else 'heuristic'} {summary.method}"

    def _lead(self, summary: MethodSummary, other: MethodSummary, with_name: bool = True) -> str:
        """Return a difference such as `8.0% better than the heuristic heat`."""
        difference = summary.objective.mean - other.objective.mean
        size, unit = abs(difference), ""
        if other.objective.mean != 0:
            size, unit = 100 * size / abs(other.objective.mean), "%"

        amount = format_number(size, decimals_to_show(size, 1) if size >= 0.005 else 1) + unit
        rival = "your agent" if _effort(other) == _NEW else self._name(other)
        return f"{amount} {'better' if difference < 0 else 'worse'}" + (f" than {rival}" if with_name else "")
