"""Results as a table with one row per method: for the terminal, and as Markdown.

A problem's own `columns` follow the general ones. In a terminal, they are a second table.
"""

import itertools
import math
import textwrap
from collections.abc import Collection, Mapping, Sequence

from rich.console import Console
from rich.table import Table

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.core.problem.episode import DEAD_END
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.differences import WorstInstance
from allocenv.core.solving.replay import NO_PLAN
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import advice_on_undecided
from allocenv.evaluation.analysis.recommendation import describe_recommendation
from allocenv.evaluation.analysis.result_data import BACKGROUND, ResultData
from allocenv.evaluation.analysis.summary import (
    ABSOLUTE,
    MethodSummary,
    best_rule,
    choose_reference,
    count_zero_best,
    gap_unit,
    has_scale_methods,
    is_valid,
    row_gaps,
    scale_of,
    summarize,
    values_by_instance,
    values_by_run,
)
from allocenv.evaluation.tables.columns import (
    Cell,
    main_cells,
    metric_cells,
    name_cell,
    objective_decimals,
    proof_cell,
    without_constant_columns,
)
from allocenv.utils.code.provenance import machine
from allocenv.utils.display.console import WIDTH, print_lines, report_console, summary_table
from allocenv.utils.display.escaping import markdown_code, markdown_text

CAUTION = "Caution:"  # a note that starts with this is also shown beside the table of several problems
INTERVAL_SENTENCE = "± is the 95% confidence interval."
UNDECIDED_SENTENCE = "Undecided means that the difference is not statistically significant."
PARTIAL_GAP = "A gap with (k/n) covers only the k valid plans of n."
BEST_KNOWN_ROUNDING = 1e-4  # of published values, as a gap


def print_table(
    results: ResultData,
    reference: str | None = None,
    console: Console | None = None,
    names: Mapping[str, str] | None = None,
) -> None:
    """Print the table, its main notes, all warnings and the advice. `names` is for `describe_recommendation`."""
    console = console or report_console()
    console.print(terminal_table(results, reference, console.width))
    print_lines(console, _terminal_notes(results, reference, console.width))
    if results.columns:
        console.print(_metrics_table(results))
        console.print(results.note, highlight=False)

    for warning in describe_warnings(results):
        console.print(f"Warning: {warning}", soft_wrap=True)
    advice = [describe_recommendation(results, names), *advice_on_undecided(results, reference)]
    print_lines(console, filter(None, advice))


def _terminal_notes(results: ResultData, reference: str | None, width: int) -> list[str]:
    """Return the lines under the table: the legend, and what could be misread. Files have more notes."""
    results = results.final()
    sentences = [_describe_scale(results)] if len(results.methods) > 1 else []
    sentences.append(INTERVAL_SENTENCE if len(results.labels) > 1 else _describe_intervals(results))
    if any(summary.verdict == "undecided" for summary in summarize(results, reference)):
        sentences.append(UNDECIDED_SENTENCE)
    sentences += [note for note in _result_notes(results) if not note.startswith(CAUTION)]
    return [*wrap_sentences(sentences, width), *cautions(results)]


def wrap_sentences(sentences: Sequence[str], width: int) -> list[str]:
    """Fill lines with whole sentences. Only one that is longer than a line is broken."""
    lines: list[str] = []
    for sentence in sentences:
        if lines and len(lines[-1]) + len(sentence) < width:
            lines[-1] += f" {sentence}"
        else:
            lines += textwrap.wrap(sentence, width, break_long_words=False, break_on_hyphens=False)
    return lines


def terminal_table(results: ResultData, reference: str | None = None, width: int = WIDTH) -> Table:
    """Return a `rich` table of the general columns. The kind, and then the time, give way to names that would wrap."""
    reference = choose_reference(results.final(), reference)
    rows = [_terminal_row(summary, results, reference) for summary in summarize(results, reference)]

    wider_console = report_console(width=width + 1)
    for header in ("kind", "time (s)"):
        if wider_console.measure(_rich_table("", rows)).maximum > width:
            rows = [[cell for cell in row if cell.header != header] for row in rows]

    title = table_title(results)
    table = _rich_table(title, rows)
    table.title_justify = "left"
    table.min_width = min(len(title), width)  # rich wraps a title at the table's width
    return table


def markdown_table(results: ResultData, reference: str | None = None) -> str:
    """Return the table as Markdown, followed by the command, the method of measurement and the machine."""
    rows = _document_rows(results, reference)
    alignments = ["---" if cell.number is None else "---:" for cell in rows[0]]
    table = "\n".join(map(_markdown_row, [_headers(rows), alignments, *_texts(rows)]))

    machine_name = results.provenance.get("machine") or machine()
    sentences = [
        f"{results.instances}; {count_instances(results)}; {results.objective_label}{origin_ending(results)};",
        f"{machine_name}.",
        *legend(results, reference),
        results.note,
        *footnotes(results),
        *(f"Warning: {warning}" for warning in _checkpoint_warnings(results)),
    ]
    footer = " ".join(filter(None, sentences))
    return f"{table}\n\n{markdown_code(results.command)}; {markdown_text(footer)}\n"


def markdown_grid(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a Markdown table with names in its first column, and numbers in the others."""
    alignments = ["---", *["---:"] * (len(headers) - 1)]
    return "\n".join(map(_markdown_row, [headers, alignments, *rows]))


def table_title(results: ResultData) -> str:
    """Return the problem, the instances, the seeds and the objective in one line."""
    instances = f"{results.subject}: {count_instances(results)}"
    return f"{results.problem}, {instances}; {results.objective_label}{origin_ending(results)}"


def origin_ending(results: ResultData) -> str:
    """Return the end of a title that says where the data comes from, such as `; synthetic data`."""
    return f"; {results.origin}" if results.origin else ""


def count_instances(results: ResultData) -> str:
    """Return the size of the sample, such as `20 instances, 3 seeds`."""
    n_instances = len(results.labels)
    size = "1 instance" if n_instances == 1 else f"{n_instances} instances"
    return f"{size}, {len(results.seeds)} seeds" if len(results.seeds) > 1 else size


def legend(results: ResultData, reference: str | None = None) -> list[str]:
    """Return the sentences that explain the score, the intervals and the verdicts."""
    results = results.final()
    if len(results.methods) == 1:
        return [_describe_intervals(results)]

    sentences = [_describe_scale(results), _describe_intervals(results)]
    if any(summary.verdict == "undecided" for summary in summarize(results, reference)):
        sentences.append(UNDECIDED_SENTENCE)
    return sentences


def interval_units(results: ResultData) -> list[str]:
    """Return the names of the samples that the interval of a difference covers."""
    units = []
    if len(results.labels) > 1 and results.sources:
        n_sources = len({results.sources.get(label, label) for label in results.labels})
        units.append(f"the {n_sources} recordings from which the instances were cut")
    elif len(results.labels) > 1:
        units.append("instances")
    elif len(results.seeds) > 1:
        units.append("seeds")
    if any(row.run > 0 for row in results.rows):
        units.append("training seeds")
    return units


def footnotes(results: ResultData) -> list[str]:
    """Return all sentences that belong under a table in a file, besides its `legend`."""
    sentences = ["Gap: the mean of the instances' gaps to their best known values."] if results.best_known else []
    sentences += _result_notes(results)
    sentences += results.details.get(BACKGROUND, ())

    searches = [method for method in results.methods if kinds.is_search(method, results.kinds.get(method, kinds.RULE))]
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


def cautions(results: ResultData, methods: Collection[str] | None = None) -> list[str]:
    """Return the notes that put a result in doubt. With `methods`, leave out the worst instances of all others."""
    return [note for note in _result_notes(results, methods) if note.startswith(CAUTION)]


def _result_notes(results: ResultData, methods: Collection[str] | None = None) -> list[str]:
    """Return the notes without which the table could be misread."""
    sentences = _gap_cautions(results) if results.best_known else []
    sentences += _bound_notes(results)
    sentences += results.details.get("notes", ())
    sentences += worst_instance_notes(results, methods)

    for summary in summarize(results):
        if summary.n_out_of_time:
            sentences.append(
                f"{summary.method} ran out of time in {summary.n_out_of_time} of {summary.n_plans} runs, where its "
                "best plan so far was used."
            )
    return sentences


def worst_instance_notes(results: ResultData, methods: Collection[str] | None = None) -> list[str]:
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


def _bound_notes(results: ResultData) -> list[str]:
    if results.mean_bound is None:
        return []

    bound = format_number(results.objective_label.natural(results.mean_bound), objective_decimals(results))
    side = "above" if results.higher_is_better else "below"
    sentence = f"Bound: no method can have a mean objective {side} {bound}."
    return [f"{sentence} Excess is the distance to that bound." if results.shows_excess else sentence]


def _gap_cautions(results: ResultData) -> list[str]:
    sentences = []
    if not all(row.legal for row in results.rows):
        sentences.append(f"{CAUTION} {PARTIAL_GAP}")

    for row, gap in zip(results.rows, row_gaps(results, results.rows), strict=True):
        has_other_sign = row.objective * results.best_known.get(row.instance, 0.0) < 0
        if row.legal and (gap < -BEST_KNOWN_ROUNDING or has_other_sign):
            verb = "has another sign than" if has_other_sign else "beats"
            advice = "Check that value, and the problem's `cost`, `legal` and `missing`"
            sentences.append(f"{CAUTION} {row.method} {verb} the best known value of {row.instance}. {advice}.")
            break

    if gap_unit(results) == ABSOLUTE:
        sentences.append(f"{CAUTION} all best known values are zero, so the gaps are differences, and not percentages.")
    elif n_zero := count_zero_best(results):
        subject = f"{n_zero} of the {len(results.labels)} instances"
        sentences.append(f"{CAUTION} the gaps leave out {subject}, whose best known value is zero.")
    if unknown := [label for label in results.labels if label not in results.best_known]:
        subject = f"{len(unknown)} of the instances, such as {unknown[0]}"
        sentences.append(f"{CAUTION} no best value is given for {subject}. The best of this table stands in.")
    return sentences


def describe_warnings(results: ResultData) -> list[str]:
    """Return a sentence for each invalid method, and for each agent that is untrained, unfinished or outdated."""
    sentences = [f"{method}: {warning.lower()}; it is not ranked." for method, warning in results.warnings.items()]

    for method in results.methods:
        illegal_rows = [row for row in results.rows if row.method == method and not row.legal]
        if not illegal_rows:
            continue

        n_instances = len({row.instance for row in illegal_rows})
        first = illegal_rows[0]
        example = f", such as {first.instance}, {first.refused}" if first.refused else ""
        sentences.append(f"{method}: ILLEGAL on {n_instances} of {len(results.labels)} instances{example}.")
        if results.kinds.get(method) == kinds.YOURS and (DEAD_END in first.refused or first.refused == NO_PLAN):
            sentences[-1] += " Try a larger --beam-width, or train on instances that are as tight as these."
    return sentences + _checkpoint_warnings(results)


def _checkpoint_warnings(results: ResultData) -> list[str]:
    sentences = []
    for method, checkpoints in results.checkpoints.items():
        agent_name = kinds.agent_of(method)
        if agent_name != method and results.checkpoints.get(agent_name) == checkpoints:
            continue

        run = "its run" if len(checkpoints) == 1 else "one of its runs"
        shortest = min(checkpoints, key=lambda checkpoint: checkpoint.last_step - checkpoint.total_steps)
        if shortest.last_step < shortest.total_steps:
            progress = f"step {shortest.last_step:,} of {shortest.total_steps:,}"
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
                " For the latest ones, evaluate RUN/checkpoints/last, with --agent for each further run."
                if earliest.last_step > 0
                else ""
            )
            sentences.append(f"{method}: these are the weights of step 0, from before {run} trained them.{advice}")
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
            return "To get a score, add naive,rule to --against."
        return f"No score: it needs valid results of {', '.join(lacking)}."
    return "No score: the problem has no best heuristic."


def _describe_intervals(results: ResultData) -> str:
    units = interval_units(results)
    if not units:
        return "A single instance gives no confidence interval, so these results may not hold on other instances."

    scope = "" if len(results.labels) > 1 else ", which holds only for this instance"
    sentence = f"± is the 95% confidence interval (Student's t) over {' and '.join(units)}{scope}."
    if len(units) > 1:
        sentence += " For an objective with several training seeds, it is over the seeds only."
    return sentence


def _describe_checkpoints(method: str, checkpoints: Sequence[CheckpointInfo]) -> str:
    first = min(checkpoint.step for checkpoint in checkpoints)
    last = max(checkpoint.step for checkpoint in checkpoints)
    steps = f"step {first:,}" if first == last else f"steps {first:,} to {last:,}"

    if all(checkpoint.is_best for checkpoint in checkpoints):
        return f"the best checkpoint of {method} ({steps})"
    if all(checkpoint.step == checkpoint.last_step for checkpoint in checkpoints):
        return f"the last checkpoint of {method} ({steps})"
    return f"a checkpoint of {method} ({steps})"


def _terminal_row(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    # The warning itself would make the column too wide; it is printed below the table.
    name = name_cell(summary, results, "NOT RANKED" if summary.method in results.warnings else None)
    kind, score, objective, *others = main_cells(summary, results, reference)

    # The spread between instances says nothing about a difference, and a score includes that between training runs.
    if summary.n_runs == 1 or summary.score is not None:
        objective = objective._replace(interval="")
    return [name, kind, score, objective, *others]


def _metrics_table(results: ResultData) -> Table:
    """Return a `rich` table of the problem's own columns."""
    rows = [[Cell("method", row.method), *metric_cells(row, results, brief=True)] for row in summarize(results)]
    return _rich_table("", rows)


def _document_rows(results: ResultData, reference: str | None) -> list[list[Cell]]:
    """Return the rows of the Markdown table."""
    reference = choose_reference(results.final(), reference)

    rows = []
    for summary in summarize(results, reference):
        name = name_cell(summary, results, results.warnings.get(summary.method))
        cells = main_cells(summary, results, reference)
        rows.append([name, *cells, proof_cell(summary), *metric_cells(summary, results)])
    return without_constant_columns(rows)


def _rich_table(title: str, rows: Sequence[Sequence[Cell]]) -> Table:
    """Return a compact table in which the numbers stand below each other, whether or not they have an interval."""
    columns = list(zip(*without_constant_columns(rows), strict=True))
    has_intervals = [any(cell.interval for cell in column) for column in columns]

    texts = []
    for column, is_padded in zip(columns, has_intervals, strict=True):
        width = max(len(cell.text) for cell in column) if is_padded else 0
        texts.append([cell._replace(text=cell.text.rjust(width)).full_text for cell in column])

    table = summary_table(title, [column[0].header for column in columns], zip(*texts, strict=True))
    table.collapse_padding = True
    table.pad_edge = False
    for rich_column in itertools.compress(table.columns, has_intervals):
        rich_column.justify = "left"
    return table


def _headers(rows: Sequence[Sequence[Cell]]) -> list[str]:
    return [cell.header for cell in rows[0]]


def _texts(rows: Sequence[Sequence[Cell]]) -> list[list[str]]:
    return [[cell.full_text for cell in row] for row in rows]


def _markdown_row(texts: Sequence[str]) -> str:
    return f"| {' | '.join(map(markdown_text, texts))} |"
