"""Notes for the user: what was skipped, joined, overridden or assumed, and what puts a result in doubt.

Code decides by a note's weight where it is shown and what follows from it, and never by its words.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum

MAX_SETTING_NOTES = 3  # of several files; a note that names a task or a machine differs from file to file


class Weight(IntEnum):
    """How much a note matters to the reader of a result, from least to most.

    Attributes:
        DETAIL: how something was read or measured. An evaluation shows it with `--details`, and in its files.
        SETTING: what is needed to read the result, such as an assumption. It is printed below the table.
        CAUTION: a doubt about the result. It is always shown, also below a table of several problems.
        OBJECTION: a caution that is so grave that nothing is concluded: no method is recommended.
    """

    DETAIL = 0
    SETTING = 1
    CAUTION = 2
    OBJECTION = 3


@dataclass(frozen=True)
class Note:
    """A message that accompanies a result. Its `str()` is the line to print.

    Args:
        text: one or more sentences. That of a caution or an objection is printed after "Caution:", and so begins
            in lower case.
        weight: how much it matters.
    """

    text: str
    weight: Weight

    def __str__(self) -> str:
        return f"Caution: {self.text}" if self.weight >= Weight.CAUTION else self.text


def with_weight(notes: Iterable[Note], *weights: Weight) -> list[Note]:
    """Return the notes that have one of these weights, in their order."""
    return [note for note in notes if note.weight in weights]


def merge_notes(notes_by_file: Sequence[Iterable[Note]], wording: Callable[[str, str], str]) -> list[Note]:
    """Return each note of several files once, the most frequent first. Rare notes on the setting become details.

    Args:
        notes_by_file: the notes of each file.
        wording: returns the new text, given the old one and a count such as `2 of 6 files`.
    """
    counts = Counter(note for notes in notes_by_file for note in notes)
    by_frequency = [note for note, _ in counts.most_common()]
    rare_notes = with_weight(by_frequency, Weight.SETTING)[MAX_SETTING_NOTES:]

    merged = []
    for note in by_frequency:
        text = wording(note.text, f"{counts[note]} of {len(notes_by_file)} files")
        merged.append(Note(text, Weight.DETAIL if note in rare_notes else note.weight))
    return merged
