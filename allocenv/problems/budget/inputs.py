"""Input of the allocator: numbers, prompt ids of any kind, which are mapped to 0, 1, 2, ..., and files of its state.

A state is arrays and strings, in .npz or .json, without pickle.
"""

import json
import os
import zipfile
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from io import BytesIO
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, LongArray
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.errors import InputError
from allocenv.utils.io import write_atomically

PromptId = str | int | tuple["PromptId", ...]
PLAIN = (str, int)
SHOWN = 60  # characters of an id in an error


class Found(NamedTuple):
    """Numbers of some prompts, and the new prompts among them, whose numbers follow the known ones."""

    numbers: LongArray  # [M]
    new: list[PromptId]


class PromptIds:
    """Known prompts and their numbers. An id is a string, an integer or a tuple of them, such as (data set, row)."""

    def __init__(self, known: Iterable[PromptId] = ()) -> None:
        self._number: dict[PromptId, int] = {}
        self.add(known)

    def __len__(self) -> int:
        return len(self._number)

    def add(self, new: Iterable[PromptId]) -> None:
        """Number the prompts that `find` returned as new."""
        for prompt in new:
            self._number.setdefault(prompt, len(self._number))

    def find(self, prompt_ids: Sequence[Any]) -> Found:
        """Look up distinct ids [M], in a list or an array, without adding new ones.

        Raises:
            ValueError: not a list, an invalid id, or one given twice.
        """
        ids = listed(prompt_ids)
        number, after = self._number, len(self._number)
        fresh: dict[PromptId, int] = {}
        numbers = []
        for prompt in ids:
            if type(prompt) not in PLAIN:
                prompt = _checked(prompt)
            at = number.get(prompt)
            numbers.append(fresh.setdefault(prompt, after + len(fresh)) if at is None else at)
        found = np.array(numbers, np.int64)
        if len(set(numbers)) < len(numbers):
            twice = next(prompt for i, prompt in enumerate(ids) if numbers[i] in numbers[:i])
            raise ValueError(f"Expected each prompt id once, got {shown(twice)} twice.")
        return Found(found, list(fresh))

    def to_json(self) -> str:
        """Return all ids in the order of their numbers; tuples become lists."""
        return json.dumps(list(self._number), ensure_ascii=False, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> "PromptIds":
        """Return the prompts that `to_json` wrote.

        Raises:
            ValueError: not a list of distinct ids.
        """
        found = json.loads(text)
        if type(found) is not list:
            raise ValueError("Expected a list of prompt ids.")
        known = [_checked(_tupled(prompt)) for prompt in found]
        made = cls(known)
        if len(made) < len(known):
            raise ValueError("Expected each prompt id once.")
        return made


def grouped(prompt_ids: Sequence[Any]) -> tuple[list[Any], LongArray]:
    """Return the distinct ids [G] in order of appearance, and the number of each row's id [T]."""
    number: dict[Any, int] = {}
    rows = listed(prompt_ids)
    try:
        group = np.array([number.setdefault(one, len(number)) for one in rows], np.int64)
    except TypeError:
        raise ValueError("Expected prompt ids: text, whole numbers or tuples of them.") from None
    return list(number), group


def shown(prompt: object) -> str:
    """Return an id for an error message, shortened."""
    text = repr(prompt)
    return text if len(text) <= SHOWN else f"{text[:SHOWN]}..."


def listed(prompt_ids: Any) -> list[Any]:
    """Return a list, an array or a tensor as a list. Raises ValueError for anything else."""
    if isinstance(prompt_ids, (str, bytes, dict)) or not (
        hasattr(prompt_ids, "tolist") or isinstance(prompt_ids, Iterable)
    ):
        raise ValueError(f"Expected prompt_ids: a list of text or whole numbers, got {shown(prompt_ids)}.")
    ids = prompt_ids.tolist() if hasattr(prompt_ids, "tolist") else list(prompt_ids)
    if type(ids) is not list:
        raise ValueError(f"Expected prompt_ids: a list of text or whole numbers, got {shown(ids)}.")
    return ids


class NumbersOfPrompts:
    """Validation of numbers [M], with errors that name the prompt."""

    def __init__(self, prompts: Sequence[Any], m: int) -> None:
        self.prompts, self.m = prompts, m

    def id(self, i: int) -> Any:
        """Return the prompt at place i."""
        return listed(self.prompts)[i]

    def whole(self, name: str, x: ArrayLike) -> LongArray:
        """Return the numbers as integers of at least 0."""
        given = self.numbers_above(name, x)
        self.check(given != np.floor(given), lambda i: f"{name}: a whole number, got {given[i]}")
        return given.astype(np.int64)

    def numbers_above(self, name: str, x: ArrayLike) -> Array:
        """Return the numbers, finite and at least 0."""
        try:
            given = np.asarray(x, np.float64)
        except (TypeError, ValueError):
            raise ValueError(f"Expected {name}: {self.m} numbers, got {shown(x)}.") from None
        if given.shape != (self.m,):
            raise ValueError(f"Expected {name}: {self.m} numbers, one for each prompt id, got shape {given.shape}.")
        self.check(~((given >= 0) & (given < np.inf)), lambda i: f"{name} of at least 0, got {given[i]}")
        return given

    def check(self, wrong: BoolArray, expected: Callable[[int], str]) -> None:
        """Raise ValueError for the first prompt that is wrong."""
        if wrong.any():
            i = int(np.argmax(wrong))
            raise ValueError(f"Expected {expected(i)} for prompt {shown(self.id(i))}.")


def checked_rewards(rewards: Any, n: int) -> Array:
    """Return the rewards [n] of a list, an array or a tensor on any device."""
    try:
        given = np.asarray(rewards.tolist() if hasattr(rewards, "tolist") else rewards, np.float64)
    except (TypeError, ValueError):
        raise ValueError(f"Expected rewards: {n} numbers, got {shown(rewards)}.") from None
    if given.shape != (n,):
        raise ValueError(f"Expected rewards: {n} numbers, one for each prompt id, got shape {given.shape}.")
    if np.isinf(given).any():
        i = int(np.argmax(np.isinf(given)))
        raise ValueError(f"Expected rewards: finite numbers, or NaN for none, got {given[i]} at index {i}.")
    return given


def check_tokens(total: float, least: float) -> None:
    """Raise ValueError unless `total` is a number of tokens that suffices for the minimum rollouts."""
    if isinstance(total, bool) or not isinstance(total, (int, float, np.number)) or not least <= total < np.inf:
        raise ValueError(f"Expected at least {least:g} tokens for the fewest rollouts, got {shown(total)}.")


def is_whole(x: object) -> bool:
    """Return whether this is a whole number and not a boolean."""
    if isinstance(x, (bool, np.bool_)):
        return False
    return isinstance(x, (int, np.integer)) or (isinstance(x, float) and x.is_integer())


def _checked(prompt: Any) -> PromptId:
    """Return the id in plain Python types, which are hashable and fit into JSON."""
    if isinstance(prompt, tuple):
        return tuple(_checked(part) for part in prompt)
    if isinstance(prompt, np.generic):
        prompt = prompt.item()
    if isinstance(prompt, str):
        return str(prompt)
    if isinstance(prompt, int) and type(prompt) is not bool:
        return int(prompt)
    raise ValueError(
        f"Expected a prompt id: text, a whole number or a tuple of them, got {shown(prompt)} ({type(prompt).__name__})."
    )


def _tupled(prompt: Any) -> Any:
    return tuple(_tupled(part) for part in prompt) if type(prompt) is list else prompt


Saved = dict[str, Array | str]
KINDS = "iufb"
NOT_OURS = (ValueError, KeyError, TypeError, AttributeError, EOFError, zipfile.BadZipFile, RuntimeError, zlib.error)


def write_state(path: str | os.PathLike[str], state: Saved) -> None:
    """Write the state atomically: JSON if the name ends with .json, else NPZ."""
    write_atomically(path, _json(state) if os.fspath(path).endswith(".json") else _npz(state))


def read_state(path: str | os.PathLike[str]) -> Saved:
    """Read a state that `write_state` wrote, bit for bit.

    Raises:
        InputError: the file cannot be read or has another format.
    """
    source = os.fspath(path)
    try:
        return from_plain(read_verified(source)) if source.endswith(".json") else _from_npz(Path(source).read_bytes())
    except InputError:
        raise
    except OSError as error:
        raise InputError(source, "file", error.strerror or str(error), "a file that can be read") from None
    except NOT_OURS as error:
        raise InputError(source, "content", str(error), "a state written by Allocator.save") from None


def _npz(state: Saved) -> bytes:
    packed = BytesIO()
    arrays = {
        f"text:{name}" if isinstance(value, str) else name: np.frombuffer(value.encode(), np.uint8)
        if isinstance(value, str)
        else value
        for name, value in state.items()
    }
    np.savez(packed, **arrays)  # type: ignore[arg-type]
    return packed.getvalue()


def _from_npz(data: bytes) -> Saved:
    # NumPy reads only as much as an array's header says, so it may never reach the checksum at the end.
    if damaged := zipfile.ZipFile(BytesIO(data)).testzip():
        raise ValueError(f"{damaged} is damaged")

    with np.load(BytesIO(data), allow_pickle=False) as packed:
        found = {name: packed[name] for name in packed.files}
    return {
        name.removeprefix("text:"): value.tobytes().decode() if name.startswith("text:") else value
        for name, value in found.items()
    }


def plain(state: Saved) -> dict[str, Any]:
    """Return the state as strings, numbers and lists."""
    return {
        name: value
        if isinstance(value, str)
        else {"type": value.dtype.str, "shape": list(value.shape), "data": value.ravel().tolist()}
        for name, value in state.items()
    }


def from_plain(state: Mapping[str, Any]) -> Saved:
    """Return the state that `plain` converted, bit for bit."""
    return {name: value if type(value) is str else _array(value) for name, value in state.items()}


def _json(state: Saved) -> str:
    return json.dumps(with_checksum(plain(state)), ensure_ascii=False) + "\n"


def _array(value: dict[str, Any]) -> Array:
    kind = np.dtype(str(value["type"]))
    if kind.kind not in KINDS:
        raise ValueError(f"array of {kind}")
    made: Array = np.array(value["data"], kind).reshape(value["shape"])
    return made
