"""Short content hashes of files, strings and instances."""

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from hashlib import blake2b
from pathlib import Path

import numpy as np

DIGEST_BYTES = 8  # one chance in 10**9 that any two of 100,000 instances collide
BLOCK_BYTES = 1 << 20

_SCALARS = (str, int, float, bytes, np.generic)


def checksum(content: str | bytes | Path) -> str:
    """Return the checksum of a string, of bytes or of a file's content, as 16 hexadecimal digits."""
    digest = blake2b(digest_size=DIGEST_BYTES)
    if isinstance(content, str):
        digest.update(content.encode(errors="surrogatepass"))
    elif isinstance(content, bytes):
        digest.update(content)
    else:
        with open(content, "rb") as file:
            while block := file.read(BLOCK_BYTES):
                digest.update(block)
    return digest.hexdigest()


def has_only_grown(path: Path, earlier_checksum: str) -> bool:
    """Return whether a file starts with the lines that it had when its `checksum` was taken."""
    digest = blake2b(digest_size=DIGEST_BYTES)
    with open(path, "rb") as file:
        for line in file:
            digest.update(line)
            if digest.hexdigest() == earlier_checksum:
                return True
    return False


def fingerprint(value: object) -> str:
    """Return the content hash of a value, as 16 hexadecimal digits.

    The value may contain arrays, numbers, strings, dataclasses and collections of these. Dataclass fields with
    `compare=False` are ignored.

    Raises:
        TypeError: the value contains any other type.
    """
    digest = blake2b(digest_size=DIGEST_BYTES)
    _update(digest, value)
    return digest.hexdigest()


def ignored_fields(value: object) -> dict[str, object]:
    """Return those fields of a dataclass that `fingerprint` leaves out, by name. Any other value has none."""
    if not is_dataclass(value):
        return {}
    return {field.name: getattr(value, field.name) for field in fields(value) if not field.compare}


def _update(digest: blake2b, value: object, name: str = "") -> None:
    if value is None or isinstance(value, _SCALARS):  # first, since an instance may have thousands of names
        digest.update(f"{type(value).__name__}:{value!r};".encode())
    elif isinstance(value, np.ndarray):
        digest.update(f"{value.dtype.str}{value.shape}".encode())
        digest.update(np.ascontiguousarray(value).data)
    elif is_dataclass(value) and not isinstance(value, type):
        digest.update(type(value).__name__.encode())
        for field in fields(value):
            if field.compare:
                _update(digest, getattr(value, field.name), field.name)
    elif isinstance(value, Mapping):
        for key in sorted(value):
            _update(digest, (key, value[key]))
    elif isinstance(value, set | frozenset):
        _update(digest, sorted(value))
    elif isinstance(value, list | tuple):
        digest.update(f"({len(value)}".encode())
        for element in value:
            _update(digest, element)
    else:
        found = type(value).__name__ + (f" as `{name}`" if name else "")
        raise TypeError(f"Expected arrays, numbers, strings and collections of them, got {found}.")
