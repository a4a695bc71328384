"""The content of a mission file after reading."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import InputError

PARTS_PER_UNIT = 1000  # amounts are scaled to thousandths if any is fractional
AMOUNT_FIELDS = ("abilities", "needs", "levels")


@dataclass
class MissionRecord:
    """One entity or task, indexed by field name; see `fields.py`."""

    source: str  # the file
    where: str  # the location in the file, such as `tasks[3]` or `line 5`
    values: dict[str, Any]  # all field values, including defaults
    given_fields: set[str] = field(default_factory=set)  # the fields that the file sets explicitly
    carried_fields: dict[str, str] = field(default_factory=dict)  # unknown fields, passed through as text
    is_break: bool = False  # a task that is done wherever its entity is; see `positions.py`

    def __getitem__(self, name: str) -> Any:
        return self.values[name]

    @property
    def position(self) -> tuple[float, float]:
        return self["x"], self["y"]

    @property
    def has_position(self) -> bool:
        return not self.given_fields.isdisjoint(("x", "y"))

    def error(self, name: str, value: object, expected: str) -> InputError:
        """Return an InputError for an invalid value in this record."""
        return InputError(self.source, f"{self.where}, {name}", value, expected)


@dataclass
class MissionFile:
    """A mission as it is written in the file. Each field is valid on its own, but fields may contradict each other."""

    source: str
    settings: dict[str, Any]  # the MISSION_FIELDS that the file sets; `name` and `carry` are always present
    entities: list[MissionRecord]
    tasks: list[MissionRecord]
    abilities: tuple[str, ...]  # the ability names; each of AMOUNT_FIELDS is a list in this order
    uses_clock_times: bool = False  # if so, all times are minutes since midnight
    separator: str = ","  # the CSV separator of the input tables

    @property
    def records(self) -> list[MissionRecord]:
        """The entities, followed by the tasks."""
        return [*self.entities, *self.tasks]

    def amounts(self, records: Sequence[MissionRecord], name: str) -> Array:
        """Return one of AMOUNT_FIELDS as whole numbers, [n, K], scaled to thousandths if any amount is fractional."""
        scale = PARTS_PER_UNIT if self._has_fractions() else 1
        amounts: Array = np.rint(np.array([record[name] for record in records]) * scale)
        return amounts

    def _has_fractions(self) -> bool:
        for record in self.records:
            for name in AMOUNT_FIELDS:
                if not all(float(amount).is_integer() for amount in record.values.get(name, ())):
                    return True
        return False
