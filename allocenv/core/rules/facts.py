"""`Facts`, the argument `s` of the hooks with which a subclass changes a problem's rules."""

from collections.abc import Mapping
from typing import Any, get_args

import numpy as np

from allocenv.utils.code.type_hints import hints_of
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

MEMORY_ADVICE = "To remember something, return it from `own_data`, and update it in `next_data`"


class Facts:
    """What is known about one episode at one moment, as read-only attributes. Print it to see names and shapes."""

    def __init__(self, values: dict[str, Any]) -> None:
        object.__setattr__(self, "__dict__", values)  # so that reading a fact runs no code of ours

    def __getattr__(self, name: str) -> Any:
        names = list(vars(self))
        raise AttributeError(f"`s` has no `{name}`{did_you_mean(name, names)}. It has {', '.join(names)}.", name=name)

    def __setattr__(self, name: str, value: object) -> None:
        raise UserError(f"`s.{name}` cannot be assigned. {MEMORY_ADVICE}.")

    def __delattr__(self, name: str) -> None:
        raise UserError(f"`s.{name}` cannot be deleted.")

    def __dir__(self) -> list[str]:
        return list(vars(self))

    def __repr__(self) -> str:
        def describe(value: Any) -> str:
            return f"{value.dtype} {list(value.shape)}" if isinstance(value, np.ndarray) else repr(value)

        return "\n".join(f"{name}: {describe(value)}" for name, value in vars(self).items())


class WatchedFacts(Facts):
    """Facts that add each name that is asked for to a set."""

    __slots__ = ("_names_read",)

    def __init__(self, values: dict[str, Any], names_read: set[str]) -> None:
        super().__init__(values)
        object.__setattr__(self, "_names_read", names_read)

    def __getattribute__(self, name: str) -> Any:
        if name[0] != "_":
            self._names_read.add(name)
        return super().__getattribute__(name)


def describe_facts(facts_class: type) -> dict[str, str]:
    """Return the shape and the meaning of each field of a NamedTuple, which its `Annotated` types give."""
    hints = hints_of(facts_class)
    return {name: get_args(hint)[1] for name, hint in hints.items()}


def freeze(values: Mapping[str, Any]) -> None:
    """Protect the arrays among the values from writes. Several hooks, and copies of an episode, share them."""
    for value in values.values():
        if isinstance(value, np.ndarray):
            value.setflags(write=False)
