"""Advice on a verdict that is `undecided` because the training seeds vary too much.

We never suggest more test instances. Adding them until a difference becomes significant would produce false wins.
"""

from collections.abc import Mapping, Sequence

from allocenv.core.reporting.score import verdict
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import (
    MethodSummary,
    choose_reference,
    featured_methods,
    margin_over_trainings,
    summarize,
)


def advice_on_undecided(results: ResultData, reference: str | None = None) -> list[str]:
    """Return a sentence that names the methods with too few training seeds for a verdict, if there are any."""
    results = results.final()
    reference = choose_reference(results, reference)
    return _advice_on_seeds(_seeds_needed(results, reference, _undecided(summarize(results, reference))))


def advice_on_undecided_agents(evaluations: Sequence[tuple[str, ResultData]], reference: str | None) -> list[str]:
    """Return the same advice once for the `featured_methods` of several evaluations, each of which has a label."""
    seeds_by_problem = {}
    for label, results in evaluations:
        results = results.final()
        own_reference = choose_reference(results, reference if reference in results.methods else None)

        featured = featured_methods(results, own_reference)
        undecided = _undecided([summary for summary in featured if summary.kind == featured[0].kind])
        if seeds_by_method := _seeds_needed(results, own_reference, undecided):
            seeds_by_problem[label] = max(seeds_by_method.values())

    return _advice_on_seeds(seeds_by_problem)


def _undecided(summaries: Sequence[MethodSummary]) -> list[MethodSummary]:
    return [summary for summary in summaries if summary.is_compared and verdict(summary.difference) == "undecided"]


def _seeds_needed(results: ResultData, reference: str, undecided: Sequence[MethodSummary]) -> dict[str, int]:
    """Return a larger number of training seeds for each method whose seeds vary more than the difference."""
    names = [
        summary.method
        for summary in undecided
        if margin_over_trainings(results, summary.method, reference) > abs(summary.difference.mean)
    ]
    if not names:
        return {}
    return {name: 2 * results.n_runs(name) for name in (*names, reference) if results.n_runs(name) > 1}


def _advice_on_seeds(seeds_by_name: Mapping[str, int]) -> list[str]:
    if not seeds_by_name:
        return []

    n_seeds = max(seeds_by_name.values())
    return [f"For {', '.join(seeds_by_name)}, the training seeds vary too much: train with --seeds {n_seeds}."]
