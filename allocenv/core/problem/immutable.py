"""A base class that makes frozen dataclasses cheap to copy and to pickle."""

from dataclasses import fields
from typing import Any, Self


class Immutable:
    """Base class for frozen dataclasses whose cached properties depend only on their fields.

    Copying returns the same object, so copying an environment duplicates neither traces nor compiled code. Pickling
    stores only the fields; cached properties are recomputed on demand.
    """

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        return self

    def __getstate__(self) -> dict[str, Any]:
        return {field.name: getattr(self, field.name) for field in fields(self)}  # type: ignore[arg-type]

    def _with_attributes(self, **attributes: object) -> Self:
        """Return a copy that shares all cached properties, but has other values of some derived attributes."""
        copy = object.__new__(type(self))
        vars(copy).update(vars(self), **attributes)
        return copy
