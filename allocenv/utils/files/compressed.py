"""Compressed data: gzip, bzip2, xz and zstd. A reader tells them by their first bytes, and a writer by the name."""

import bz2
import gzip
import lzma
import sys
import zlib
from io import BufferedReader, BytesIO
from types import ModuleType
from typing import IO, cast

from allocenv.utils.errors import UserError
from allocenv.utils.limits import FILE_BYTES

COMPRESSION_SUFFIXES = (".gz", ".bz2", ".xz", ".zst")

_GZIP_MAGIC = b"\x1f\x8b"
_BZIP2_MAGICS = tuple(b"BZh%d" % level for level in range(1, 10))
_XZ_MAGIC = b"\xfd7zXZ\x00"
_ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
_ZSTD_SKIPPABLE_MAGICS = tuple(bytes([first, 0x2A, 0x4D, 0x18]) for first in range(0x50, 0x60))  # as pzstd begins


def require_zstd(purpose: str) -> ModuleType:
    """Return `compression.zstd`. Raises UserError, whose subject is the `purpose`, if Python lacks it."""
    try:
        from compression import zstd
    except ImportError:
        remedy = "Use one from python.org, uv or conda, or build it again with libzstd's headers installed"
        raise UserError(f"{purpose} needs compression.zstd, which this Python lacks. {remedy}.") from None
    return zstd


def open_decompressed(file: IO[bytes]) -> IO[bytes]:
    """Return the decompressed content of a buffered file, or the file itself if it is not compressed."""
    head = cast(BufferedReader, file).peek(len(_XZ_MAGIC))
    if head.startswith(_GZIP_MAGIC):
        return cast(IO[bytes], gzip.GzipFile(fileobj=file, mode="rb"))
    if head.startswith(_BZIP2_MAGICS):
        return bz2.BZ2File(file)
    if head.startswith(_XZ_MAGIC):
        return lzma.LZMAFile(file)
    if head.startswith((_ZSTD_MAGIC, *_ZSTD_SKIPPABLE_MAGICS)):
        zstd = require_zstd(f"Reading {getattr(file, 'name', 'this data')}")
        return cast(IO[bytes], zstd.ZstdFile(file))
    return file


def decompress(data: bytes) -> bytes:
    """Decompress data, up to one byte more than `FILE_BYTES`. Other data is returned unchanged."""
    with BufferedReader(BytesIO(data)) as file, open_decompressed(file) as content:
        return data if content is file else content.read(FILE_BYTES.maximum + 1)


def compress(name: str, content: bytes) -> bytes:
    """Compress the content of a file whose name ends with .gz, .xz or .zst, unless it is compressed already."""
    if content.startswith((_GZIP_MAGIC, _XZ_MAGIC, _ZSTD_MAGIC)):
        return content
    if name.endswith(".gz"):
        return gzip.compress(content, compresslevel=6, mtime=0)
    if name.endswith(".xz"):
        return lzma.compress(content, preset=1)
    if name.endswith(".zst"):
        return cast(bytes, require_zstd(f"Writing {name}").compress(content))
    return content


def is_decompression_error(error: Exception) -> bool:
    """Return whether the error says that compressed data is truncated or damaged."""
    is_bzip2_error = type(error) is OSError and error.errno is None  # bz2 has no class of its own
    is_zstd_error = isinstance(error, getattr(sys.modules.get("compression.zstd"), "ZstdError", ()))
    is_other = isinstance(error, EOFError | gzip.BadGzipFile | zlib.error | lzma.LZMAError)
    return is_bzip2_error or is_zstd_error or is_other
