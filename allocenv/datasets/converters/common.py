"""Problem-independent converters and shared helpers."""

import json
from collections.abc import Callable, Iterable, Mapping

type Originals = Mapping[str, bytes]  # path in the repository -> content
type Converter = Callable[[Originals], list[bytes]]


def copy(originals: Originals) -> list[bytes]:
    """Return each original unchanged."""
    return list(originals.values())


def compact_json(originals: Originals) -> list[bytes]:
    """Return each JSON document without whitespace between its tokens."""
    return [json.dumps(json.loads(text), separators=(",", ":")).encode() for text in originals.values()]


def to_csv(header: str, rows: Iterable[Iterable[object]]) -> bytes:
    """Return a CSV file of values that need no quoting."""
    lines = [header, *(",".join(map(str, row)) for row in rows)]
    return ("\n".join(lines) + "\n").encode()
