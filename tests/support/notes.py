"""Looking at notes in tests."""

from collections.abc import Iterable

from allocenv.utils.notes import Note, Weight


def words(notes: Iterable[Note]) -> str:
    """Return the texts of the notes in one line, for a test of the names and numbers in them."""
    return " ".join(note.text for note in notes)


def weights(notes: Iterable[Note]) -> list[Weight]:
    """Return the weight of each note."""
    return [note.weight for note in notes]
