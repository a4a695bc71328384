"""The sentences around a table of results: its title, legend, notes, cautions and warnings."""

import math
from collections.abc import Collection, Sequence

import numpy as np

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.checker.leakage import NOT_REPRODUCIBLE, describe_warning
from allocenv.core.problem.episode import AT_A_HORIZON, DEAD_END
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.differences import NOT_SIGNIFICANT, WorstInstance
from allocenv.core.solving.replay import NO_PLAN
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import describe_recommendation
from allocenv.evaluation.analysis.recommendation import AGENTS
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import (
    ABSOLUTE,
    best_rule,
    choose_reference,
    count_zero_best,
    featured_methods,
    gap_unit,
    has_scale_methods,
    is_valid,
    metric_by_run,
    row_gaps,
    scale_of,
    summarize,
    values_by_instance,
    values_by_run,
)
from allocenv.evaluation.tables.columns import (
    objective_decimals,
)
from allocenv.evaluation.tables.trainings import describe_differences
from allocenv.utils.notes import Note, Weight, with_weight

NOT_SIGNIFICANT_SENTENCE = f"{NOT_SIGNIFICANT} Not significant."
PARTIAL_GAP = "A gap with (k/n) covers only the k valid plans of n."
BEST_KNOWN_ROUNDING = 1e-4  # of published values, as a gap


def table_title(results: ResultData, subject: str = "", with_objective: bool = True) -> str:
    """Return the problem, the objective and the instances in one line. A `subject` takes the place of their set."""
    label = results.objective_label
    sample = subject or f"{count_instances(results)} of {results.subject}"
    origin = f" ({results.origin})" if results.origin and not subject else ""
    objective = f": {label.name} {label.arrow}," if with_objective else ""
    return f"{results.problem}{objective} on {sample}{origin}"


def origin_ending(results: ResultData) -> str:
    """Return the end of a title that says where the data comes from, such as `; synthetic data`."""
    return f"; {results.origin}" if results.origin else ""


def count_instances(results: ResultData) -> str:
    """Return the size of the sample, such as `20 instances, 3 seeds`."""
    n_instances = len(results.labels)
    size = "1 instance" if n_instances == 1 else f"{n_instances} instances"
    return f"{size}, {len(results.seeds)} seeds" if len(results.seeds) > 1 else size


def short_notes(results: ResultData, reference: str | None = None) -> list[str]:
    """Return the sentences that the short table needs: what its marks mean, and the setting."""
    verdicts = {summary.verdict for summary in summarize(results, reference)}

    sentences = []
    if results.n_independent > 1 and verdicts != {None}:
        sentences.append(describe_coverage([results]))
    elif results.n_independent == 1 and not describe_recommendation(results):  # which would say the same
        sentences.append(_describe_intervals(results))
    if "undecided" in verdicts:
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    if results.shows_excess:
        sentences += map(str, _bound_notes(results))
    if any(column.is_main for column in results.columns):
        sentences.append(results.caption)
    sentences += describe_missing_values(results, [column.metric for column in results.columns if column.is_main])
    return [*sentences, *setting_sentences(results)]


def describe_missing_values(results: ResultData, metrics: Sequence[str]) -> list[str]:
    """Return a sentence for each of these metrics whose mean, for some method, leaves out episodes that lack it."""
    results = results.final()

    sentences = []
    for metric in dict.fromkeys(metrics):
        is_known = {method: ~np.isnan(metric_by_run(results, method, metric)) for method in results.methods}
        counts = [
            f"{known.sum()} of {known.size} for {method}"
            for method, known in is_known.items()
            if known.any() and not known.all()
        ]
        if counts:
            sentences.append(f"The mean of {metric} covers only the episodes that have it: {enumeration(counts)}.")
    return sentences


def setting_sentences(results: ResultData) -> list[str]:
    """Return the sentences on the problem's parameters, and on how the trainings of the agents differ."""
    return [*map(str, with_weight(results.notes, Weight.SETTING)), *describe_differences(results)]


def all_notes(results: ResultData, reference: str | None) -> list[str]:
    """Return all sentences that belong under the detailed table, apart from the cautions."""
    notes = with_weight(footnotes(results), Weight.DETAIL, Weight.SETTING)
    return list(filter(None, [*legend(results, reference), results.caption, *map(str, notes)]))


def legend(results: ResultData, reference: str | None = None) -> list[str]:
    """Return the sentences that explain the score, the intervals and the verdicts."""
    results = results.final()
    if len(results.methods) == 1:
        return [_describe_intervals(results)]

    sentences = [_describe_scale(results), _describe_intervals(results)]
    if any(summary.verdict == "undecided" for summary in summarize(results, reference)):
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    return sentences


def describe_coverage(evaluations: Sequence[ResultData]) -> str:
    """Return a sentence on what the intervals of these evaluations cover. One training run shows no luck of seeds."""
    n_runs = {each.n_runs(method) for each in evaluations for method, kind in each.kinds.items() if kind == kinds.YOURS}
    has_sources = any(each.n_independent < len(each.labels) for each in evaluations)
    units = dict.fromkeys(
        f"{'independent ' if has_sources else ''}instances" if len(each.labels) > 1 else "seeds of a single instance"
        for each in evaluations
    )

    sentence = f"± is the 95% confidence interval over the {' or the '.join(units)}"
    if max(n_runs, default=0) > 1:
        return f"{sentence} and the training seeds{', where an agent has several' if 1 in n_runs else ''}."
    return f"{sentence}, for one training seed." if any(each.checkpoints for each in evaluations) else f"{sentence}."


def enumeration(names: Sequence[str]) -> str:
    """Return names as in `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def interval_units(results: ResultData) -> list[str]:
    """Return the names of the samples that the interval of a difference covers."""
    if results.n_independent == 1 < len(results.labels):
        return []

    units = []
    if len(results.labels) > 1 and results.sources:
        units.append(f"the {results.n_independent} recordings from which the instances were cut")
    elif len(results.labels) > 1:
        units.append("instances")
    elif len(results.seeds) > 1:
        units.append("seeds")
    if any(row.run > 0 for row in results.rows):
        units.append("training seeds")
    return units


def footnotes(results: ResultData) -> list[Note]:
    """Return all notes that belong under a table in a file, besides its `legend`."""
    gap = Note("Gap: the mean of the instances' gaps to their best known values.", Weight.DETAIL)
    measurement = [Note(sentence, Weight.DETAIL) for sentence in _describe_measurement(results)]
    missing_values = describe_missing_values(results, [column.metric for column in results.columns])
    setting = [Note(sentence, Weight.SETTING) for sentence in (*missing_values, *describe_differences(results))]
    return [*([gap] if results.best_known else []), *_result_notes(results), *setting, *measurement]


def _describe_measurement(results: ResultData) -> list[str]:
    """Return the sentences on the searches' limits, the agents' checkpoints and the times."""
    sentences = []
    searches = list(filter(results.is_search, results.methods))
    limits = {row.limit for row in results.final().rows if row.method in searches and math.isfinite(row.limit)}
    if limits:
        seconds = " or ".join(f"{limit:g}" for limit in sorted(limits))
        work = f"Each search gets a fixed amount of work, which takes {seconds} s on our reference machine."
        sentences.append(f"Times are per instance. {work}")

    if results.checkpoints:
        checkpoints = [_describe_checkpoints(method, infos) for method, infos in results.checkpoints.items()]
        sentences.append(f"The table shows {' and '.join(checkpoints)}.")
    if reused := results.details.get("reused"):
        sentences.append(f"The times of {', '.join(reused)} are reused from an earlier run.")
    return sentences


def cautions(results: ResultData, details: bool = False) -> list[Note]:
    """Return the notes that put a result in doubt, the objections last.

    On our own test sets, a baseline's worst instance is left to the details.
    """
    agents = [summary.method for summary in featured_methods(results) if summary.kind in AGENTS]
    notes = _result_notes(results, methods=None if details or results.is_own_data else agents)
    return [*with_weight(notes, Weight.CAUTION), *with_weight(notes, Weight.OBJECTION)]


def doubts(results: ResultData, details: bool = False) -> list[str]:
    """Return the lines that follow every table: the cautions, and then the warnings."""
    return [*map(str, cautions(results, details)), *(f"Warning: {warning}" for warning in describe_warnings(results))]


def _result_notes(results: ResultData, methods: Collection[str] | None = None) -> list[Note]:
    """Return the stored notes, and those that follow from the rows."""
    notes = [Note(text, Weight.CAUTION) for text in _gap_cautions(results)] if results.best_known else []
    notes += _bound_notes(results)
    notes += [note for note in results.notes if note.weight > Weight.DETAIL]
    notes += worst_instance_notes(results, methods)

    for summary in summarize(results):
        if summary.n_out_of_time:
            finding = f"{summary.method} ran out of time in {summary.n_out_of_time} of {summary.n_plans} runs"
            notes.append(Note(f"{finding}, where its best plan so far was used.", Weight.DETAIL))
    return notes + with_weight(results.notes, Weight.DETAIL)


def worst_instance_notes(results: ResultData, methods: Collection[str] | None = None) -> list[Note]:
    """Return a caution for each method that is far behind on an instance, apart from baselines that lose anyway."""
    results = results.final()
    reference = choose_reference(results)
    reference_costs = values_by_instance(results, reference).mean(axis=1)

    notes = []
    for summary in summarize(results):
        is_dismissed = summary.kind == kinds.NAIVE or (summary.verdict == "worse" and summary.kind != kinds.YOURS)
        if summary.verdict is None or is_dismissed or (methods is not None and summary.method not in methods):
            continue

        costs = values_by_run(results, summary.method).mean(axis=2).max(axis=0)  # of the worst training run
        if worst := WorstInstance.among(results.labels, costs, reference_costs):
            notes.append(worst.describe(summary.method, reference, results.objective_label))
    return notes


def _bound_notes(results: ResultData) -> list[Note]:
    if results.mean_bound is None:
        return []

    bound = format_number(results.objective_label.natural(results.mean_bound), objective_decimals(results))
    side = "above" if results.higher_is_better else "below"
    sentence = f"Bound: no method can have a mean objective {side} {bound}."
    if results.shows_excess:
        return [Note(f"{sentence} Excess is the distance to that bound.", Weight.SETTING)]
    return [Note(sentence, Weight.DETAIL)]


def _gap_cautions(results: ResultData) -> list[str]:
    sentences = []
    if not all(row.legal for row in results.rows):
        sentences.append(PARTIAL_GAP)

    for row, gap in zip(results.rows, row_gaps(results, results.rows), strict=True):
        has_other_sign = row.objective * results.best_known.get(row.instance, 0.0) < 0
        if row.legal and (gap < -BEST_KNOWN_ROUNDING or has_other_sign):
            verb = "has another sign than" if has_other_sign else "beats"
            advice = "Check that value, and the problem's `cost`, `legal` and `missing`"
            sentences.append(f"{row.method} {verb} the best known value of {row.instance}. {advice}.")
            break

    if gap_unit(results) == ABSOLUTE:
        sentences.append("all best known values are zero, so the gaps are differences, and not percentages.")
    elif n_zero := count_zero_best(results):
        subject = f"{n_zero} of the {len(results.labels)} instances"
        sentences.append(f"the gaps leave out {subject}, whose best known value is zero.")
    if unknown := [label for label in results.labels if label not in results.best_known]:
        subject = f"{len(unknown)} of the instances, such as {unknown[0]}"
        sentences.append(f"no best value is given for {subject}. The best of this table stands in.")
    return sentences


def describe_warnings(results: ResultData) -> list[str]:
    """Return a sentence for each invalid method, and for each agent that is untrained, unfinished or outdated."""
    sentences = []
    for method, warning in results.warnings.items():
        remedy = f" {describe_warning(method, warning)}" if warning == NOT_REPRODUCIBLE else ""
        sentences.append(f"{method}: {warning.lower()}; it is not ranked.{remedy}")

    for method in results.methods:
        illegal_rows = [row for row in results.rows_of(method) if not row.legal]
        if not illegal_rows:
            continue

        n_instances = len({row.instance for row in illegal_rows})
        first = illegal_rows[0]
        example = f", such as {first.instance}, {first.refused}" if first.refused else ""
        sentences.append(f"{method}: ILLEGAL on {n_instances} of {len(results.labels)} instances{example}.")
        if results.kinds.get(method) == kinds.YOURS and (DEAD_END in first.refused or first.refused == NO_PLAN):
            sentences[-1] += " Try a larger --beam-width, or train on instances that are as tight as these."

    if {row.method for row in results.rows if DEAD_END in row.refused} == set(results.methods):
        sentences.append(f"Every method has met a dead end. {AT_A_HORIZON}.")
    return sentences + checkpoint_warnings(results)


def checkpoint_warnings(results: ResultData) -> list[str]:
    sentences = []
    for method, checkpoints in results.checkpoints.items():
        if method in results.searches:  # its agent has the same
            continue

        run = "its run" if len(checkpoints) == 1 else "one of its runs"
        shortest = min(checkpoints, key=lambda checkpoint: checkpoint.last_step - checkpoint.total_steps)
        if shortest.last_step < shortest.total_steps:
            progress = shortest.unit.share_text(shortest.last_step, shortest.total_steps)
            sentences.append(f"{method}: {run} is unfinished, at {progress}. The same `train` command resumes it.")

        edited_parts = sorted({part for checkpoint in checkpoints for part in checkpoint.edited_code})
        if edited_parts:
            sentences.append(
                f"{method}: a file behind {', '.join(edited_parts)} has changed since {run} began. "
                "That matters only if the change concerns the problem or the agent."
            )

        earliest = min(checkpoints, key=lambda checkpoint: checkpoint.step)
        if earliest.step == 0 and not earliest.has_init:  # the recommendation speaks of fine-tuning that did not help
            advice = (
                " For the latest weights, evaluate RUN/checkpoints/last, with --agent for each further run."
                if earliest.last_step > 0
                else ""
            )
            n_untrained = sum(checkpoint.step == 0 for checkpoint in checkpoints)
            seeds = f" in {n_untrained} of its {len(checkpoints)} seeds" if len(checkpoints) > 1 else ""
            sentences.append(f"{method} plays with its initial weights{seeds}.{advice}")
    return sentences


def _describe_scale(results: ResultData) -> str:
    rule = best_rule(results)
    if scale_of(results) is not None:
        return f"Score: 0 is {results.naive}, and 1 is the best heuristic, {rule}."
    if has_scale_methods(results) and rule == results.naive:
        return f"No score: on these instances, no heuristic beats the naive baseline, {rule}."
    if has_scale_methods(results) and len(results.labels) == 1:
        return "No score: it needs several instances."
    if has_scale_methods(results):
        return f"No score: on these instances, the lead of {rule} over {results.naive} is not significant."
    if any(row.method == results.naive and not row.legal for row in results.rows):
        return f"No score: {results.naive}, which would score 0, has invalid plans."
    if results.rules:
        lacking = [
            name for name in dict.fromkeys([*results.rules, results.naive]) if name and not is_valid(results, name)
        ]
        if set(lacking).isdisjoint(results.methods):
            return "To get a score, add naive,heuristic to --against."
        return f"No score: it needs valid results of {', '.join(lacking)}."
    return "No score: the problem has no best heuristic."


def _describe_intervals(results: ResultData) -> str:
    units = interval_units(results)
    if not units and len(results.labels) > 1:
        return "These instances count as one, which gives no confidence interval."
    if not units:
        return "A single instance gives no confidence interval."

    scope = "" if len(results.labels) > 1 else ", which holds only for this instance"
    sentence = f"± is the 95% confidence interval (Student's t) over {' and '.join(units)}{scope}."
    if len(units) > 1:
        sentence += " Beside an objective, it is over the training seeds only."
    return sentence


def _describe_checkpoints(method: str, checkpoints: Sequence[CheckpointInfo]) -> str:
    counts = [checkpoint.unit.count(checkpoint.step) for checkpoint in checkpoints]
    span = f"{min(counts):,}" if min(counts) == max(counts) else f"{min(counts):,} to {max(counts):,}"
    steps = f"after {span} {checkpoints[0].unit.name}"

    if all(checkpoint.is_best for checkpoint in checkpoints):
        return f"the best checkpoint of {method} ({steps})"
    if all(checkpoint.step == checkpoint.last_step for checkpoint in checkpoints):
        return f"the last checkpoint of {method} ({steps})"
    return f"a checkpoint of {method} ({steps})"
