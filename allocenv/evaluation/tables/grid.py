"""The table that papers print: methods as rows, and metrics or the values of a parameter as columns.

Each cell has a mean, and its paired difference to the reference method. `text.py` and `latex.py` print it.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.differences import NEUTRAL, NOT_SIGNIFICANT, format_difference
from allocenv.evaluation.analysis.metrics import OBJECTIVE, MetricResult, measure
from allocenv.evaluation.analysis.result_data import METRIC_LABELS, ResultData
from allocenv.evaluation.analysis.series import Series
from allocenv.evaluation.analysis.summary import MethodSummary, choose_reference, find_reference, shown_summaries
from allocenv.evaluation.inputs.setting import parameter_notes
from allocenv.evaluation.tables.columns import NO_VALUE, Difference, difference_of, remarks_on
from allocenv.evaluation.tables.sentences import (
    NOT_SIGNIFICANT_SENTENCE,
    count_instances,
    describe_coverage,
    describe_missing_values,
    enumeration,
    setting_sentences,
    table_title,
)

METHOD = "method"  # the header of the first column
COLUMN_GAP = 2  # characters


class Entry(NamedTuple):
    """A cell: a mean, and its difference to that of the reference method."""

    value: str
    difference: Difference = Difference("")


class Grid(NamedTuple):
    """A table before it is formatted.

    Attributes:
        title: the problem and its instances.
        headers: those of the columns after the methods' names.
        blocks: the entries by method, under a heading such as the name of their metric. The heading may be empty.
        notes: the sentences below the table.
    """

    title: str
    headers: list[str]
    blocks: Mapping[str, Mapping[str, Sequence[Entry]]]
    notes: list[str]

    def with_notes(self, notes: Iterable[str]) -> Grid:
        """Return the table with further notes."""
        return self._replace(notes=[*self.notes, *notes])

    def parts(self, max_width: int, difference_scale: float = 1.0) -> Iterator[Grid]:
        """Divide the columns among as few tables as fit this many characters. Each has at least one.

        Args:
            max_width: the room for a table.
            difference_scale: the size of the differences' type, relative to that of the means.
        """
        rows = [row for block in self.blocks.values() for row in block.values()]
        names = [METHOD, *self.blocks, *(method for block in self.blocks.values() for method in block)]
        room = max_width - min(max(map(len, names)), max_width // 3)  # longer names wrap

        def width_of(entry: Entry) -> float:
            return max(len(entry.value), difference_scale * len(entry.difference.text))

        widths = [
            COLUMN_GAP + max(len(header), *map(width_of, column))
            for header, column in zip(self.headers, zip(*rows, strict=True), strict=True)
        ]

        first = 0
        for end in range(1, len(widths) + 1):
            if end == len(widths) or sum(widths[first : end + 1]) > room:
                blocks = {
                    heading: {method: row[first:end] for method, row in block.items()}
                    for heading, block in self.blocks.items()
                }
                yield self._replace(headers=self.headers[first:end], blocks=blocks)
                first = end


def metrics_grid(results: ResultData, metrics: Sequence[str], reference: str | None = None) -> Grid:
    """Return the table of one evaluation, with a column for each metric."""
    results = results.final()
    reference = choose_reference(results, reference)
    summaries = shown_summaries(results, reference)

    columns = [_column(results, summaries, metric, reference) for metric in metrics]
    rows = {summary.method: [column[summary.method] for column in columns] for summary in summaries}

    notes = [
        *_describe_differences(rows.values(), reference, [results]),
        *_define_metrics(results, metrics),
        *describe_missing_values(results, metrics),
        *_describe_methods(results, summaries),
    ]
    return Grid(
        table_title(results, with_objective=False), [metric_title(results, name) for name in metrics], {"": rows}, notes
    )


def series_grid(series: Series, metrics: Sequence[str], reference: str | None = None) -> Grid:
    """Return the table of several evaluations, with a column for each, and a block of rows for each metric."""
    evaluations = {f"{series.parameter}={value}": results.final() for value, results in series.evaluations.items()}
    references = {header: reference_in(results, reference) for header, results in evaluations.items()}
    summaries = {header: shown_summaries(results, references[header]) for header, results in evaluations.items()}
    first = next(iter(evaluations.values()))

    blocks = {}
    for metric in metrics:
        columns = [_column(evaluations[each], summaries[each], metric, references[each]) for each in evaluations]
        blocks[metric_title(first, metric)] = {
            method: [column.get(method, Entry(NO_VALUE)) for column in columns] for method in series.methods
        }

    rows = [row for block in blocks.values() for row in block.values()]
    samples = {
        header: f"{count_instances(results)} ({results.origin or results.subject})"
        for header, results in evaluations.items()
    }
    sentences = {
        header: [
            *describe_missing_values(results, metrics),
            *_describe_methods(results, summaries[header]),
            *_describe_setting(results),
        ]
        for header, results in evaluations.items()
    }
    notes = [
        f"Means of {by_column(samples)}.",
        *_describe_differences(rows, by_column(references), evaluations.values()),
        *_define_metrics(first, metrics),
        *_describe_parameters(series),
        *_describe_retraining(series),
        *with_their_columns(sentences),
    ]
    return Grid(f"{first.problem} by {series.parameter}", list(evaluations), blocks, notes)


def reference_in(results: ResultData, reference: str | None) -> str:
    """Return the requested reference if an evaluation has that method, and otherwise its default."""
    return choose_reference(results.final(), reference and find_reference(results.final(), reference))


def metric_title(results: ResultData, metric: str) -> str:
    """Return the name of a metric as `--metrics` takes it, or that of the objective with its arrow."""
    return f"{results.objective} {results.objective_label.arrow}" if metric == OBJECTIVE else metric


def by_column(text_by_header: Mapping[str, str]) -> str:
    """Return each distinct text once, as in `greedy for n=5, and heat for n=10`. A single one needs no columns."""
    headers_by_text = _headers_by_text({header: [text] for header, text in text_by_header.items()})
    if len(headers_by_text) == 1:
        return next(iter(headers_by_text))
    return ", and ".join(f"{text} for {enumeration(headers)}" for text, headers in headers_by_text.items())


def with_their_columns(sentences_by_header: Mapping[str, Sequence[str]]) -> list[str]:
    """Return each sentence once, after the columns for which it holds, unless it holds for all."""
    return [
        sentence if len(headers) == len(sentences_by_header) else f"{enumeration(headers)}: {sentence}"
        for sentence, headers in _headers_by_text(sentences_by_header).items()
    ]


def _headers_by_text(texts_by_header: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    headers_by_text: dict[str, list[str]] = {}
    for header, texts in texts_by_header.items():
        for text in dict.fromkeys(texts):
            headers_by_text.setdefault(text, []).append(header)
    return headers_by_text


def _column(results: ResultData, summaries: Sequence[MethodSummary], metric: str, reference: str) -> dict[str, Entry]:
    measured = {summary.method: measure(results, summary.method, metric, reference) for summary in summaries}
    decimals = decimals_for(result.value.mean for result in measured.values() if result)

    entries = {}
    for summary in summaries:
        result = measured[summary.method]
        if result is None:
            entries[summary.method] = Entry(NO_VALUE if summary.legal else "invalid")
        elif metric == OBJECTIVE:
            value = format_number(results.objective_label.natural(result.value.mean), decimals, ",")
            difference = difference_of(summary, results, reference)
            entries[summary.method] = Entry(value) if difference.text == NO_VALUE else Entry(value, difference)
        else:
            entries[summary.method] = Entry(format_number(result.value.mean, decimals, ","), _difference(result))
    return entries


def _difference(result: MetricResult) -> Difference:
    if result.difference is None or not math.isfinite(result.difference.mean):
        return Difference("")
    return Difference(format_difference(result.difference, result.reference_value, NEUTRAL))


def _describe_differences(
    rows: Iterable[Sequence[Entry]], reference: str, evaluations: Iterable[ResultData]
) -> list[str]:
    texts = [entry.difference.text for row in rows for entry in row if entry.difference.text]
    if not texts:
        return []

    sentences = [f"Each mean comes with its paired difference to {reference}."]
    if any("±" in text for text in texts):
        sentences.append(describe_coverage(list(evaluations)))
    if any(text.endswith(NOT_SIGNIFICANT) for text in texts):
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    return sentences


def _define_metrics(results: ResultData, metrics: Sequence[str]) -> list[str]:
    labels = results.details.get(METRIC_LABELS, {})
    return [f"{metric}: {labels[metric]}." for metric in metrics if metric in labels]


def _describe_methods(results: ResultData, summaries: Sequence[MethodSummary]) -> list[str]:
    remarks = {each.method: remarks_on(each, results, results.warnings.get(each.method)) for each in summaries}
    return [f"{method}: {', '.join(texts)}." for method, texts in remarks.items() if texts]


def _describe_setting(results: ResultData) -> list[str]:
    """Return the `setting_sentences` but that on the parameters, which the headers and `_describe_parameters` cover."""
    covered = parameter_notes(results.problem, results.params)
    return setting_sentences(replace(results, notes=tuple(note for note in results.notes if note not in covered)))


def _describe_parameters(series: Series) -> list[str]:
    """Return a sentence for each further parameter that was set, since it may vary along with that of the columns."""
    values = {name: series.values_of(name) for name in series.other_parameters}
    return [
        f"{name} is {texts[0]}." if len(set(texts)) == 1 else f"{name} differs too: it is {enumeration(texts)}."
        for name, texts in values.items()
    ]


def _describe_retraining(series: Series) -> list[str]:
    """Return a sentence for each row whose columns show different weights, and not one agent in several settings."""
    sentences = []
    for method in series.methods:
        runs = [results.checkpoints[method] for results in series.evaluations.values() if method in results.checkpoints]
        if len({frozenset(info.identity for info in infos) for infos in runs}) > 1:
            sentences.append(f"The columns of {method} come from different training runs.")
    return sentences
