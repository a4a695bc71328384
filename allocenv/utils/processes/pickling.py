"""Sending objects to other processes, together with the classes and functions of a script or a notebook."""

import dataclasses
import io
import pickle
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import cloudpickle
from cloudpickle import Pickler

from allocenv.utils.code.imports import named_in_main
from allocenv.utils.errors import ArgumentError, UserError, one_line


class UnpicklableError(ArgumentError):
    """Something cannot be copied to another process, such as a lock, or the code of a module that has been edited."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason, remedy)
        self.reason = reason
        self.remedy = remedy

    def __str__(self) -> str:
        return f"`processes`: {self.reason}. {self.remedy}."


def refuse_edited(modules: Sequence[str]) -> None:
    """Raise UnpicklableError if there are any modules that a worker would import in another version."""
    if modules:
        others = f" (as has {', '.join(modules[1:])})" if modules[1:] else ""
        reason = f"{modules[0]} has been saved while Python was running{others}, so workers might run other code"
        raise UnpicklableError(reason, "A restart of Python brings the workers back")


@contextmanager
def sendable_errors() -> Iterator[None]:
    """In a worker, replace an error that would not arrive as itself, by one with its class's name and its text.

    Pickle calls an error's class with its message, which fails or garbles it if the class takes other arguments.
    """
    try:
        yield
    except BaseException as error:
        if _arrives_intact(error):
            raise
        if isinstance(error, UserError):
            raise UserError(str(error)) from error
        raise RuntimeError(f"{type(error).__name__}: {error}") from error


def _arrives_intact(error: BaseException) -> bool:
    try:
        copy = pickle.loads(cloudpickle.dumps(error))
        return type(copy) is type(error) and str(copy) == str(error)
    except Exception:
        return False


class Parcel[T]:
    """An object on its way to another process, which unpickles it only if it needs it, and so may spare its imports."""

    def __init__(self, value: T) -> None:
        self._value = value
        self._pickled: bytes | None = None  # set in a sealed parcel, which has no value yet

    def sealed(self) -> Parcel[T]:
        """Return a parcel with the object as it is now. Raises UnpicklableError if it cannot be sent."""
        return _sealed_parcel(self._pickled or _dumps(self._value))

    def open(self) -> T:
        """Return the object."""
        if self._pickled is not None:
            unpickler = pickle.Unpickler(io.BytesIO(self._pickled))

            # The definitions come first, since unpickling a config looks them up by name.
            for name, definition in unpickler.load().items():
                vars(sys.modules["__main__"]).setdefault(name, definition)
            self._value = unpickler.load()
            self._pickled = None
        return self._value

    def __reduce__(self) -> tuple[Any, ...]:
        return _sealed_parcel, (self.sealed()._pickled,)


def _sealed_parcel(pickled: bytes) -> Parcel[Any]:
    parcel = Parcel(None)
    parcel._pickled = pickled
    return parcel


def _dumps(value: object) -> bytes:
    """Pickle a value, and what configs have named as `__main__:name`, which the receiver could not import."""
    file = io.BytesIO()
    pickler = _Pickler(file)
    try:
        pickler.dump(named_in_main())
        pickler.dump(value)
    except (TypeError, AttributeError, RuntimeError, pickle.PicklingError) as error:
        found = f"your code holds something that cannot be sent to another process ({one_line(str(error), 200)})"
        raise UnpicklableError(found, "Use one process") from error
    return file.getvalue()


class _Pickler(Pickler):  # type: ignore[misc]
    def reducer_override(self, value: object) -> Any:
        if value is dataclasses.MISSING:  # a copy would pass for the default of a field
            return getattr, (dataclasses, "MISSING")
        return super().reducer_override(value)
