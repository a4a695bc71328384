"""TODO."""

import reprlib
from typing import Any


class InputError(ValueError):
    """Error in an input file: one line with the file, the field, the value found and what was expected."""

    def __init__(self, source: str, field: str, found: object, expected: str) -> None:
        where, what = f"{one_line(source)}: {one_line(field)}", f"found {_SHORT.repr(_plain(found))}"
        super().__init__(f"{where}: {what}, expected {one_line(expected)}.")
        self._told = (source, field, found, expected)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._told


def _plain(found: object) -> object:
    """Return a NumPy scalar as a Python number, and bytes as text if they are."""
    if isinstance(found, bytes):
        try:
            return found.decode()
        except UnicodeDecodeError:
            return found
    return found.item() if type(found).__module__ == "numpy" and not getattr(found, "shape", ()) else found  # type: ignore[attr-defined]


def one_line(text: str, limit: int = 300) -> str:
    """Return the text with unprintable characters escaped, shortened in the middle."""
    if len(text) > limit:
        text = f"{text[: limit // 2]}...{text[-limit // 2 :]}"
    return text if text.isprintable() else "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def _short() -> reprlib.Repr:
    short = reprlib.Repr()
    short.maxstring = short.maxlong = short.maxother = 80
    return short


_SHORT = _short()
