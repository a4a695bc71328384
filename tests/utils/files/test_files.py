"""Files are written atomically, and errors name the file in one line."""

import gzip
import os
import pickle
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import compress
from allocenv.utils.files.io import FileVersion, read_text, write_atomically


def test_text_survives_a_round_trip_through_new_folders(tmp_path: Path) -> None:
    write_atomically(tmp_path / "new" / "folder" / "a.txt", "Bär\n")

    assert read_text(tmp_path / "new" / "folder" / "a.txt") == "Bär\n"


def test_overwriting_leaves_no_temporary_file(tmp_path: Path) -> None:
    write_atomically(tmp_path / "a", b"1")
    write_atomically(tmp_path / "a", b"2")

    assert [path.name for path in tmp_path.iterdir()] == ["a"]
    assert (tmp_path / "a").read_bytes() == b"2"


def test_a_write_that_fails_leaves_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_atomically(tmp_path / "a", "old")
    monkeypatch.setattr("os.fsync", Mock(side_effect=OSError("disk full")))

    with pytest.raises(OSError, match="disk full"):
        write_atomically(tmp_path / "a", "new")
    assert [path.name for path in tmp_path.iterdir()] == ["a"]
    assert read_text(tmp_path / "a") == "old"


def test_gzip_is_detected_by_content_not_by_name(tmp_path: Path) -> None:
    (tmp_path / "plain.txt").write_bytes(gzip.compress(b"packed"))
    (tmp_path / "plain.gz").write_bytes(b"not packed")

    assert read_text(tmp_path / "plain.txt") == "packed"
    assert read_text(tmp_path / "plain.gz") == "not packed"


def test_a_byte_order_mark_is_dropped(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"\xef\xbb\xbfid")

    assert read_text(tmp_path / "a") == "id"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_text_is_read_as_its_byte_order_mark_says(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "a").write_bytes("Müller – 5 €".encode(encoding))

    assert read_text(tmp_path / "a") == "Müller – 5 €"


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (None, "there is no such file"),
        (gzip.compress(b"x" * 1000, mtime=0)[:-9], "a complete gzip, bzip2, xz or zstd file"),
        (b"\x1f\x8b", "a complete gzip, bzip2, xz or zstd file"),
        (b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\xff\xff\xff", "a complete gzip, bzip2, xz or zstd file"),
        (b"abc\xff\x00def", "line 1: found .*, expected UTF-8"),
        ("Müller, Hô".encode()[:-1], "line 1: found .*, expected UTF-8"),
        ("id\nŁukasz".encode("cp1250"), 'line 2: found .* "CSV UTF-8"'),
    ],
)
def test_an_unreadable_file_is_named(tmp_path: Path, content: bytes | None, expected: str) -> None:
    path = tmp_path / "a.json"
    if content is not None:
        path.write_bytes(content)

    with pytest.raises(InputError, match=expected) as caught:
        read_text(path)
    assert str(caught.value).startswith(str(path))


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("nul\x00byte", "the file cannot be read"),
        pytest.param("x" * 5000, "the file cannot be read", marks=pytest.mark.posix("the error ENAMETOOLONG")),
        (".", "this is a folder"),
    ],
)
def test_an_invalid_path_is_refused(path: str, reason: str) -> None:
    with pytest.raises(InputError, match=reason):
        read_text(path)


def test_an_error_is_one_short_printable_line_whatever_its_parts() -> None:
    error = InputError("a\nb", "c\x00", ["x" * 9999, {"deep": [[[[[[[1]]]]]]]}], "\ud800" * 5000)

    assert str(error).isprintable()
    assert len(str(error)) < 2500


def test_an_error_can_be_pickled() -> None:
    error = InputError("file", "field", 1, "two")

    assert str(pickle.loads(pickle.dumps(error))) == str(error) == "file: field: found 1, expected two."


def test_a_file_that_a_reader_holds_for_a_moment_is_still_replaced(tmp_path, monkeypatch):
    refusals = [PermissionError(), PermissionError()]
    plain_replace = os.replace

    def replace(source, target):
        if refusals:
            raise refusals.pop()
        plain_replace(source, target)

    monkeypatch.setattr(os, "replace", replace)
    write_atomically(tmp_path / "results.json", "new")

    assert (tmp_path / "results.json").read_text() == "new"


def test_the_version_of_a_folder_changes_with_a_file_in_it(tmp_path):
    (tmp_path / "hosts.csv").write_text("one")
    version = FileVersion.of(tmp_path)
    assert FileVersion.of(tmp_path) == version

    (tmp_path / "hosts.csv").write_text("another")
    assert FileVersion.of(tmp_path) != version


@pytest.mark.parametrize("kind", ["tar", "gztar", "zstdtar", "zip"])
def test_an_archive_has_to_be_unpacked(kind, tmp_path):
    write_atomically(tmp_path / "cluster" / "pms.csv", "id,cpu\n")

    with pytest.raises(InputError, match="Unpack it"):
        read_text(shutil.make_archive(tmp_path / "bundle", kind, tmp_path / "cluster"))


def test_zstd_may_begin_with_a_skippable_frame(tmp_path):
    write_atomically(tmp_path / "a", b"\x50\x2a\x4d\x18\x01\0\0\0x" + compress("a.zst", b"text"))

    assert read_text(tmp_path / "a") == "text"
