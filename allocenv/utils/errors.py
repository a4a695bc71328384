"""Errors that the user can put right, reported in one line. Any other error is a bug, and keeps its traceback."""

import errno
import reprlib
import sys
import traceback
from typing import Self

import numpy as np

MAX_VALUE_LENGTH = 80
MAX_STATEMENT_LENGTH = 600

#: These errors describe the disk, whoever's code has met them.
_DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO)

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
        self.field = field
        self._arguments = (source, field, found, expected)

    @classmethod
    def saying(cls, source: str, statement: str, field: str = "") -> Self:
        """Return the error "SOURCE: STATEMENT.", for a fault that has no offending value, such as a missing file."""
        error = cls(source, field, None, "")
        error.args = (f"{one_line(source)}: {one_line(statement, MAX_STATEMENT_LENGTH).removesuffix('.')}.",)
        return error

    def with_source(self, source: str) -> Self:
        """Return the same error, attributed to another source."""
        old_source, *details = self._arguments
        error = type(self)(source, *details)  # type: ignore[arg-type]
        error.args = (one_line(source) + str(self).removeprefix(one_line(old_source)),)
        return error

    def __reduce__(self) -> tuple[type, tuple[object, ...], dict[str, object]]:
        return type(self), self._arguments, {"args": self.args}  # pickling lets a worker raise this error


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


class WriteError(OSError):
    """A file could not be written, for example because the disk is full. Its previous content is intact."""

    def __str__(self) -> str:
        return f"{self.filename} could not be written: {reason_of(self)}."


def reason_of(error: Exception) -> str:
    """Return the system's reason for an error as part of a sentence, such as `permission denied`."""
    reason = getattr(error, "strerror", None) or str(error)
    return reason[:1].lower() + reason[1:]


def is_bug(error: BaseException) -> bool:
    """Return whether an error needs its traceback, because it is a fault of neither the input nor the machine.

    An OSError counts as a bug if other code than ours has made the failing call: only the traceback shows which.
    """
    if isinstance(error, UserError):
        return False
    if not isinstance(error, OSError):
        return True
    return error.errno not in _DISK_ERRORS and packages_passed(error)[-1:] != ["allocenv"]


def packages_passed(error: BaseException) -> list[str]:
    """Return the top-level package of each frame in a traceback, innermost last, without the standard library."""
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    packages = [module.partition(".")[0] for module in modules]
    return [package for package in packages if package not in sys.stdlib_module_names]


def one_line(text: str, limit: int = 300) -> str:
    """Return the text with unprintable characters escaped, and shortened in the middle to about `limit` characters."""
    if len(text) > limit:
        text = f"{text[: limit // 2]}...{text[-limit // 2 :]}"
    return printable(text)


def printable(text: str) -> str:
    """Return the text with line breaks and other unprintable characters escaped, as in `\\n`."""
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
