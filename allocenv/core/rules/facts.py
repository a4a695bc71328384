"""`Facts`, the argument `s` of the hooks with which a subclass changes a problem's rules."""

from collections.abc import Mapping
from typing import Any, get_args

import numpy as np

from allocenv.utils.code.type_hints import hints_of
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

MEMORY_ADVICE = "To remember something, return it from `own_data`, and update it in `next_data`"


class Facts:
    """What is known about one episode at one moment, as read-only attributes. Print it to see names and shapes.

    Attributes:
        names_read: the names that have been asked for so far.
    """

    names_read: set[str]

    def __init__(self, values: Mapping[str, Any]) -> None:
        attributes = self.__dict__
        attributes["_values"] = values
        attributes["names_read"] = set()

    def __getattr__(self, name: str) -> Any:
        values = self.__dict__.get("_values", {})  # a copy asks for attributes before it has any
        if name not in values:
            message = f"`s` has no `{name}`{did_you_mean(name, values)}. It has {', '.join(values)}."
            raise AttributeError(message, name=name)

        self.names_read.add(name)
        return values[name]

    def __setattr__(self, name: str, value: object) -> None:
        raise UserError(f"`s.{name}` cannot be assigned. {MEMORY_ADVICE}.")

    def __dir__(self) -> list[str]:
        return list(self._values)

    def __repr__(self) -> str:
        def describe(value: Any) -> str:
            return f"{value.dtype} {list(value.shape)}" if isinstance(value, np.ndarray) else repr(value)

        return "\n".join(f"{name}: {describe(value)}" for name, value in self._values.items())

    def imagine(self, **changes: Any) -> Facts:
        """Return the facts of a state that differs in these values. Both record their reads in the same set."""
        imagined = Facts({**self._values, **changes})
        vars(imagined)["names_read"] = self.names_read
        return imagined


def describe_facts(facts_class: type) -> dict[str, str]:
    """Return the shape and the meaning of each field of a NamedTuple, which its `Annotated` types give."""
    hints = hints_of(facts_class)
    return {name: get_args(hint)[1] for name, hint in hints.items()}


def freeze(values: Mapping[str, Any]) -> None:
    """Protect the arrays among the values from writes. Several hooks, and copies of an episode, share them."""
    for value in values.values():
        if isinstance(value, np.ndarray):
            value.setflags(write=False)
