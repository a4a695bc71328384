"""Opening a trace file that is compressed, or that lies in a tar or zip archive.

Both are detected from the first bytes, not from the name. Nothing is extracted to the disk.
"""

import tarfile
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedReader
from pathlib import PurePath
from typing import IO, cast

from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.compressed import is_decompression_error, open_decompressed
from allocenv.utils.files.folders import COMPANION_NAME
from allocenv.utils.files.io import TAR_MAGIC_POSITION, TAR_MAGICS, ZIP_MAGIC, unreadable

READ_BYTES = 1 << 16


@contextmanager
def open_trace(path: str) -> Iterator[tuple[str, IO[bytes]]]:
    """Open a trace file, or the first trace in an archive. Give its name and its decompressed content.

    Raises:
        InputError: the file is missing, unreadable, truncated or damaged, or is an archive without a trace.
    """
    with _as_input_errors(path), _open_traces(path) as traces:
        trace = next(traces, None)
        if trace is None:
            raise InputError(path, "traces in the archive", 0, "one")
        yield trace


def validate_single_trace(path: str) -> None:
    """Raise InputError if the file is an archive of several traces. A tar archive is read to its end for this."""
    with _as_input_errors(path), _open_traces(path) as traces:
        first_name, _ = next(traces, ("", None))
        for name, _ in traces:
            expected = "only one trace; unpack the archive and name one of its files"
            raise InputError(path, "files in the archive", [first_name, name], expected)


@contextmanager
def _open_traces(path: str) -> Iterator[Iterator[tuple[str, IO[bytes]]]]:
    """Give the name and content of each trace in a file. A content is readable until the next one is taken."""
    with open(path, "rb") as file, open_decompressed(file) as content:
        head = cast(BufferedReader, content).peek(tarfile.BLOCKSIZE)
        if head.startswith(ZIP_MAGIC) and content is file:
            with zipfile.ZipFile(file) as zip_archive:
                yield _zip_members(zip_archive)
        elif head.startswith(TAR_MAGICS, TAR_MAGIC_POSITION):
            with tarfile.open(fileobj=content, mode="r|", bufsize=READ_BYTES) as tar_archive:
                yield _tar_members(tar_archive, content)
        else:
            yield iter([(path, content)])


def _zip_members(archive: zipfile.ZipFile) -> Iterator[tuple[str, IO[bytes]]]:
    for member in archive.infolist():
        if member.is_dir() or _is_companion(member.filename):
            continue

        try:
            file = archive.open(member.filename)
        except RuntimeError as error:  # it is encrypted, or compressed by a method that Python lacks
            raise zipfile.BadZipFile(error) from None
        yield member.filename, open_decompressed(file)


def _tar_members(archive: tarfile.TarFile, content: IO[bytes]) -> Iterator[tuple[str, IO[bytes]]]:
    for member in archive:
        if member.isfile() and not _is_companion(member.name):
            yield member.name, open_decompressed(cast(IO[bytes], archive.extractfile(member)))

    # The checksum of the compressed data follows the end of the archive.
    while content.read(READ_BYTES):
        pass


def _is_companion(name: str) -> bool:
    return COMPANION_NAME.fullmatch(PurePath(name).name) is not None


@contextmanager
def _as_input_errors(path: str) -> Iterator[None]:
    """Turn read and decompression errors into an InputError that names the file."""
    try:
        yield
    except UserError:
        raise
    except Exception as error:
        if is_decompression_error(error) or isinstance(error, tarfile.TarError | zipfile.BadZipFile):
            expected = "a whole, undamaged gzip, bzip2, xz, zstd, tar or zip file"
            raise InputError(path, "compressed data", str(error), expected) from None
        if isinstance(error, OSError | ValueError):
            raise unreadable(path, error) from None
        raise
