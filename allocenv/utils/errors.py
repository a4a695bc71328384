"""Errors in a user's input, reported in one line."""

import reprlib

import numpy as np

MAX_VALUE_LENGTH = 80

_SHORT_REPR = reprlib.Repr()
_SHORT_REPR.maxstring = MAX_VALUE_LENGTH
_SHORT_REPR.maxlong = MAX_VALUE_LENGTH
_SHORT_REPR.maxother = MAX_VALUE_LENGTH


class UserError(ValueError):
    """Something that the user can put right: a bad file, option or argument. The message says how, in one line."""


class InputError(UserError):
    """An error in an input file. Its message is "SOURCE: FIELD: found VALUE, expected EXPECTED."

    Args:
        source: the file name.
        field: the location in the file, such as a key or a line.
        found: the offending value, which is shortened if it is long.
        expected: what would be valid, and what to do about it.
    """

    def __init__(self, source: str, field: str, found: object, expected: str) -> None:
        value = _SHORT_REPR.repr(_as_builtin(found))
        super().__init__(f"{one_line(source)}: {one_line(field)}: found {value}, expected {one_line(expected)}.")
        self._arguments = (source, field, found, expected)

    def __reduce__(self) -> tuple[type, tuple[object, ...]]:
        return type(self), self._arguments  # so that it can be raised in a worker process


class FieldError(UserError):
    """An invalid field, raised by a dataclass's `__post_init__`. `validation.convert` reports it under its key.

    Args:
        field: the name of the field.
        expected: a description of the valid values.
    """

    def __init__(self, field: str, expected: str) -> None:
        super().__init__(field, expected)
        self.field = field
        self.expected = expected

    def __str__(self) -> str:
        return f"{self.field}: expected {self.expected}."


class ArgumentError(UserError):
    """An invalid argument to a public function.

    The message refers to keyword arguments in backticks, as in `out` or `engine='ray'`. The command line rewrites them
    as flags.
    """


def one_line(text: str, limit: int = 300) -> str:
    """Return the text with unprintable characters escaped, and shortened in the middle to about `limit` characters."""
    if len(text) > limit:
        text = f"{text[: limit // 2]}...{text[-limit // 2 :]}"
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)


def _as_builtin(value: object) -> object:
    """Return a NumPy scalar as a Python number, and bytes as a string if they are text."""
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return value

    if isinstance(value, np.generic | np.ndarray) and value.ndim == 0:
        return value.item()
    return value
