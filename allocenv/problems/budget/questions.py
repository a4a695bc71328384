"""Identity of the questions in a rollout log.

Trainers log the text of a prompt, not its id. Different questions can share a text, for example with different images.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

DETAIL_COLUMNS = ("gts", "ground_truth", "data_source", "image_id", "image_path", "image_url")


class Question(NamedTuple):
    """Id or text of a prompt, and the other cells of its line that belong to the question, not to the rollout."""

    name: str
    details: tuple[tuple[str, str], ...]  # column, value


def details_of(record: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Return the `details` of the question on a line of a log."""
    return tuple((column, repr(record[column])) for column in DETAIL_COLUMNS if record.get(column) not in (None, ""))


def name_questions(questions: Sequence[Question]) -> tuple[list[str], list[str]]:
    """Return a distinct id for each question, and a note for the user if some ids had to include details."""
    uses = Counter(question.name for question in questions)
    ids = []
    columns: set[str] = set()
    for name, details in questions:
        if uses[name] > 1 and details:
            ids.append(f"{name} [{', '.join(f'{column}={value}' for column, value in details)}]")
            columns.update(column for column, _ in details)
        else:
            ids.append(name)

    if not columns:
        return ids, []
    shared = sum(count for count in uses.values() if count > 1)
    return ids, [f"{shared:,} prompts share their text or id, and are told apart by {' and '.join(sorted(columns))}."]


def merged_group_notes(group_sizes: Sequence[int]) -> list[str]:
    """Return a warning if the rollouts per text and step look like equal groups, of which some were merged."""
    usual = min(group_sizes)
    larger = sum(size > usual for size in group_sizes)
    if usual < 2 or not larger or any(size % usual for size in group_sizes):
        return []
    return [
        f"Warning: {larger:,} of {len(group_sizes):,} visits have a multiple of the {usual} rollouts of the others. "
        "If different questions share a text, they count as one prompt: log an id, and pass --columns prompt_id=NAME."
    ]
