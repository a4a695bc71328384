"""Identify the questions in a rollout log.

Trainers log the text of a prompt, not its id. Different questions can share a text, for example with different images.
"""

from collections import Counter
from collections.abc import Container, Sequence
from typing import NamedTuple

from allocenv.utils.notes import Note, Weight

#: Columns that describe the question rather than an individual rollout.
DETAIL_COLUMNS = ("gts", "ground_truth", "data_source", "image_id", "image_path", "image_url")

type Details = tuple[tuple[str, str], ...]  # (column, value) pairs


class QuestionFields(NamedTuple):
    """The parts of a log line that identify its question."""

    name: str  # the prompt's id or text
    details: Details


def identity_of(question: QuestionFields, source_columns: Container[str]) -> str:
    """Return what identifies a question within its data set. A log may name the data sets only once it has several."""
    if not question.details:
        return question.name

    values = [
        value.strip("'") for column, value in question.details if column not in source_columns
    ]  # CSV has no types
    return "\n".join([question.name, *values])


def name_questions(questions: Sequence[QuestionFields]) -> tuple[list[str], list[Note]]:
    """Return a distinct id for each question, and a note for the user if some ids had to include details."""
    if not any(question.details for question in questions):
        return [question.name for question in questions], []

    name_counts = Counter(question.name for question in questions)
    ids = []
    used_columns: set[str] = set()

    for name, details in questions:
        if name_counts[name] > 1 and details:
            suffix = ", ".join(f"{column}={value}" for column, value in details)
            ids.append(f"{name} [{suffix}]")
            used_columns.update(column for column, _ in details)
        else:
            ids.append(name)

    if not used_columns:
        return ids, []

    n_ambiguous = sum(count for count in name_counts.values() if count > 1)
    columns = " and ".join(sorted(used_columns))
    text = f"{n_ambiguous:,} prompts share their text or id, and are told apart by {columns}."
    return ids, [Note(text, Weight.DETAIL)]


def merged_group_notes(group_sizes: Sequence[int]) -> list[Note]:
    """Return a caution if the group sizes suggest that equal groups with the same prompt text were merged."""
    usual_size = min(group_sizes)
    n_larger = sum(size > usual_size for size in group_sizes)
    if usual_size < 2 or n_larger == 0 or any(size % usual_size for size in group_sizes):
        return []

    text = (
        f"{n_larger:,} of {len(group_sizes):,} visits have a multiple of the {usual_size} rollouts of the "
        "others. If different questions share a text, they count as one prompt: log an id, and pass --columns "
        "prompt_id=NAME."
    )
    return [Note(text, Weight.CAUTION)]
