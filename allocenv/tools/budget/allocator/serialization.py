"""The saved state of an allocator: named arrays and strings, in an NPZ file, without pickle."""

import json
import os
import zipfile
import zlib
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.io import unreadable, write_atomically
from allocenv.utils.migrations import Format

type SavedState = dict[str, Array | str]

STATE_FILE = "allocator.npz"  # the file name used in checkpoints
TEXT_PREFIX = "text:"  # marks NPZ entries that hold a string as UTF-8 bytes
NUMERIC_DTYPE_KINDS = "iufb"

# Exceptions that decoding a corrupt or unrelated file can raise
DECODING_ERRORS = (
    ValueError,
    KeyError,
    TypeError,
    AttributeError,
    EOFError,
    RuntimeError,
    zipfile.BadZipFile,
    zlib.error,
)


def _without_beliefs(state: SavedState) -> SavedState:
    """Format 8 keeps two of the beliefs about the prompts, without their batch axis, and has two metrics fewer."""
    stats = json.loads(str(state["stats"]))
    for name in ("tokens", "mixed_groups_if_shuffled"):
        stats.pop(name, None)

    return state | {
        "is_tried": np.asarray(state["n_visits"])[0] > 0,
        "recent_rewards": np.asarray(state["recent_rewards"])[0],
        "stats": json.dumps(stats),
    }


FORMAT = Format(oldest=7, migrations=[_without_beliefs], prefix="")


def write_state(path: str | os.PathLike[str], state: SavedState) -> None:
    """Write a state atomically."""
    write_atomically(path, _encode_npz(state))


def read_state(path: str | os.PathLike[str]) -> SavedState:
    """Read a state that `write_state` wrote, bit for bit.

    Raises:
        InputError: the file cannot be read, is corrupt or has the wrong format.
    """
    source = os.fspath(path)
    try:
        return _decode_npz(Path(source).read_bytes())
    except OSError as error:
        raise unreadable(source, error) from None
    except DECODING_ERRORS as error:
        raise InputError(source, "content", str(error), "a state written by Allocator.save") from None


def to_builtin_types(state: SavedState) -> dict[str, Any]:
    """Return a state in which each array is replaced by a dictionary of strings, numbers and lists."""
    return {name: value if isinstance(value, str) else _array_to_dict(value) for name, value in state.items()}


def from_builtin_types(state: Mapping[str, Any]) -> SavedState:
    """Invert `to_builtin_types`, bit for bit."""
    return {name: value if isinstance(value, str) else _array_from_dict(value) for name, value in state.items()}


def _array_to_dict(array: Array) -> dict[str, Any]:
    return {"type": array.dtype.str, "shape": list(array.shape), "data": array.ravel().tolist()}


def _array_from_dict(fields: Mapping[str, Any]) -> Array:
    dtype = np.dtype(str(fields["type"]))
    if dtype.kind not in NUMERIC_DTYPE_KINDS:
        raise UserError(f"array of {dtype}")

    array: Array = np.array(fields["data"], dtype).reshape(fields["shape"])
    return array


def _encode_npz(state: SavedState) -> bytes:
    entries: dict[str, Any] = {}  # arrays; typed loosely because `savez` has keyword arguments of its own
    for name, value in state.items():
        if isinstance(value, str):
            entries[TEXT_PREFIX + name] = np.frombuffer(value.encode(), np.uint8)
        else:
            entries[name] = value

    buffer = BytesIO()
    np.savez(buffer, **entries)
    return buffer.getvalue()


def _decode_npz(data: bytes) -> SavedState:
    # NumPy reads only as much as an array's header says, so it may never reach the checksum at the end.
    damaged_entry = zipfile.ZipFile(BytesIO(data)).testzip()
    if damaged_entry:
        raise UserError(f"{damaged_entry} is damaged")

    state: SavedState = {}
    with np.load(BytesIO(data), allow_pickle=False) as entries:
        for name in entries.files:
            if name.startswith(TEXT_PREFIX):
                state[name.removeprefix(TEXT_PREFIX)] = entries[name].tobytes().decode()
            else:
                state[name] = entries[name]
    return state
