"""TODO."""

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from hashlib import blake2b
from pathlib import Path
from typing import Any

import numpy as np


def checksum(content: str | Path) -> str:
    """Return the checksum of a text, or of a file's bytes, as 16 hexadecimal digits."""
    digest = blake2b(digest_size=8)
    if isinstance(content, str):
        digest.update(content.encode())
    else:
        with open(content, "rb") as file:
            while block := file.read(1 << 20):
                digest.update(block)
    return digest.hexdigest()


_SIZE = 8  # bytes: one chance in 10**9 that any two of 100,000 instances collide


def fingerprint(value: Any) -> str:
    """Return the content hash of a value, 16 hexadecimal digits.

    The value may hold arrays, numbers, strings, dataclasses, and tuples and mappings of them. Dataclass fields with
    `compare=False` are ignored.

    Raises:
        TypeError: the value holds anything else.
    """
    digest = blake2b(digest_size=_SIZE)
    _feed(digest, value)
    return digest.hexdigest()


def _feed(digest: Any, value: Any) -> None:
    if isinstance(value, np.ndarray):
        digest.update(f"{value.dtype.str}{value.shape}".encode())
        digest.update(np.ascontiguousarray(value).data)
    elif is_dataclass(value) and not isinstance(value, type):
        digest.update(type(value).__name__.encode())
        for each in fields(value):
            if each.compare:
                _feed(digest, getattr(value, each.name))
    elif isinstance(value, Mapping):
        for key in sorted(value):
            _feed(digest, (key, value[key]))
    elif isinstance(value, list | tuple | set | frozenset):
        digest.update(f"({len(value)}".encode())
        for each in sorted(value) if isinstance(value, set | frozenset) else value:
            _feed(digest, each)
    elif value is None or isinstance(value, bool | int | float | str | bytes | np.generic):
        digest.update(f"{type(value).__name__}:{value!r};".encode())
    else:
        raise TypeError(f"Expected arrays, numbers, texts and collections of them, got {type(value).__name__}.")
