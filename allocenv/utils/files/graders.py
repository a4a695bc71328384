"""Detection of logs that hold each response of a language model once for each way of grading it.

lm-evaluation-harness, for example, writes a line for each filter that extracts the answer. Read as separate samples,
such lines double the evidence, and turn the disagreement of the graders into that of the model.
"""

import re
from collections.abc import Hashable, Mapping

from allocenv.utils.errors import InputError, one_line

GRADER_COLUMN = re.compile(
    r"(filter|metric|grader|scorer|judge|verifier|evaluator|extractor|parser|reward_(fn|func|function|model))"
    r"(_(name|id|model))?",
    re.IGNORECASE,
)
GRADES = ("true", "false", "yes", "no", "correct", "incorrect", "wrong", "pass", "fail", "nan")
RESPONSE_COLUMNS = ("resps", "response", "completion", "output", "generation")


def response_key(cells: Mapping[str, object]) -> int | None:
    """Return a hash of a line's response, which may be too long to keep; None if the line does not hold it."""
    return next((hash(str(cells[column])) for column in RESPONSE_COLUMNS if cells.get(column)), None)


class GraderCheck:
    """Checks, line by line, that each response in a log has only one grader."""

    def __init__(self) -> None:
        self._first_graders: dict[Hashable, str] = {}

    def validate(self, source: str, line: int, cells: Mapping[str, object], group: Hashable) -> None:
        """Raise InputError if an earlier line has the same response, as far as the log shows, and another grader.

        Args:
            source: the file, for the error message.
            line: the line number.
            cells: the line's values by column.
            group: what the responses to one question have in common. Other groups may have other graders.
        """
        for column in filter(GRADER_COLUMN.fullmatch, cells):
            grader = cells[column]
            if not isinstance(grader, str) or not _is_name(grader):
                continue

            first_grader = self._first_graders.setdefault((group, response_key(cells), column), grader)
            if grader != first_grader:
                expected = (
                    f"{one_line(first_grader, 40)!r}, as earlier for this question. A response would count once for "
                    f"each {column}, so keep only the lines of one {column}"
                )
                raise InputError(source, f"line {line}, field {column}", grader, expected)


def _is_name(text: str) -> bool:
    """Return whether a cell names a grader. A column such as `judge` may hold the grade instead."""
    return text[:1].isalpha() and text.lower() not in GRADES
