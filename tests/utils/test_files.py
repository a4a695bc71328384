"""Files are written atomically, and errors name the file in one line."""

import gzip
import os
import pickle
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically
from allocenv.utils.paths import cache_folder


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


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "cp1252"])
def test_text_is_read_in_the_encodings_of_windows(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "a").write_bytes("Müller – 5 €".encode(encoding))

    assert read_text(tmp_path / "a") == "Müller – 5 €"


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (None, "there is no such file"),
        (gzip.compress(b"x" * 1000, mtime=0)[:-9], "a complete gzip or xz file"),
        (b"\x1f\x8b", "a complete gzip or xz file"),
        (b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\xff\xff\xff", "a complete gzip or xz file"),
        (b"abc\xff\x00def", "byte 3"),
        ("Müller, Hô".encode()[:-1], "byte 10"),
    ],
)
def test_an_unreadable_file_is_named(tmp_path: Path, content: bytes | None, expected: str) -> None:
    path = tmp_path / "a.json"
    if content is not None:
        path.write_bytes(content)

    with pytest.raises(InputError, match=expected) as caught:
        read_text(path)
    assert str(caught.value).startswith(str(path))


@pytest.mark.parametrize("path", ["nul\x00byte", "x" * 5000, "."])
def test_an_invalid_path_is_refused(path: str) -> None:
    with pytest.raises(InputError, match=r"the file cannot be read|this is a folder"):
        read_text(path)


def test_an_error_is_one_short_printable_line_whatever_its_parts() -> None:
    error = InputError("a\nb", "c\x00", ["x" * 9999, {"deep": [[[[[[[1]]]]]]]}], "\ud800" * 5000)

    assert str(error).isprintable()
    assert len(str(error)) < 2500


def test_an_error_can_be_pickled() -> None:
    error = InputError("file", "field", 1, "two")

    assert str(pickle.loads(pickle.dumps(error))) == str(error) == "file: field: found 1, expected two."


@pytest.fixture
def user_cache(tmp_path, monkeypatch):
    """The user's cache folder, which does not exist yet. The folder for temporary files is `tmp_path`."""
    monkeypatch.delenv("NUMBA_CACHE_DIR", raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path / "cache"


def test_kernels_are_cached_in_the_users_cache_folder(user_cache):
    assert cache_folder() == user_cache / "allocenv" / "kernels"


def test_without_a_cache_folder_kernels_are_cached_in_a_private_temporary_one(user_cache, tmp_path):
    user_cache.write_text("a file where the folder should be")

    folder = cache_folder()

    assert folder == tmp_path / f"allocenv-{os.getuid()}"
    assert folder.stat().st_mode & 0o777 == 0o700


def test_a_temporary_folder_that_others_can_write_to_is_not_used(user_cache):
    """Another user could put machine code there."""
    user_cache.write_text("a file where the folder should be")

    cache_folder().chmod(0o777)

    assert cache_folder() == user_cache / "allocenv" / "kernels"
