"""The records of a file of samples, one per sample, as in the log of `allocenv.vote`."""

from collections.abc import Mapping
from dataclasses import replace
from itertools import starmap
from typing import NamedTuple

import numpy as np

from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import EMPTY_CELLS, Table, truth_value
from allocenv.utils.files.numbers import with_plain_numbers
from allocenv.utils.files.records import validate_not_nested

REQUIRED_FIELDS = ("question", "answer", "tokens")
FIELDS = (*REQUIRED_FIELDS, "correct", "score", "cut", "dataset", "model")
MAX_SAMPLE_TOKENS = 10**8
MAX_SCORE = 1e30  # scores are stored in 32 bits


class SampleRecord(NamedTuple):
    """One sample in a file."""

    line: int
    dataset: str  # empty if the file does not name one
    model: str
    question: str
    answer: str | None  # None if the sample was cut off or gave no answer
    tokens: int
    correct: bool | None
    score: float | None


def renamed(table: Table, column_of: Mapping[str, str]) -> Table:
    """Return a table with the columns of `--columns` under our names. Raises InputError if it lacks one."""
    for column in column_of.values():
        _validate_has_column(table, column, f"{column}, which --columns names")
    return replace(table, columns=table.columns | {field: table.columns[name] for field, name in column_of.items()})


def parse_samples(table: Table) -> list[SampleRecord]:
    """Check and convert the rows of a table, whose cells may be text or JSON values. Raises InputError."""
    for name in REQUIRED_FIELDS:
        expected = f"a field `{name}` for each sample. If it has another name, pass --columns {name}=NAME"
        _validate_has_column(table, name, expected)
    table = with_plain_numbers(table, ("tokens", "score", "correct", "cut"), whole=["tokens"])
    table.validate("question", table.column("question").is_filled(), "the question's id")

    tokens = table.column("tokens").numbers()
    is_valid = (tokens >= 1) & (tokens <= MAX_SAMPLE_TOKENS) & (tokens == np.rint(tokens))
    table.validate("tokens", is_valid, f"a whole number from 1 to {MAX_SAMPLE_TOKENS:,}")

    scores = table.column("score").numbers()
    has_score = table.column("score").is_filled()
    table.validate("score", (np.abs(scores) <= MAX_SCORE) | ~has_score, "a finite number")

    answers = table.column("answer").map(lambda cell: None if cell in EMPTY_CELLS else str(cell)).tolist()
    rows = zip(
        table.lines.tolist(),
        *(table.column(name).map(lambda cell: str(cell or "")).tolist() for name in ("dataset", "model")),
        table.column("question").map(str).tolist(),
        [None if is_cut else answer for answer, is_cut in zip(answers, _truth_values(table, "cut"), strict=True)],
        tokens.astype(np.int64).tolist(),
        _truth_values(table, "correct"),
        [score if is_given else None for score, is_given in zip(scores.tolist(), has_score.tolist(), strict=True)],
        strict=True,
    )
    return list(starmap(SampleRecord, rows))


def _validate_has_column(table: Table, name: str, expected: str) -> None:
    if name not in table.columns:
        validate_not_nested(table)
        raise InputError(table.source, f"line {table.lines[0]}, fields", list(table.columns), expected)


def _truth_values(table: Table, name: str) -> list[bool | None]:
    truth_values = table.column(name).map(truth_value)
    table.validate(name, truth_values.is_filled() | ~table.column(name).is_filled(), "true, false, 1 or 0")
    return truth_values.tolist()
