"""The file formats of rollout logs: CSV, JSON lines, a JSON list and Parquet, each optionally compressed."""

import json
from collections.abc import Iterator, Mapping
from typing import TypeAlias

from allocenv.utils.code.imports import require
from allocenv.utils.errors import InputError
from allocenv.utils.files.io import decode_text, read_content
from allocenv.utils.files.tables import read_json_lines, read_records

PARQUET_MAGIC = b"PAR1"

Lines: TypeAlias = Iterator[tuple[int, Mapping[str, object]]]  # (line number, cells by column name)


def read_lines(source: str) -> Lines:
    """Return the lines of a file. Its first bytes determine the format, not its name.

    Raises:
        InputError: the file cannot be read or is malformed.
    """
    data = read_content(source)
    if data.startswith(PARQUET_MAGIC):
        return _parquet_rows(source, data)

    text = decode_text(source, data)
    first_character = text.lstrip()[:1]
    if first_character == "{":
        return read_json_lines(source, text)
    if first_character == "[":
        return _json_list(source, text)
    return read_records(source, text)


def _parquet_rows(source: str, data: bytes) -> Lines:
    require("pyarrow", extra="parquet", purpose=f"{source}: a Parquet file")
    from pyarrow import ArrowException, BufferReader
    from pyarrow.parquet import read_table

    try:
        rows = read_table(BufferReader(data)).to_pylist()
    except (ArrowException, OSError) as error:
        raise InputError(source, "content", str(error), "a Parquet file") from None
    return enumerate(rows, 1)


def _json_list(source: str, text: str) -> Lines:
    """Yield the entries of a JSON list, numbered as if each had a line of its own."""
    try:
        entries = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(source, "content", str(error), "a JSON list") from None

    for line, entry in enumerate(entries, 1):
        if not isinstance(entry, dict):
            raise InputError(source, f"line {line}", entry, "a JSON object")
        yield line, entry
