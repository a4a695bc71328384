"""Checksums embedded in the JSON files we write and read back, to detect otherwise silent corruption."""

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from allocenv.utils.errors import InputError
from allocenv.utils.files.io import read_json_object
from allocenv.utils.hashing import checksum

CHECKSUM = "checksum"


def with_checksum(document: Mapping[str, Any], editable: Collection[str] = ()) -> dict[str, Any]:
    """Return the document with a checksum of its fields, except those that users are meant to edit."""
    return {**document, CHECKSUM: _checksum_of(document, editable)}


def verify_checksum(document: Mapping[str, Any], source: str, editable: Collection[str] = ()) -> None:
    """Raise InputError if a document has changed since `with_checksum`. Documents without a checksum are accepted."""
    if CHECKSUM in document and document[CHECKSUM] != _checksum_of(document, editable):
        expected = f'a matching checksum: the file is damaged (if you edited it, delete its field "{CHECKSUM}")'
        raise InputError(source, CHECKSUM, document[CHECKSUM], expected)


def read_verified(path: str | Path, editable: Collection[str] = ()) -> dict[str, Any]:
    """Return the JSON object in a file, without its checksum.

    Args:
        path: the file.
        editable: the fields that `with_checksum` was told to leave out.

    Raises:
        InputError: the file is missing, holds no JSON object, or differs from what was written.
    """
    document = read_json_object(path)
    verify_checksum(document, str(path), editable)
    document.pop(CHECKSUM, None)
    return document


def _checksum_of(document: Mapping[str, Any], editable: Collection[str]) -> str:
    """Return a checksum that survives reformatting, such as re-indenting, sorting keys, or jq writing 1.0 as 1."""
    text = json.dumps({key: value for key, value in document.items() if key not in (CHECKSUM, *editable)})
    content = json.loads(text, parse_float=_plain_number)
    return checksum(json.dumps(content, sort_keys=True))


def _plain_number(text: str) -> float:
    number = float(text)
    return int(number) if number.is_integer() else number
