"""Streaming access to the content of trace files, in blocks and in lines."""

import os
from codecs import BOM_UTF8, iterdecode
from collections.abc import Iterator
from itertools import chain, islice

import numpy as np

from allocenv.problems.storage.readers.archives import open_trace
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import COMPRESSION_SUFFIXES
from allocenv.utils.files.io import encoding_of

BLOCK_BYTES = 1 << 22
HEAD_BYTES = 1 << 14
MAX_LINE_BYTES = 1 << 20


def read_blocks(path: str, size: int = BLOCK_BYTES) -> Iterator[bytes]:
    """Yield the decompressed content in blocks.

    Raises:
        InputError: the file is missing or unreadable, or its compressed data is truncated or damaged.
    """
    with open_trace(path) as (_, file):
        while block := file.read(size):
            yield block


def read_head(path: str, size: int = HEAD_BYTES) -> bytes:
    """Return the first `size` bytes of the decompressed content."""
    return next(read_blocks(path, size), b"")


def read_first_lines(path: str) -> list[str]:
    """Return the lines in the first HEAD_BYTES of a text file. The list is never empty."""
    block, *later_blocks = islice(_read_text_blocks(path, HEAD_BYTES), 2)
    lines = block.decode(errors="replace").split("\n")
    last_line_is_partial = later_blocks and len(lines) > 1
    return lines[:-1] if last_line_is_partial else lines


def read_line_blocks(path: str, header_lines: int) -> Iterator[tuple[int, bytes]]:
    """Yield blocks of whole lines in UTF-8, each with the number of its first line. An empty file gives one empty line.

    Args:
        path: a text file.
        header_lines: the number of lines to skip.

    Raises:
        InputError: the file cannot be read, or a line is longer than MAX_LINE_BYTES.
    """
    for first_line, text in _split_at_newlines(path):
        n_skipped = header_lines if first_line == 1 else 0
        yield first_line + n_skipped, text.split(b"\n", n_skipped)[-1]


def count_lines(text: bytes) -> int:
    """Return the number of newlines. NumPy counts them several times faster than `bytes.count` does."""
    return int(np.count_nonzero(np.frombuffer(text, np.uint8) == ord("\n")))


def uncompressed_name(path: str) -> str:
    """Return the name of the file, or of the trace in an archive, without its folder and compression suffix."""
    with open_trace(path) as (full_name, _):
        name = os.path.basename(full_name)

    for suffix in COMPRESSION_SUFFIXES:
        name = name.removesuffix(suffix)
    return name


def _split_at_newlines(path: str) -> Iterator[tuple[int, bytes]]:
    next_line = 1
    partial_line = b""
    for block in _read_text_blocks(path, BLOCK_BYTES):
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


def _read_text_blocks(path: str, size: int) -> Iterator[bytes]:
    """Yield at least one block of a text file, in UTF-8 without a byte order mark, and with newlines.

    Invalid bytes stay. They do no harm, since names are only compared, and a tracer may cut one within a character.
    """
    blocks = read_blocks(path, size)
    first = next(blocks, b"")
    if (encoding := encoding_of(first)) != "utf-8-sig":
        blocks = map(str.encode, iterdecode(chain([first], blocks), encoding, "replace"))
        first = next(blocks, b"")

    has_only_returns = b"\n" not in first and b"\r" in first[:-1]  # as in Excel's "CSV (Macintosh)"
    for block in chain([first.removeprefix(BOM_UTF8)], blocks):
        yield block.replace(b"\r", b"\n") if has_only_returns else block
