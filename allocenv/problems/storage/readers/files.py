"""Streaming access to the content of trace files, in blocks and in lines."""

import os
from codecs import BOM_UTF8
from collections.abc import Iterator

import numpy as np

from allocenv.problems.storage.readers.archives import open_trace
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import COMPRESSION_SUFFIXES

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
    """Return the name of the file, or of the trace in an archive, without its folder and compression suffix."""
    with open_trace(path) as (full_name, _):
        name = os.path.basename(full_name)

    for suffix in COMPRESSION_SUFFIXES:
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
