"""Read a file of samples as one `Recording` for each pair of a data set and a model."""

import os
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from pathlib import Path

import numpy as np

from allocenv.problems.voting.instances.samples import (
    NO_ANSWER,
    PUBLISHED_FILES,
    SYNTHETIC,
    Recording,
    Samples,
    from_lists,
    stack_padded,
)
from allocenv.problems.voting.readers.records import FIELDS, SampleRecord, parse_samples, renamed
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import Table
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.graders import RESPONSE_COLUMNS, GraderCheck
from allocenv.utils.files.io import FileVersion, missing_file
from allocenv.utils.files.names import data_name
from allocenv.utils.files.paths import data_file, has_data
from allocenv.utils.files.records import read_tables
from allocenv.utils.files.tables import parse_columns
from allocenv.utils.garbage import garbage_collection_paused
from allocenv.utils.hashing import checksum, fingerprint

#: The columns of `boinf`. It numbers the answers, and -1 means that a sample has none.
BOINF_COLUMNS = ("dataset", "model", "question", "answer", "correct", "tokens", "cut")
#: Our field -> its column in `math`. That file has no token counts, so words take their place.
MATH_COLUMNS = {"question": "problem_id", "answer": "answer_cluster", "tokens": "response_words", "score": "rm_score"}

KEY_DIGITS = 15  # hexadecimal digits that fit into a signed 64-bit integer


def load_source(names: Sequence[str], columns: str | None = None) -> tuple[Recording, ...]:
    """Return the recordings of published data sets, files and folders. Raises InputError if one repeats another."""
    files = list_data(names, PUBLISHED_FILES)
    entries = [(file, recording) for file in files for recording in load_recordings(file, columns)]

    # A data set may be named after its file. If the lines name it, it is part of the keys of their questions.
    contents = (fingerprint(recording._replace(dataset="")) for _, recording in entries)
    validate_distinct((file for file, _ in entries), contents)
    return tuple(recording for _, recording in entries)


def load_recordings(source: str | os.PathLike[str], columns: str | None = None) -> tuple[Recording, ...]:
    """Return the recordings of a published data set or of a file, whose `columns` may have other names than ours.

    Raises:
        MissingData: the published data set has not been downloaded.
        InputError: the file is missing or invalid.
    """
    name = os.fspath(source)
    path = data_file(PUBLISHED_FILES[name]) if name in PUBLISHED_FILES else Path(name)
    if not path.exists():
        names = (SYNTHETIC, *PUBLISHED_FILES)
        raise missing_file(name, f", nor a built-in source among {', '.join(names)}{did_you_mean(name, names)}")

    return _read_recordings(FileVersion.of(path.absolute()), columns, is_published=name in PUBLISHED_FILES)


def default_source() -> str:
    """Return `boinf` if it has been downloaded, and otherwise `synthetic`."""
    return "boinf" if has_data(PUBLISHED_FILES["boinf"]) else SYNTHETIC


@lru_cache(maxsize=4)
@garbage_collection_paused()
def _read_recordings(version: FileVersion, columns: str | None, is_published: bool) -> tuple[Recording, ...]:
    source = str(version.path)
    default_dataset = data_name(version.path)
    column_of = parse_columns(columns, FIELDS, example="question=id,tokens=length")

    known_columns = [*FIELDS, *MATH_COLUMNS.values(), *RESPONSE_COLUMNS, *column_of.values()]
    grader_check = GraderCheck()
    records = []
    for table in read_tables(source, known_columns, may_be_unfinished=True):
        samples = parse_samples(_from_published_format(renamed(table, column_of)))
        grader_check.validate(table, [(sample.dataset, sample.model, sample.question) for sample in samples])
        records += samples

    groups: dict[tuple[str, str], dict[str, list[SampleRecord]]] = defaultdict(lambda: defaultdict(list))
    for record in sorted(records, key=lambda record: record.line):
        groups[record.dataset or default_dataset, record.model][record.question].append(record)

    if not groups:
        raise InputError(source, "samples", 0, "a line for each sample, with question, answer and tokens")

    # A user's question has one key, and so one half, whichever file holds it. Published data keeps its halves.
    prefix = default_dataset if is_published else ""
    return tuple(
        _to_recording(source, dataset, model, questions, prefix) for (dataset, model), questions in groups.items()
    )


def _from_published_format(table: Table) -> Table:
    """Translate the table of one of the published files, which are recognised by their columns."""
    if MATH_COLUMNS["answer"] in table.columns:
        return replace(table, columns=table.columns | {name: table.column(old) for name, old in MATH_COLUMNS.items()})
    if tuple(table.columns) == BOINF_COLUMNS:
        answers = table.column("answer").map(lambda cell: None if cell == str(NO_ANSWER) else cell)
        return replace(table, columns=table.columns | {"answer": answers})
    return table


def _to_recording(
    source: str, dataset: str, model: str, questions: Mapping[str, list[SampleRecord]], default_prefix: str
) -> Recording:
    answered = [record for records in questions.values() for record in records if record.answer is not None]
    has_labels = _is_given(source, answered, "correct")
    has_scores = _is_given(source, answered, "score")

    records_by_question = list(questions.values())
    if has_labels:
        for records in records_by_question:
            _validate_labels(source, records)
    else:
        records_by_question = [_labelled_by_majority(records) for records in records_by_question]

    names = [f"{records[0].dataset or default_prefix}/{question}" for question, records in questions.items()]
    question_keys = np.array([int(checksum(name)[:KEY_DIGITS], 16) for name in names])
    return Recording(dataset, model, _to_samples(records_by_question), question_keys, has_scores, has_labels)


def _to_samples(records_by_question: Sequence[Sequence[SampleRecord]]) -> Samples:
    answers, tokens, correct, scores = [], [], [], []
    for records in records_by_question:
        answers.append([record.answer for record in records])
        tokens.append([record.tokens for record in records])
        correct.append(np.array([record.answer is not None and record.correct for record in records], np.bool_))
        scores.append(np.array([record.score or 0.0 for record in records], np.float32))

    return from_lists(answers, tokens)._replace(correct=stack_padded(correct), scores=stack_padded(scores))


def _is_given(source: str, records: Sequence[SampleRecord], field: str) -> bool:
    """Return whether the records have an optional field. Raises InputError if only some have it."""
    lacking = [record for record in records if getattr(record, field) is None]
    if 0 < len(lacking) < len(records):
        raise InputError(source, f"line {lacking[0].line}, {field}", None, "a value for all answers or for none")
    return len(lacking) < len(records)


def _validate_labels(source: str, records: Sequence[SampleRecord]) -> None:
    """Raise InputError if the same answer to a question is labelled both correct and wrong."""
    first_records: dict[str | None, SampleRecord] = {}
    for record in records:
        first = first_records.setdefault(record.answer, record)
        if record.answer is not None and record.correct != first.correct:
            expected = f"{first.correct}, as for the same answer in line {first.line}"
            raise InputError(source, f"line {record.line}, correct", record.correct, expected)


def _labelled_by_majority(records: Sequence[SampleRecord]) -> list[SampleRecord]:
    votes = Counter(record.answer for record in records if record.answer is not None)
    majority_answer = max(votes, key=votes.__getitem__, default=None)
    return [record._replace(correct=record.answer == majority_answer) for record in records]
