"""The next step after a verdict of `undecided`: more instances, or more training seeds."""

from collections.abc import Sequence

from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import choose_reference, margin_over_trainings, summarize
from allocenv.utils.shell import command_line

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
    undecided = [summary for summary in summarize(results, reference) if summary.verdict == "undecided"]
    if not undecided or "has_more_instances" not in results.details:  # a problem's own comparison has no instance set
        return []

    if results.details["has_more_instances"]:
        limit = INSTANCES_FACTOR * len(results.labels)
        how = _with_limit(command, limit) if command else f"evaluate with --limit {limit}, or limit={limit} in Python."
        sentences = [f"More instances may settle `undecided`: {how}"]
    else:
        sentences = ["This set has no more instances that could settle `undecided`."]

    names = [
        summary.method
        for summary in undecided
        if margin_over_trainings(results, summary.method, reference) > abs(summary.difference.mean)
    ]
    if names:
        names = [name for name in (*names, reference) if results.n_runs(name) > 1]  # a rule has no training seeds
        n_seeds = 2 * max(map(results.n_runs, names))
        sentences.append(f"For {', '.join(names)}, the training seeds vary too much: train with --seeds {n_seeds}.")
    return sentences


def _with_limit(command: Sequence[str], limit: int) -> str:
    """Return the command with this limit in place of its own."""
    other_words = [
        word
        for previous, word in zip(["", *command], command, strict=False)
        if "--limit" not in (previous, word.partition("=")[0])
    ]
    return command_line(*other_words, "--limit", str(limit))
