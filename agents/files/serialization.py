"""Conversion of a training state into JSON and named arrays, so that a checkpoint needs no pickle.

A state is a tree of dictionaries, lists and tuples with numbers, strings, arrays and tensors as its leaves. What JSON
cannot express is written as an object with a single key that starts with `$`.
"""

import json
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

import numpy as np
from safetensors.numpy import save

from allocenv.core import Array

_TENSOR = "$tensor"  # value: the name of the stored array
_ARRAY = "$array"  # value: the name of the stored array
_TUPLE = "$tuple"  # value: a list of the items
_ITEMS = "$items"  # value: [key, value] pairs, for dictionaries whose keys JSON would not preserve


def encode(value: object, arrays: dict[str, Array], path: str = "") -> Any:
    """Convert a state to plain JSON values, moving its arrays into `arrays`.

    Args:
        value: the state, or a part of it.
        arrays: an output dictionary that receives each array and a copy of each tensor, keyed by path.
        path: the location of `value` within the full state, such as `/weights/net.0.bias`.

    Raises:
        TypeError: the state holds an object of another type.
    """
    import torch  # only here, since `compare` reads the headers of checkpoints

    if isinstance(value, torch.Tensor):
        arrays[path] = np.array(value.detach().cpu().numpy(), order="C")
        return {_TENSOR: path}

    if isinstance(value, np.ndarray):
        arrays[path] = np.asarray(value, order="C")  # no copy, since a replay buffer can take gigabytes
        return {_ARRAY: path}

    if isinstance(value, Mapping):
        entries = {key: encode(entry, arrays, f"{path}/{key}") for key, entry in value.items()}
        has_plain_keys = all(isinstance(key, str) and not key.startswith("$") for key in entries)
        if has_plain_keys:
            return entries
        return {_ITEMS: [[key, entry] for key, entry in entries.items()]}

    if isinstance(value, list | tuple):
        items = [encode(item, arrays, f"{path}/{index}") for index, item in enumerate(value)]
        return {_TUPLE: items} if isinstance(value, tuple) else items

    if isinstance(value, np.generic):
        return value.item()
    if value is None or isinstance(value, bool | int | float | str):
        return value
    raise TypeError(f"Expected {path.strip('/')} to be numbers, text or arrays, got {type(value).__name__}.")


def decode(value: object, arrays: Mapping[str, Array]) -> Any:
    """Return the state that `encode` turned into these JSON values and arrays."""
    if isinstance(value, list):
        return [decode(item, arrays) for item in value]
    if not isinstance(value, dict):
        return value

    if _TENSOR in value:
        import torch

        return torch.from_numpy(arrays[value[_TENSOR]])
    if _ARRAY in value:
        return arrays[value[_ARRAY]]
    if _TUPLE in value:
        return tuple(decode(item, arrays) for item in value[_TUPLE])

    pairs = value.get(_ITEMS, value.items())
    return {key: decode(entry, arrays) for key, entry in pairs}


def safetensors_parts(arrays: Mapping[str, Array]) -> Iterator[bytes | memoryview]:
    """Yield a safetensors file in parts, which share the memory of the arrays.

    The library's `save` makes two copies of everything, and the simulators of a run can hold hundreds of megabytes.

    Source: the section "Format" of https://github.com/huggingface/safetensors.
    """
    header = {}
    end = 0
    for name, array in arrays.items():
        start, end = end, end + array.nbytes
        header[name] = {"dtype": _dtype_code(array.dtype), "shape": array.shape, "data_offsets": [start, end]}

    header_bytes = json.dumps(header).encode()
    yield len(header_bytes).to_bytes(8, "little") + header_bytes
    for array in arrays.values():
        yield np.ascontiguousarray(array, array.dtype.newbyteorder("<")).reshape(-1).view(np.uint8).data


@cache
def _dtype_code(dtype: np.dtype[Any]) -> str:
    """Return the library's name for a type, such as F32. It raises an error for one that it could not read."""
    file = save({"array": np.empty(0, dtype)})
    code: str = json.loads(file[8:])["array"]["dtype"]
    return code
