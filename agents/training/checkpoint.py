"""Files of a run folder: checkpoints without pickle, the config and the manifest.

A checkpoint holds the full training state in JSON and safetensors: a folder `step-N` with `state.json` and
`arrays.safetensors`. It is written under a temporary name and then renamed, so a run killed at any moment leaves only
complete checkpoints. Checksums detect later damage on disk. Loading reads numbers and text; it never executes code.
"""

import json
import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from safetensors import SafetensorError, safe_open
from safetensors.numpy import save_file

from allocenv.core import Array, Sizes
from allocenv.utils.hashing import checksum
from allocenv.utils.io import write_atomically

FORMAT = 2
_STATE, _ARRAYS = "state.json", "arrays.safetensors"
_NAME = re.compile(r"step-([0-9]{10,})")


class CheckpointError(ValueError):
    """Unusable checkpoint: names the file, the field, the value found and the one expected."""

    def __init__(self, file: Path, field: str, found: object, expected: object) -> None:
        super().__init__(f"{file}: {field}: found {found!r}, expected {expected}.")


class Header(NamedTuple):
    """Identity of a checkpoint, compared before anything is loaded."""

    problem: str
    agent: str
    sizes: Sizes
    step: int  # progress of the training, all phases together
    phase: str
    best: bool = False  # no earlier evaluation of the run was better


def write_checkpoint(folder: Path, header: Header, tree: Mapping[str, Any]) -> None:
    """Write a nested dictionary of numbers, text, arrays and tensors atomically."""
    arrays: dict[str, Array] = {}
    plain = _flatten(tree, "", arrays)
    temporary = folder.with_name(f".{folder.name}.{os.getpid()}")
    shutil.rmtree(temporary, ignore_errors=True)
    temporary.mkdir(parents=True)
    save_file(arrays, temporary / _ARRAYS)
    _flush(temporary / _ARRAYS)
    fields = header._asdict() | {"sizes": header.sizes._asdict()}
    state = {**fields, "arrays": checksum(temporary / _ARRAYS), "tree": plain}
    document = {"format": FORMAT, "sum": checksum(json.dumps(state)), "state": state}
    write_atomically(temporary / _STATE, json.dumps(document, indent=1))
    shutil.rmtree(folder, ignore_errors=True)
    temporary.rename(folder)
    _flush(folder.parent)


def read_header(folder: Path) -> Header:
    """Return the header of a checkpoint. Raises CheckpointError."""
    return _header(folder / _STATE, _read_state(folder / _STATE))


def read_checkpoint(folder: Path, part: str | None = None) -> Any:
    """Return the nested dictionary, or only one of its top-level parts. Raises CheckpointError."""
    state = _read_state(folder / _STATE)
    _header(folder / _STATE, state)
    tree, file = state["tree"], folder / _ARRAYS
    if part is not None:
        if part not in tree:
            raise CheckpointError(folder / _STATE, "tree", sorted(tree), f"a part `{part}`")
        tree = tree[part]
    if not file.is_file():
        raise CheckpointError(file, "the file", None, "to exist")
    if (found := checksum(file)) != state["arrays"]:
        raise CheckpointError(file, "check sum", found, f"{state['arrays']}: it is truncated or damaged")
    try:
        with safe_open(file, framework="numpy") as arrays:
            return _unflatten(tree, arrays)
    except SafetensorError as error:
        raise CheckpointError(file, "the file", str(error), "whole safetensors") from None


def check_header(folder: Path, found: Header, expected: Header) -> None:
    """Raise CheckpointError if the checkpoint belongs to another problem, agent or shape."""
    for field in ("problem", "agent"):
        if getattr(found, field) != getattr(expected, field):
            raise CheckpointError(folder / _STATE, field, getattr(found, field), repr(getattr(expected, field)))
    for field in Sizes._fields:
        if getattr(found.sizes, field) != getattr(expected.sizes, field):
            raise CheckpointError(
                folder / _STATE, f"sizes.{field}", getattr(found.sizes, field), getattr(expected.sizes, field)
            )


class Checkpoints:
    """Checkpoints of one run: the last, the best and the most recent few."""

    def __init__(self, folder: Path, keep: int = 3) -> None:
        self.folder = folder
        self.keep = keep

    def save(self, header: Header, tree: Mapping[str, Any], best: bool = False) -> Path:
        """Write a checkpoint as the new last one and delete those no longer needed."""
        written = self.folder / f"step-{header.step:010d}"
        write_checkpoint(written, header._replace(best=best), tree)
        earlier = [folder for folder in self.newest_first() if folder.name < written.name]
        needed = {written, *earlier[: self.keep - 1]}
        if not best:
            needed.update(_possibly_best(earlier))
        for folder in self.folder.iterdir():
            if folder.is_dir() and folder not in needed:
                shutil.rmtree(folder)
        return written

    def find(self, which: str = "last") -> Path | None:
        """Return the folder of the checkpoint `last`, `best` or a given name; None if it does not exist."""
        if which == "last":
            return next(iter(self.newest_first()), None)
        if which == "best":
            return next(filter(_is_best, self.newest_first()), None)
        return self.folder / which if (self.folder / which).is_dir() else None

    def newest_whole(self) -> tuple[Path | None, Any, list[CheckpointError]]:
        """Return the newest readable checkpoint, its tree, and the errors of newer ones.

        Raises:
            CheckpointError: there are checkpoints, but none is complete.
        """
        damages: list[CheckpointError] = []
        for folder in self.newest_first():
            try:
                return folder, read_checkpoint(folder), damages
            except CheckpointError as error:
                damages.append(error)
        if damages:
            raise damages[0]
        return None, None, []

    def newest_first(self) -> list[Path]:
        """Return the folders of all checkpoints, damaged ones included."""
        found = [folder for folder in self.folder.glob("step-*") if _NAME.fullmatch(folder.name) and folder.is_dir()]
        return sorted(found, key=lambda folder: int(folder.name.removeprefix("step-")), reverse=True)


def _is_best(folder: Path) -> bool:
    """Return whether the checkpoint was the best of its run when it was written; False if it cannot be read."""
    try:
        return read_header(folder).best
    except CheckpointError:
        return False


def _possibly_best(newest_first: Iterable[Path]) -> Iterator[Path]:
    """Yield the best checkpoint, after any newer ones whose header is damaged: these may have been better."""
    for folder in newest_first:
        try:
            if read_header(folder).best:
                yield folder
                return
        except CheckpointError:
            yield folder


def _flush(path: Path) -> None:
    """Wait until a file (or the entries of a folder) has reached the disk."""
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def _read_json(file: Path) -> dict[str, Any]:
    if not file.is_file():
        raise CheckpointError(file, "the file", None, "to exist")
    try:
        value = json.loads(file.read_text(encoding="utf-8"))
    except ValueError as error:
        raise CheckpointError(file, "the file", str(error), "whole JSON: it is truncated or not a checkpoint") from None
    if not isinstance(value, dict):
        raise CheckpointError(file, "the file", type(value).__name__, "a JSON object")
    return value


def _read_state(file: Path) -> dict[str, Any]:
    document = _read_json(file)
    if document.get("format") != FORMAT:
        raise CheckpointError(file, "format", document.get("format"), FORMAT)
    state = document.get("state")
    if not isinstance(state, dict):
        raise CheckpointError(file, "state", type(state).__name__, "a JSON object: the file is damaged")
    if (found := checksum(json.dumps(state))) != document.get("sum"):
        raise CheckpointError(file, "check sum", found, f"{document.get('sum')}: the file is damaged")
    return state


def _header(file: Path, state: dict[str, Any]) -> Header:
    missing = [name for name in (*Header._fields, "arrays", "tree") if name not in state]
    if missing:
        raise CheckpointError(file, missing[0], None, "an entry")
    if sorted(state["sizes"]) != sorted(Sizes._fields):
        raise CheckpointError(file, "sizes", sorted(state["sizes"]), f"the entries {', '.join(Sizes._fields)}")
    return Header(**{name: state[name] for name in Header._fields if name != "sizes"}, sizes=Sizes(**state["sizes"]))


def _flatten(value: Any, name: str, arrays: dict[str, Array]) -> Any:
    """Return the value as JSON; move arrays into `arrays` under their path and leave a reference."""
    if isinstance(value, torch.Tensor):
        arrays[name] = np.array(value.detach().cpu().numpy(), order="C")
        return {"$tensor": name}
    if isinstance(value, np.ndarray):
        arrays[name] = np.array(value, order="C")
        return {"$array": name}
    if isinstance(value, np.generic):
        return value.item()
    if isinstance(value, Mapping):
        if all(isinstance(key, str) and not key.startswith("$") for key in value):
            return {key: _flatten(v, f"{name}/{key}", arrays) for key, v in value.items()}
        return {"$items": [[key, _flatten(v, f"{name}/{key}", arrays)] for key, v in value.items()]}
    if isinstance(value, tuple):
        return {"$tuple": [_flatten(v, f"{name}/{i}", arrays) for i, v in enumerate(value)]}
    if isinstance(value, list):
        return [_flatten(v, f"{name}/{i}", arrays) for i, v in enumerate(value)]
    if value is None or isinstance(value, bool | int | float | str):
        return value
    raise TypeError(f"Expected {name.strip('/')} to be numbers, text or arrays, got {type(value).__name__}.")


def _unflatten(value: Any, arrays: Any) -> Any:
    if isinstance(value, list):
        return [_unflatten(v, arrays) for v in value]
    if not isinstance(value, dict):
        return value
    if "$tensor" in value:
        return torch.from_numpy(arrays.get_tensor(value["$tensor"]))
    if "$array" in value:
        return arrays.get_tensor(value["$array"])
    if "$tuple" in value:
        return tuple(_unflatten(v, arrays) for v in value["$tuple"])
    if "$items" in value:
        return {key: _unflatten(v, arrays) for key, v in value["$items"]}
    return {key: _unflatten(v, arrays) for key, v in value.items()}


def check_shapes(file: Path, found: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    """Raise CheckpointError if two sets of named tensors differ in a name or a shape."""
    for name in sorted(found.keys() | expected.keys()):
        a, b = (tuple(side[name].shape) if name in side else None for side in (found, expected))
        if a != b:
            raise CheckpointError(file, f"shape of weight {name}", a, b)
