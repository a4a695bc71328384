import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.migrations import Format, NewerFormatError


def appending(letter):
    return lambda entries: entries | {"text": entries["text"] + letter}


FORMAT = Format(migrations=[appending("b"), appending("c")])


@pytest.mark.parametrize(
    ("marker", "text"), [({}, "abc"), ({"format": 1}, "abc"), ({"format": 2}, "ac"), ({"format": 3}, "a")]
)
def test_a_file_gets_the_later_migrations_in_order(marker, text):
    assert FORMAT.upgraded(marker | {"text": "a"}, "file") == {"text": text}


def test_a_writer_marks_every_format_but_the_first():
    assert Format().marker == {}
    assert FORMAT.marker == {"format": 3}
    assert Format(oldest=6, key="kind", prefix="results-").marker == {"kind": "results-6"}


def test_a_newer_format_is_no_input_error():
    with pytest.raises(NewerFormatError, match="in format 4, and this one reads up to format 3") as raised:
        FORMAT.upgraded({"format": 4}, "file")

    assert not isinstance(raised.value, InputError)


@pytest.mark.parametrize("marker", [None, "2", 0, -1, 2.5, True, [2], "9" * 5000])
def test_an_invalid_marker_is_damage(marker):
    with pytest.raises(InputError, match="file: format"):
        FORMAT.upgraded({"format": marker}, "file")


def test_a_format_without_a_migration_is_refused_as_too_old():
    with pytest.raises(InputError, match="found 2, expected 3 or later"):
        Format(oldest=3).upgraded({"format": 2}, "file")
