"""A note's weight decides how it is printed, and its words decide nothing."""

import pytest

from allocenv.utils.notes import MAX_SETTING_NOTES, Note, Weight, merge_notes
from tests.support.notes import weights


@pytest.mark.parametrize(
    ("weight", "line"),
    [
        (Weight.DETAIL, "it is so."),
        (Weight.SETTING, "it is so."),
        (Weight.CAUTION, "Caution: it is so."),
        (Weight.OBJECTION, "Caution: it is so."),
    ],
)
def test_only_a_doubt_is_printed_as_a_caution(weight, line):
    assert str(Note("it is so.", weight)) == line


def test_the_notes_of_many_files_are_counted_and_no_doubt_becomes_a_detail():
    common, doubt = Note("no speed", Weight.SETTING), Note("no clock", Weight.CAUTION)
    notes_by_file = [[Note(f"task {index}", Weight.SETTING), common] for index in range(5)] + [[doubt]]

    merged = merge_notes(notes_by_file, lambda text, files: f"{text} in {files}")

    assert merged[0] == Note("no speed in 5 of 6 files", Weight.SETTING)
    assert weights(merged) == [*MAX_SETTING_NOTES * [Weight.SETTING], *3 * [Weight.DETAIL], Weight.CAUTION]
