"""User-supplied prompt ids, and their mapping to the indices 0, 1, 2, ... of the allocator's arrays."""

import json
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, TypeAlias

import numpy as np

from allocenv.core import LongArray
from allocenv.utils.errors import UserError

PromptId: TypeAlias = str | int | tuple["PromptId", ...]

SIMPLE_ID_TYPES = (str, int)  # ids of exactly these types need no normalising
MAX_REPR_LENGTH = 60  # maximum characters shown for a value in an error message


class Lookup(NamedTuple):
    """The result of looking up M prompt ids."""

    indices: LongArray  # [M]  new prompts have the indices that `PromptIndex.add` will give them
    new_ids: list[PromptId]


class PromptIndex:
    """The known prompts, numbered in the order in which they were added.

    An id is a string, an integer or a tuple of these, such as (data set, row).
    """

    def __init__(self, prompt_ids: Iterable[PromptId] = ()) -> None:
        self._index_of: dict[PromptId, int] = {}
        self.add(prompt_ids)

    def __len__(self) -> int:
        return len(self._index_of)

    def add(self, new_ids: Iterable[PromptId]) -> None:
        """Add the prompts that `look_up` returned as new."""
        for prompt_id in new_ids:
            self._index_of.setdefault(prompt_id, len(self._index_of))

    def look_up(self, prompt_ids: Sequence[Any]) -> Lookup:
        """Return the indices of distinct prompts, given as a list, array or tensor. New ones are not added.

        Raises:
            ValueError: the argument is not a list, or an id is invalid or occurs twice.
        """
        ids = as_list(prompt_ids)
        known_indices = self._index_of
        new_indices: dict[PromptId, int] = {}
        indices = []

        for prompt_id in ids:
            if type(prompt_id) not in SIMPLE_ID_TYPES:
                prompt_id = _normalise(prompt_id)
            index = known_indices.get(prompt_id)
            if index is None:
                index = new_indices.setdefault(prompt_id, len(known_indices) + len(new_indices))
            indices.append(index)

        if len(set(indices)) < len(indices):
            duplicate = next(ids[i] for i, index in enumerate(indices) if index in indices[:i])
            raise UserError(f"Expected each prompt id once, got {short_repr(duplicate)} twice.")
        return Lookup(np.array(indices, np.int64), list(new_indices))

    def to_json(self) -> str:
        """Return all ids in the order of their indices. Tuples become lists."""
        return json.dumps(list(self._index_of), ensure_ascii=False, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> "PromptIndex":
        """Return the index that `to_json` wrote. Raises ValueError if the text is not a list of distinct ids."""
        entries = json.loads(text)
        if type(entries) is not list:
            raise UserError("Expected a list of prompt ids.")

        index = cls(_normalise(_lists_to_tuples(entry)) for entry in entries)
        if len(index) < len(entries):
            raise UserError("Expected each prompt id once.")
        return index


def group_by_prompt(prompt_ids: Sequence[Any]) -> tuple[list[Any], LongArray]:
    """Group T rollouts by their prompt ids.

    Returns:
        The G distinct ids in the order of their first appearance, and each rollout's index into them, [T].
    """
    ids = as_list(prompt_ids)
    group_of: dict[Any, int] = {}
    try:
        groups = [group_of.setdefault(prompt_id, len(group_of)) for prompt_id in ids]
    except TypeError:  # not hashable
        raise UserError("Expected prompt ids: strings, integers or tuples of these.") from None
    return list(group_of), np.array(groups, np.int64)


def as_list(ids: object) -> list[Any]:
    """Return an iterable, array or tensor of ids as a list. Raises ValueError for anything else, such as one id."""
    if hasattr(ids, "tolist"):
        ids = ids.tolist()
        if isinstance(ids, list):
            return ids
    elif isinstance(ids, Iterable) and not isinstance(ids, (str, bytes, dict)):
        return list(ids)
    raise UserError(f"Expected prompt_ids: a list of strings or integers, got {short_repr(ids)}.")


def short_repr(value: object) -> str:
    """Return `repr(value)`, shortened for an error message. A prompt id may be the prompt's whole text."""
    text = repr(value)
    return text if len(text) <= MAX_REPR_LENGTH else f"{text[:MAX_REPR_LENGTH]}..."


def _normalise(prompt_id: object) -> PromptId:
    """Return the id in Python's built-in types, which are hashable and can be written as JSON."""
    if isinstance(prompt_id, tuple):
        return tuple(_normalise(part) for part in prompt_id)

    if isinstance(prompt_id, np.generic):
        prompt_id = prompt_id.item()
    if isinstance(prompt_id, str):
        return str(prompt_id)
    if isinstance(prompt_id, int) and not isinstance(prompt_id, bool):
        return int(prompt_id)

    actual = f"{short_repr(prompt_id)} ({type(prompt_id).__name__})"
    raise UserError(f"Expected a prompt id: a string, an integer or a tuple of these, got {actual}.")


def _lists_to_tuples(entry: object) -> object:
    if isinstance(entry, list):
        return tuple(_lists_to_tuples(part) for part in entry)
    return entry
