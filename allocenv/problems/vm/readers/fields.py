"""Typed access to the fields of JSON and CSV files, with errors that name the file and the field."""

import re
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal
from typing import Any

from allocenv.problems.vm.cluster.cluster import INT_MAX
from allocenv.utils.errors import InputError

MAX_NAME_LENGTH = 500
MAX_EXACT_INTEGER = 2**53  # larger JSON numbers lose digits in most programs

_NUMBER = re.compile(r"[+-]?(?:[0-9]{1,20}\.?[0-9]{0,20}|\.[0-9]{1,20})(?:[eE][+-]?[0-9]{1,2})?")


class Field:
    """One value of a parsed document, and its location in it.

    Methods that take `keys` read the member under that path, so `pod.text("spec", "nodeName")` reads `spec.nodeName`.
    A null counts as missing. Every method raises InputError if a value has the wrong type or range.

    Attributes:
        source: the name of the file.
        keys: the path from the parent to this value.
        value: the value as the parser returned it.
        parent: the enclosing field; None for the whole document.
    """

    __slots__ = ("keys", "parent", "source", "value")
    separator = "."  # between the location of this value and the name of a member

    def __init__(self, source: str, keys: tuple[str | int, ...], value: Any, parent: Field | None = None) -> None:
        self.source = source
        self.keys = keys
        self.value = value
        self.parent = parent

    @property
    def location(self) -> str:
        """The path in the document. It is only built for errors, which halves the reading time."""
        location = ""
        separator = ""
        if self.parent is not None:
            location = self.parent.location
            separator = self.parent.separator

        for key in self.keys:
            location += f"[{key}]" if type(key) is int else f"{separator}{key}"
        return location

    def error(self, expected: str) -> InputError:
        """Return an error reporting that this value is not what was `expected`."""
        return InputError(self.source, self.location, self.value, expected)

    def missing_error(self, key: str, expected: str) -> InputError:
        """Return an error reporting that the member `key` is missing."""
        return InputError(self.source, f"{self.location}.{key}", "nothing", expected)

    # --- Members ---

    def find(self, *keys: str) -> Field | None:
        """Return the member, or None if it is missing."""
        value = self.value
        for key in keys:
            if type(value) is not dict:
                raise self._not_an_object(keys)
            value = value.get(key)
            if value is None:
                return None
        return Field(self.source, keys, value, self)

    def require(self, *keys: str) -> Field:
        """Return the member, which must be present."""
        member = self.find(*keys)
        if member is not None:
            return member

        # Name the first key of the path that is missing.
        parent = self
        while (child := parent.find(keys[0])) is not None:
            parent = child
            keys = keys[1:]
        actual = "null" if keys[0] in parent.value else "nothing"
        raise InputError(self.source, f"{parent.location}.{keys[0]}", actual, "this field to be there")

    def members(self, *keys: str) -> dict[str, Field]:
        """Return an object's non-null members; empty if the object is missing."""
        parent = self.find(*keys)
        if parent is None:
            return {}
        if type(parent.value) is not dict:
            raise parent.error("an object")
        return {
            key: Field(self.source, (key,), value, parent) for key, value in parent.value.items() if value is not None
        }

    def elements(self, *keys: str) -> list[Field]:
        """Return the elements of a list; empty if the list is missing."""
        parent = self.find(*keys)
        if parent is None:
            return []
        if type(parent.value) is not list:
            raise parent.error("a list")
        return [Field(self.source, (i,), value, parent) for i, value in enumerate(parent.value)]

    def _not_an_object(self, keys: tuple[str, ...]) -> InputError:
        """Return the error for the first value on the path that has no members."""
        value = self.value
        depth = 0
        while type(value) is dict:
            value = value[keys[depth]]
            depth += 1
        return Field(self.source, keys[:depth], value, self).error("an object")

    # --- Text ---

    def text(self, *keys: str, max_length: int = MAX_NAME_LENGTH) -> str:
        """Return printable text; empty if it is missing."""
        # `find` is inlined here, since this method accounts for half of the reading time.
        value = self.value
        for key in keys:
            if type(value) is not dict:
                raise self._not_an_object(keys)
            value = value.get(key)
            if value is None:
                return ""

        # `isprintable` also rejects lone surrogates, which JSON allows but which cannot be written to a plan file.
        if type(value) is str and len(value) <= max_length and value.isprintable():
            return value
        raise self.require(*keys).error(f"printable text of at most {max_length} characters")

    def text_list(self, *keys: str) -> list[str]:
        """Return a list of strings; empty if it is missing."""
        return [element.text() for element in self.elements(*keys)]

    def text_map(self, *keys: str) -> dict[str, str]:
        """Return a string-to-string mapping, such as labels; empty if it is missing."""
        return {key: member.text() for key, member in self.members(*keys).items()}

    def name(self, *keys: str) -> str:
        """Return text that must be present and not empty."""
        if text := self.text(*keys):
            return text
        raise self.require(*keys).error("a name that is not empty")

    def as_text(self, *keys: str) -> str:
        """Return text, or an integer converted to text; empty if it is missing."""
        member = self.find(*keys)
        if member is not None and type(member.value) is int:
            return str(member.integer(-INT_MAX, INT_MAX))
        return self.text(*keys)

    # --- Booleans and numbers ---

    def flag(self, *keys: str, default: bool = False) -> bool:
        """Return true or false; `default` if it is missing."""
        member = self.find(*keys)
        if member is None:
            return default
        if type(member.value) is not bool:
            raise member.error("true or false")
        return member.value

    def decimal(self, low: float, high: float) -> Decimal:
        """Return this value as a number in the closed range, exactly as it is written."""
        text = repr(self.value) if type(self.value) in (int, float) else self.value
        if type(text) is str and _NUMBER.fullmatch(text):
            number = Decimal(text)
            if low <= number <= high:
                return number
        raise self.error(f"a number from {low} to {high}")

    def real(self, low: float, high: float) -> float:
        """Return this value as a float in the closed range."""
        return float(self.decimal(low, high))

    def integer(self, low: int, high: int) -> int:
        """Return this value as an integer in the closed range; 3.0 counts as 3."""
        if type(self.value) is int and low <= self.value <= high:
            return self.value

        number = self.decimal(low, high)
        if number % 1:
            raise self.error(f"a whole number from {low} to {high}")
        return int(number)

    def count(self, *keys: str, default: int = 0) -> int:
        """Return a non-negative integer; `default` if it is missing."""
        member = self.find(*keys)
        return default if member is None else member.integer(0, MAX_EXACT_INTEGER)

    def scaled(self, factor: int, *, round_up: bool) -> int:
        """Return this non-negative value times `factor`, rounded to an integer: cores as millicores, for example."""
        if type(self.value) is int and 0 <= self.value * factor <= INT_MAX:
            return self.value * factor

        number = self.decimal(0, INT_MAX // factor) * factor
        return int(number.to_integral_value(ROUND_CEILING if round_up else ROUND_FLOOR))


class CsvRow(Field):
    """One record of a CSV file, whose members are its cells."""

    __slots__ = ()
    separator = ", column "

    def __getitem__(self, column: str) -> str:
        """Return the cell, or an empty string if the file has no such column."""
        return str(self.value.get(column, ""))
