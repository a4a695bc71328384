"""Read the questions for `allocenv vote`."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from allocenv.tools.voting.answers import normalise
from allocenv.tools.voting.sampling import Question
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import read_text
from allocenv.utils.files.records import Records, read_tables, validate_not_nested

# The accepted names of each field, in order of preference.
TEXT_FIELDS = ("question", "problem", "prompt")
ID_FIELDS = ("id", "unique_id")
REFERENCE_FIELDS = ("answer", "reference")


def read_questions(path: Path) -> list[Question]:
    """Return the questions in a file.

    The file is in a format of `read_tables`. A file with `.txt` has one question per line.

    Raises:
        InputError: the file is missing or damaged, a question has no text, or only some have a reference answer.
    """
    questions = []
    lines_without_reference = []
    for line, fields in _read_fields(path):
        text = _first_value(fields, TEXT_FIELDS)
        if text is None:
            expected = f"the question's text in one of the fields {', '.join(TEXT_FIELDS)}"
            raise InputError(str(path), f"line {line}", dict(fields), expected)

        question_id = _first_value(fields, ID_FIELDS)
        reference = _first_value(fields, REFERENCE_FIELDS)
        if reference is None:
            lines_without_reference.append(line)
        questions.append(Question(text, question_id or "", normalise(reference or "")))

    if not questions:
        raise InputError(str(path), "questions", 0, "at least one")
    if 0 < len(lines_without_reference) < len(questions):
        field = f"line {lines_without_reference[0]}, {REFERENCE_FIELDS[0]}"
        raise InputError(str(path), field, None, "a reference answer for all questions or for none")
    return questions


def _read_fields(path: Path) -> Records:
    suffixes = [suffix.lower() for suffix in path.suffixes]
    if ".txt" in suffixes and ".csv" not in suffixes:
        numbered_lines = enumerate(read_text(path).split("\n"), start=1)
        return ((number, {TEXT_FIELDS[0]: line.strip()}) for number, line in numbered_lines if line.strip())

    tables = read_tables(str(path), (*TEXT_FIELDS, *ID_FIELDS, *REFERENCE_FIELDS))
    for table in tables:
        if not any(isinstance(table.column(name)[0], str) for name in TEXT_FIELDS):
            validate_not_nested(table)
    return sorted((record for table in tables for record in table.records()), key=lambda record: record[0])


def _first_value(fields: Mapping[str, object], names: Sequence[str]) -> str | None:
    """Return the first of these fields that holds a text or a number, as text."""
    for name in names:
        value = fields.get(name)
        if isinstance(value, str | int | float) and str(value).strip():
            return str(value)
    return None
