"""Detection of logs that hold each response of a language model once for each way of grading it.

lm-evaluation-harness, for example, writes a line for each filter that extracts the answer. Read as separate samples,
such lines double the evidence, and turn the disagreement of the graders into that of the model.
"""

import re
from collections.abc import Hashable, Iterable

import numpy as np
from numpy.typing import NDArray

from allocenv.utils.errors import one_line
from allocenv.utils.files.columns import Table, truth_value

GRADER_COLUMN = re.compile(
    r"(filter|metric|grader|scorer|judge|verifier|evaluator|extractor|parser|reward_(fn|func|function|model))"
    r"(_(name|id|model))?",
    re.IGNORECASE,
)
GRADES = ("correct", "incorrect", "wrong", "pass", "fail", "nan")
RESPONSE_COLUMNS = ("resps", "response", "completion", "output", "generation")
NO_RESPONSE = 0


def response_keys(table: Table) -> NDArray[np.int64]:
    """Return a hash of each row's response, which may be too long to keep; NO_RESPONSE if the row does not hold it."""
    keys = np.full(len(table), NO_RESPONSE, np.int64)
    for name in filter(table.columns.__contains__, RESPONSE_COLUMNS):
        hashes = table.columns[name].convert(lambda cell: hash(str(cell)) if cell else NO_RESPONSE, np.int64)
        keys = np.where(keys == NO_RESPONSE, hashes, keys)
    return keys


class GraderCheck:
    """Checks, table by table, that each response in a log has only one grader."""

    def __init__(self) -> None:
        self._first_graders: dict[Hashable, str] = {}

    def validate(self, table: Table, *group_keys: Iterable[Hashable]) -> None:
        """Raise InputError if an earlier row has the same response, as far as the log shows, and another grader.

        Args:
            table: the next rows of the log.
            group_keys: columns in which the responses to one question agree. Other groups may have other graders.
        """
        for name in filter(GRADER_COLUMN.fullmatch, table.columns):
            graders = table.columns[name].map(lambda cell: cell if _is_name(cell) else None).tolist()
            keys = zip(response_keys(table).tolist(), *group_keys, strict=True)

            for row, (grader, key) in enumerate(zip(graders, keys, strict=True)):
                if grader and grader != (first_grader := self._first_graders.setdefault((name, *key), grader)):
                    expected = (
                        f"{one_line(first_grader, 40)!r}, as earlier for this question. A response would count once "
                        f"for each {name}, so keep only the lines of one {name}"
                    )
                    raise table.error(row, name, expected)


def _is_name(cell: object) -> bool:
    """Return whether a cell names a grader. A column such as `judge` may hold the grade instead."""
    return isinstance(cell, str) and cell[:1].isalpha() and cell.lower() not in GRADES and truth_value(cell) is None
