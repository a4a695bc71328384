"""Input files with errors that name the place, atomic writes, the folder of real data, and the provenance of results.

Real data is read from `$ALLOCENV_DATA`, `../shared/data` beside the repository, or the user's data folder. Provenance
is the version, commit and machine of a run, and fingerprints of code and data.
"""

import gzip
import json
import lzma
import os
import re
import secrets
import zlib
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Any

from allocenv.utils.errors import InputError

MAX_BYTES = 1 << 30  # of decompressed text: a few compressed kilobytes could otherwise fill the memory
_PACKED: dict[bytes, Any] = {b"\x1f\x8b": gzip.open, b"\xfd7zXZ\x00": lzma.open}  # by their first bytes
_BINARY = re.compile(rb"[\x00-\x08\x0e-\x1f]")  # no text has these


def read_text(path: str | os.PathLike[str]) -> str:
    """Return the text of a file, as `read_content` and `decode_text` do."""
    return decode_text(os.fspath(path), read_content(path))


def read_json_object(path: str | os.PathLike[str]) -> dict[str, Any]:
    """Return the JSON object in a file that allocenv wrote. Raises InputError if it is missing or holds none."""
    text = read_text(path)
    try:
        document = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(os.fspath(path), "content", str(error), "complete JSON: the file is damaged") from None

    if not isinstance(document, dict):
        raise InputError(os.fspath(path), "content", document, "a JSON object")
    return document


def read_content(path: str | os.PathLike[str]) -> bytes:
    """Return the content of a file, decompressed if its first bytes are those of gzip or xz, whatever its name.

    Raises:
        InputError: the file is missing or unreadable, cut short, or over `MAX_BYTES`.
    """
    source = os.fspath(path)
    try:
        data = decompress(Path(source).read_bytes())
    except (EOFError, gzip.BadGzipFile, zlib.error, lzma.LZMAError) as error:
        raise InputError(source, "packed data", str(error), "a whole gzip or xz file") from None
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise InputError(source, "file", reason, "a file that can be read") from None
    if len(data) > MAX_BYTES:
        raise InputError(source, "size", f"over {MAX_BYTES} bytes", f"at most {MAX_BYTES} bytes of text")
    return data


def decode_text(source: str, data: bytes) -> str:
    """Return the text of content in UTF-8, in UTF-16 with its mark, or in the Windows encoding of western Europe.

    Raises:
        InputError: it is no text, or damaged.
    """
    try:
        return data.decode("utf-16" if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else "utf-8-sig")
    except UnicodeDecodeError as error:
        if data[: error.start].isascii() and not _BINARY.search(data):
            with suppress(UnicodeDecodeError):
                return data.decode("cp1252")
        if data.startswith(b"PK"):
            raise InputError(source, "content", "a workbook or archive", "text: save a sheet as CSV") from None
        found = data[error.start : error.start + 1]
        raise InputError(source, f"byte {error.start}", found, "UTF-8 text") from None


def decompress(data: bytes) -> bytes:
    """Decompress gzip or xz data, up to `MAX_BYTES` + 1 bytes; return other data unchanged."""
    for first, opened in _PACKED.items():
        if data.startswith(first):
            with opened(BytesIO(data)) as file:
                content: bytes = file.read(MAX_BYTES + 1)
                return content
    return data


def compress(name: str, content: bytes) -> bytes:
    """Compress the content if the file's name ends with .gz or .xz, unless it is compressed already."""
    if content.startswith(tuple(_PACKED)):
        return content
    if name.endswith(".gz"):
        return gzip.compress(content, compresslevel=6, mtime=0)
    return lzma.compress(content, preset=1) if name.endswith(".xz") else content


def write_atomically(path: str | os.PathLike[str], content: str | bytes) -> None:
    """Write a file atomically, so readers never see a partial one. Creates the folder."""
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    data = content.encode("utf-8") if isinstance(content, str) else content
    beside = path.with_name(f".{path.name}.{os.getpid()}.{secrets.token_hex(4)}")
    try:
        with open(beside, "xb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        os.replace(beside, path)
    except BaseException:
        beside.unlink(missing_ok=True)
        raise


def validate_folder(out: Path) -> None:
    """Raise ValueError if the folder of the option --out is a file, before a long run starts."""
    if out.exists() and not out.is_dir():
        raise ValueError(f"--out: expected a folder, got {out}, which is a file.")
