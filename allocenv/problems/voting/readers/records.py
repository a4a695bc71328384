"""The records of a file of samples, one per sample: CSV, or JSON Lines as in the log of `allocenv.vote`."""

import math
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from allocenv.utils.errors import InputError
from allocenv.utils.files.tables import read_json_lines, read_records

REQUIRED_FIELDS = ("question", "answer", "tokens")
FIELDS = (*REQUIRED_FIELDS, "correct", "score", "cut", "dataset", "model")
MAX_SAMPLE_TOKENS = 10**8
MAX_SCORE = 1e30  # scores are stored in 32 bits

_EMPTY_VALUES = (None, "")
_TRUTH_VALUES = {"1": True, "1.0": True, "true": True, "0": False, "0.0": False, "false": False}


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


def read_fields(source: str, text: str) -> Iterator[tuple[int, Mapping[str, object]]]:
    """Yield the line number and the fields of each record in a file's text. Raises InputError for a damaged line."""
    if text.lstrip().startswith("{"):
        return read_json_lines(source, text, may_be_unfinished=True)
    return read_records(source, text)


def renamed(source: str, line: int, cells: Mapping[str, object], column_of: Mapping[str, str]) -> Mapping[str, object]:
    """Return a record with the columns of `--columns` under our names. Raises InputError if it lacks one."""
    for column in column_of.values():
        if column not in cells:
            raise InputError(source, f"line {line}, fields", list(cells), f"{column}, which --columns names")
    return {**cells, **{field: cells[column] for field, column in column_of.items()}}


def parse_record(source: str, line: int, fields: Mapping[str, object]) -> SampleRecord:
    """Check and convert the fields of a record, which may be text or JSON values. Raises InputError."""
    for name in REQUIRED_FIELDS:
        if name not in fields:
            expected = f"a field `{name}` for each sample. If it has another name, pass --columns {name}=NAME"
            raise InputError(source, f"line {line}, fields", list(fields), expected)
    if fields["question"] in _EMPTY_VALUES:
        raise InputError(source, f"line {line}, question", fields["question"], "the question's id")

    tokens = _number(fields["tokens"])
    if not (1 <= tokens <= MAX_SAMPLE_TOKENS and tokens.is_integer()):
        expected = f"a whole number from 1 to {MAX_SAMPLE_TOKENS:,}"
        raise InputError(source, f"line {line}, tokens", fields["tokens"], expected)

    score = None if fields.get("score") in _EMPTY_VALUES else _number(fields["score"])
    if score is not None and not abs(score) <= MAX_SCORE:
        raise InputError(source, f"line {line}, score", fields["score"], "a finite number")

    is_cut = _truth_value(source, line, fields, "cut")
    return SampleRecord(
        line=line,
        dataset=str(fields.get("dataset") or ""),
        model=str(fields.get("model") or ""),
        question=str(fields["question"]),
        answer=None if is_cut or fields["answer"] in _EMPTY_VALUES else str(fields["answer"]),
        tokens=int(tokens),
        correct=_truth_value(source, line, fields, "correct"),
        score=score,
    )


def _number(value: object) -> float:
    """Return the value as a number, or NaN if it is none."""
    try:
        return float(str(value))
    except ValueError:
        return math.nan


def _truth_value(source: str, line: int, fields: Mapping[str, object], name: str) -> bool | None:
    value = fields.get(name)
    if value in _EMPTY_VALUES:
        return None

    truth_value = _TRUTH_VALUES.get(str(value).lower())
    if truth_value is None:
        raise InputError(source, f"line {line}, {name}", value, "true, false, 1 or 0")
    return truth_value
