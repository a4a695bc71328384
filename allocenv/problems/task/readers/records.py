"""The content of a mission file after reading."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import InputError

PARTS_PER_UNIT = 1000  # amounts become thousandths if the file has fractions
AMOUNT_FIELDS = ("abilities", "needs", "levels")


@dataclass
class Record:
    """One entity or task. Index it with the name of a field; see `fields.py`."""

    source: str  # the file
    where: str  # the place in it, such as `tasks[3]` or `line 5`
    values: dict[str, Any]  # of all fields, with defaults for those that are not given
    given: set[str] = field(default_factory=set)  # the fields that the file has for this record
    carried: dict[str, str] = field(default_factory=dict)  # its unknown fields

    def __getitem__(self, name: str) -> Any:
        return self.values[name]

    @property
    def position(self) -> tuple[float, float]:
        return self["x"], self["y"]

    def error(self, name: str, value: object, expected: str) -> InputError:
        """Return the error for a value of one of this record's fields."""
        return InputError(self.source, f"{self.where}, {name}", value, expected)


@dataclass
class MissionFile:
    """A mission as it is written in the file. Each field is valid on its own, but fields may contradict each other."""

    source: str
    settings: dict[str, Any]  # the given fields of MISSION_FIELDS, and always `name` and `carry`
    entities: list[Record]
    tasks: list[Record]
    abilities: tuple[str, ...]  # their names; each field of AMOUNT_FIELDS is a list in this order
    clock: bool = False  # the file has clock times, so all times are minutes since midnight
    separator: str = ","  # of its tables

    @property
    def records(self) -> list[Record]:
        """The entities, followed by the tasks."""
        return [*self.entities, *self.tasks]

    def amounts(self, records: Sequence[Record], name: str) -> Array:
        """Return one of AMOUNT_FIELDS as whole numbers, [n, K]: in thousandths if the file has fractions."""
        scale = PARTS_PER_UNIT if self._has_fractions() else 1
        amounts: Array = np.rint(np.array([record[name] for record in records]) * scale)
        return amounts

    def _has_fractions(self) -> bool:
        for record in self.records:
            for name in AMOUNT_FIELDS:
                if not all(float(amount).is_integer() for amount in record.values.get(name, ())):
                    return True
        return False
