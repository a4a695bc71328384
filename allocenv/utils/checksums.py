"""Checksums inside the JSON documents that we write and read back, where a changed digit would go unnoticed."""

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from allocenv.utils.errors import InputError
from allocenv.utils.hashing import checksum
from allocenv.utils.io import read_text

CHECKSUM = "checksum"


def with_checksum(document: Mapping[str, Any], editable: Collection[str] = ()) -> dict[str, Any]:
    """Return the document with a checksum of its fields, except those that users are meant to edit."""
    return {**document, CHECKSUM: _checksum(document, editable)}


def read_verified(path: str | Path, editable: Collection[str] = ()) -> dict[str, Any]:
    """Return the JSON object in a file, without its checksum. One that has none is accepted.

    Args:
        path: the file.
        editable: as it was given to `with_checksum`.

    Raises:
        InputError: the file is missing, holds no JSON object, or differs from what was written.
    """
    text = read_text(path)
    try:
        document = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(str(path), "content", str(error), "whole JSON: the file is damaged") from None
    if not isinstance(document, dict):
        raise InputError(str(path), "content", document, "a JSON object")

    if CHECKSUM in document and document[CHECKSUM] != _checksum(document, editable):
        expected = f'that of the content: the file is damaged (if you edited it, delete its field "{CHECKSUM}")'
        raise InputError(str(path), CHECKSUM, document[CHECKSUM], expected)
    document.pop(CHECKSUM, None)
    return document


def _checksum(document: Mapping[str, Any], editable: Collection[str]) -> str:
    """Return a checksum that survives reformatting: other indentation, sorted keys, or 1 for 1.0 as jq writes it."""
    text = json.dumps({key: value for key, value in document.items() if key not in (CHECKSUM, *editable)})
    content = json.loads(text, parse_float=_plain_number)
    return checksum(json.dumps(content, sort_keys=True))


def _plain_number(text: str) -> float:
    number = float(text)
    return int(number) if number.is_integer() else number
