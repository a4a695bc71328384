"""Convert what a trainer passes to `Allocator` into arrays. Failures raise UserError with a one-line message."""

import math
import reprlib
from contextlib import suppress
from hashlib import blake2b
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, IntArray, LongArray
from allocenv.utils.errors import UserError

INTEGER_KINDS = "iu"
NUMBER_KINDS = "iufb"


def whole_number(name: str, value: object, minimum: int, maximum: float = math.inf) -> int:
    """Return an integer argument that lies within the limits."""
    if isinstance(value, bool) or not isinstance(value, int | np.integer) or not minimum <= value <= maximum:
        limits = f"of at least {minimum}" if maximum == math.inf else f"from {minimum} to {maximum}"
        raise UserError(f"Expected {name}: a whole number {limits}, got {reprlib.repr(value)}.")
    return int(value)


def source_numbers(sources: ArrayLike | None, n_prompts: int) -> IntArray:
    """Return each prompt's source as a number from 0, [n_prompts]."""
    if sources is None:
        return np.zeros(n_prompts, np.int32)

    return _label_numbers("sources", sources, n_prompts)


def first_rows(ids: ArrayLike | None, sources: IntArray) -> LongArray:
    """Return the first row that has the same id and the same one of the `source_numbers` as each row, [n_prompts]."""
    n_prompts = len(sources)
    if ids is None:
        return np.arange(n_prompts)

    numbers = _label_numbers("ids", ids, n_prompts)
    if None in _as_list(ids):
        raise UserError(f"Expected ids: one for every row, got None at index {_as_list(ids).index(None)}.")

    # Most data sets count their questions from 0, so an id means nothing outside its source.
    keys = sources.astype(np.int64) * n_prompts + numbers
    _, first_row_of_question, questions = np.unique(keys, return_index=True, return_inverse=True)
    return np.asarray(first_row_of_question[questions], np.int64)


def label_digest(labels: ArrayLike | None) -> str:
    """Return a hash of the rows' ids or sources in their order, whatever holds them; empty if there are none."""
    if labels is None:
        return ""

    digest = blake2b()
    for label in _as_list(labels):
        digest.update(f"{label}\0".encode(errors="surrogatepass"))
    return digest.hexdigest()


def rows(values: ArrayLike, n_prompts: int) -> LongArray:
    """Return a list, array or tensor of rows of the data set as an array."""
    array = _as_vector("rows", values, INTEGER_KINDS, "whole numbers").astype(np.int64)
    _require("rows", array, (array >= 0) & (array < n_prompts), f"from 0 to {n_prompts - 1}")
    return array


def distinct_rows(values: ArrayLike, n_prompts: int) -> LongArray:
    """Return `rows`, each of which must occur once."""
    array = rows(values, n_prompts)
    sorted_rows = np.sort(array)
    duplicates = sorted_rows[1:][sorted_rows[1:] == sorted_rows[:-1]]
    if len(duplicates) > 0:
        raise UserError(f"Expected each candidate once, got row {duplicates[0]} twice.")
    return array


def rewards(values: ArrayLike, length: int) -> Array:
    """Return rewards as an array. None becomes NaN, which is allowed. Infinity is not."""
    is_numeric_array = isinstance(values, np.ndarray) and values.dtype.kind in NUMBER_KINDS
    if not is_numeric_array:
        with suppress(TypeError):  # reported below
            entries: list[Any] = [math.nan if value is None else value for value in _as_list(values)]
            values = entries

    array = _as_vector("rewards", values, NUMBER_KINDS, "numbers").astype(np.float64)
    if len(array) != length:
        raise UserError(f"Expected rewards: one for each of {length} rows, got {len(array)}.")
    _require("rewards", array, ~np.isinf(array), "finite numbers, or NaN or None for no reward")
    return array


def _label_numbers(name: str, labels: ArrayLike, n_prompts: int) -> IntArray:
    # A dictionary needs far less memory than an array of a million long strings would.
    number_of: dict[object, int] = {}
    try:
        numbers = np.array([number_of.setdefault(label, len(number_of)) for label in _as_list(labels)], np.int32)
    except TypeError:
        raise UserError(f"Expected {name}: a list of strings or integers, got {reprlib.repr(labels)}.") from None

    if len(numbers) != n_prompts:
        raise UserError(f"Expected {name}: one for each of {n_prompts} prompts, got {len(numbers)}.")
    return numbers


def _as_vector(name: str, values: ArrayLike, kinds: str, description: str) -> Array:
    try:
        array = values if isinstance(values, np.ndarray) else np.array(_as_list(values))
    except TypeError, ValueError:
        array = None

    if array is None or array.ndim != 1 or (len(array) > 0 and array.dtype.kind not in kinds):
        raise UserError(f"Expected {name}: a list of {description}, got {' '.join(reprlib.repr(values).split())}.")
    return array


def _as_list(values: Any) -> list[object]:
    if isinstance(values, str):
        raise TypeError("a string is not a list")
    return list(values.tolist() if hasattr(values, "tolist") else values)


def _require(name: str, array: Array, is_valid: Array, expected: str) -> None:
    if not is_valid.all():
        index = int(np.argmin(is_valid))
        raise UserError(f"Expected {name}: {expected}, got {array[index]} at index {index}.")
