"""Streaming access to trace files, which may be compressed with gzip, xz or zstd."""

import gzip
import lzma
import os
import zlib
from codecs import BOM_UTF8
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Protocol

import numpy as np

from allocenv.utils.errors import InputError
from allocenv.utils.io import unreadable

BLOCK_BYTES = 1 << 22
HEAD_BYTES = 1 << 14
MAX_LINE_BYTES = 1 << 20
ZSTD_READ_BYTES = 1 << 16

GZIP_MAGIC = b"\x1f\x8b"
XZ_MAGIC = b"\xfd7zXZ\x00"
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


def read_blocks(path: str, size: int = BLOCK_BYTES) -> Iterator[bytes]:
    """Yield the decompressed content in blocks. The compression is detected from the first bytes, not from the name.

    Raises:
        InputError: the file is missing or unreadable, or its compressed data is truncated or damaged.
    """
    with _as_input_errors(path), _open_decompressed(path) as file:
        while block := file.read(size):
            yield block


def read_head(path: str, size: int = HEAD_BYTES) -> bytes:
    """Return the first `size` bytes of the decompressed content."""
    return next(read_blocks(path, size), b"")


def read_first_lines(path: str) -> list[str]:
    """Return the lines in the first HEAD_BYTES of a text file. The list is never empty."""
    content = read_head(path)
    lines = content.decode("utf-8-sig", "replace").split("\n")
    last_line_is_partial = len(content) == HEAD_BYTES and len(lines) > 1
    return lines[:-1] if last_line_is_partial else lines


def read_line_blocks(path: str, header_lines: int | None) -> Iterator[tuple[int, bytes]]:
    """Yield blocks of whole lines, each with the number of its first line. An empty file gives one empty line.

    Args:
        path: a text file.
        header_lines: the number of lines to skip. With None, the first line is skipped if it has commas but no digits.

    Raises:
        InputError: the file cannot be read, or a line is longer than MAX_LINE_BYTES.
    """
    for first_line, text in _split_at_newlines(path):
        if first_line > 1:
            yield first_line, text
            continue

        text_without_bom = text.removeprefix(BOM_UTF8)
        if header_lines is None:
            header_lines = int(_is_header(text_without_bom.partition(b"\n")[0]))
        yield first_line + header_lines, text_without_bom.split(b"\n", header_lines)[-1]


def count_lines(text: bytes) -> int:
    """Return the number of newlines. NumPy counts them several times faster than `bytes.count` does."""
    return int(np.count_nonzero(np.frombuffer(text, np.uint8) == ord("\n")))


def uncompressed_name(path: str) -> str:
    """Return the file's name without its folder and compression suffix."""
    name = os.path.basename(path)
    for suffix in (".gz", ".xz", ".zst"):
        name = name.removesuffix(suffix)
    return name


def _split_at_newlines(path: str) -> Iterator[tuple[int, bytes]]:
    next_line = 1
    partial_line = b""
    for block in read_blocks(path):
        data = partial_line + block
        end = data.rfind(b"\n") + 1
        partial_line = data[end:]
        if len(partial_line) > MAX_LINE_BYTES:
            line = next_line + count_lines(data)
            raise InputError(path, f"line {line}", partial_line[:40], f"under {MAX_LINE_BYTES} bytes")

        if end > 0:
            yield next_line, data[:end]
            next_line += count_lines(data)

    if partial_line or next_line == 1:
        yield next_line, partial_line + b"\n"


def _is_header(line: bytes) -> bool:
    return b"," in line and not any(digit in line for digit in b"0123456789")


class _Readable(Protocol):
    def read(self, size: int, /) -> bytes: ...


@contextmanager
def _open_decompressed(path: str) -> Iterator[_Readable]:
    with open(path, "rb") as file:
        first_bytes = file.peek(8)
        if first_bytes.startswith(GZIP_MAGIC):
            with gzip.GzipFile(fileobj=file) as gzip_file:
                yield gzip_file
        elif first_bytes.startswith(XZ_MAGIC):
            with lzma.LZMAFile(file) as xz_file:
                yield xz_file
        elif first_bytes.startswith(ZSTD_MAGIC):
            yield _ZstdFile(file)
        else:
            yield file


class _ZstdFile:
    """Reads a zstd file of one or more frames. Like `gzip`, it raises EOFError if the file is truncated."""

    def __init__(self, file: IO[bytes]) -> None:
        import zstandard

        self._file = file
        self._decompressor = zstandard.ZstdDecompressor()
        self._frame = self._decompressor.decompressobj()
        self._inside_frame = False
        self._buffer = b""

    def read(self, size: int) -> bytes:
        while len(self._buffer) < size:
            compressed = self._file.read(ZSTD_READ_BYTES)
            if not compressed:
                if self._inside_frame:
                    raise EOFError("the file ends inside a zstd frame")
                break
            self._decompress(compressed)

        block = self._buffer[:size]
        self._buffer = self._buffer[size:]
        return block

    def _decompress(self, compressed: bytes) -> None:
        while compressed:
            self._buffer += self._frame.decompress(compressed)
            self._inside_frame = not self._frame.eof
            if self._inside_frame:
                return

            compressed = self._frame.unused_data
            self._frame = self._decompressor.decompressobj()


@contextmanager
def _as_input_errors(path: str) -> Iterator[None]:
    """Turn read and decompression errors into an InputError that names the file."""
    try:
        yield
    except InputError:
        raise
    except Exception as error:
        if _is_decompression_error(error):
            raise InputError(path, "compressed data", str(error), "a whole, undamaged gzip, xz or zstd file") from None
        if isinstance(error, OSError | ValueError):
            raise unreadable(path, error) from None
        raise


def _is_decompression_error(error: Exception) -> bool:
    is_zstd_error = type(error).__name__ == "ZstdError"  # zstandard is imported only for files that need it
    return is_zstd_error or isinstance(error, EOFError | gzip.BadGzipFile | zlib.error | lzma.LZMAError)
