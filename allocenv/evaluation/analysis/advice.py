"""What may settle a verdict that is `undecided`."""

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
from allocenv.utils.display.shell import command_line

INSTANCES_FACTOR = 5  # which more than halves an interval over instances


def advice_on_undecided(results: ResultData, reference: str | None = None, command: Sequence[str] = ()) -> list[str]:
    """Return the sentences that say what may settle the undecided verdicts; none if there are no such verdicts.

    Args:
        results: the results of all methods.
        reference: the baseline of the verdicts.
        command: the words of the command that is running the evaluation. The recorded one may lack parts of paths.
    """
    results = results.final()
    reference = choose_reference(results, reference)
    undecided = _undecided(summarize(results, reference))
    seeds_by_method = _seeds_needed(results, reference, undecided)

    sentences = _advice_on_instances([results] if undecided else [], command)
    return sentences + _advice_on_seeds(seeds_by_method)


def advice_on_undecided_agents(
    evaluations: Sequence[tuple[str, ResultData]], reference: str | None, command: Sequence[str]
) -> list[str]:
    """Return the same advice once for the `featured_methods` of several evaluations, each of which has a label."""
    undecided_evaluations = []
    seeds_by_problem = {}
    for label, results in evaluations:
        results = results.final()
        own_reference = choose_reference(results, reference if reference in results.methods else None)

        featured = featured_methods(results, own_reference)
        if undecided := _undecided([summary for summary in featured if summary.kind == featured[0].kind]):
            undecided_evaluations.append(results)
        if seeds_by_method := _seeds_needed(results, own_reference, undecided):
            seeds_by_problem[label] = max(seeds_by_method.values())

    return _advice_on_instances(undecided_evaluations, command) + _advice_on_seeds(seeds_by_problem)


def _undecided(summaries: Sequence[MethodSummary]) -> list[MethodSummary]:
    return [summary for summary in summaries if summary.is_compared and verdict(summary.difference) == "undecided"]


def _advice_on_instances(evaluations: Sequence[ResultData], command: Sequence[str]) -> list[str]:
    sizes = [len(results.labels) for results in evaluations if results.details.get("has_more_instances")]
    if not sizes:
        return []

    limit = INSTANCES_FACTOR * max(sizes)
    how = _with_limit(command, limit) if command else f"evaluate with --limit {limit}, or limit={limit} in Python."
    return [f"More instances may show a difference: {how}"]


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


def _with_limit(command: Sequence[str], limit: int) -> str:
    """Return the command with this limit in place of its own."""
    other_words = [
        word
        for previous, word in zip(["", *command], command, strict=False)
        if "--limit" not in (previous, word.partition("=")[0])
    ]
    return command_line(*other_words, "--limit", str(limit))
