"""Checkpoints: the full training state, stored as JSON and safetensors. Loading one never executes code.

A checkpoint is a folder `step-N`. It has `state.json`, the weights in `arrays.safetensors`, and all other arrays in
`resume.safetensors.zst`, which only the latest checkpoints keep. It is written under a temporary name and then renamed,
so a run that is killed at any moment leaves only complete checkpoints. Checksums detect later damage.
"""

import errno
import json
import os
import re
import secrets
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from safetensors import SafetensorError
from safetensors.numpy import load, save

from allocenv.agents.files import formats
from allocenv.agents.files.serialization import decode, encode, safetensors_parts
from allocenv.agents.files.weights import Weights
from allocenv.core import Array, Sizes
from allocenv.utils.errors import InputError
from allocenv.utils.files.compressed import is_decompression_error, require_zstd
from allocenv.utils.files.io import append, rename, writing
from allocenv.utils.files.ownership import own_entries, remove_if_empty, set_aside
from allocenv.utils.hashing import checksum
from allocenv.utils.validation import convert

STATE_FILE = "state.json"
ARRAYS_FILE = "arrays.safetensors"
RESUME_FILE = "resume.safetensors.zst"
WEIGHTS = "weights"  # the part of the state that an agent needs to act
COMPRESSION_LEVEL = 1  # a simulator's arrays are mostly empty, so the fastest level is enough

_FOLDER_NAME = re.compile(r"step-[0-9]{10,}")
# A checkpoint has such a name while it is written or removed.
_HIDDEN_NAME = re.compile(r"\.step-[0-9]{10,}\.[0-9a-f]+")


class CheckpointError(InputError):
    """An unusable checkpoint. The message names the file, the field, the value found and what was expected."""


class CheckpointHeader(NamedTuple):
    """The metadata that identifies a checkpoint. It is checked against the run before any state is loaded."""

    problem: str
    agent: str
    sizes: Sizes
    step: int
    best: bool = False  # no earlier evaluation of the run was better
    prefer_last: bool = False  # the best evaluation so far is not clearly better than the latest
    environment: str | None = None  # the id on which this step was trained; see `recorded_id`


@dataclass(frozen=True)
class _Envelope:
    """The top level of `state.json`."""

    state: dict[str, Any]  # the fields of `_Contents`
    sum: str  # the checksum of `state`


@dataclass(frozen=True)
class _Contents:
    """The `state` entry of `state.json`: the `CheckpointHeader` fields and the training state."""

    problem: str
    agent: str
    sizes: dict[str, int]
    step: int
    best: bool
    arrays: str  # the checksum of arrays.safetensors
    tree: dict[str, Any]  # the result of `encode`
    resume: str | None = None  # the checksum of resume.safetensors.zst; None if there are no such arrays
    prefer_last: bool = False
    environment: str | None = None


def write_checkpoint(folder: Path, header: CheckpointHeader, state: Mapping[str, Any]) -> None:
    """Write a nested dictionary of numbers, text, arrays and tensors as the checkpoint `folder`, atomically.

    Raises:
        WriteError: it cannot be written. The other checkpoints are intact.
    """
    arrays: dict[str, Array] = {}
    tree = encode(state, arrays)

    temporary = _hidden_path(folder)
    try:
        with writing(folder):
            _write_files(temporary, header, tree, arrays)
            _remove(folder)
            rename(temporary, folder)
            _sync_to_disk(folder.parent)
    finally:
        with suppress(OSError):
            _remove(temporary)  # after a failure, it would keep the disk full


def _remove(checkpoint: Path) -> None:
    """Remove a checkpoint, if it exists. Any other files that were put into it are set aside."""
    if checkpoint.is_dir() and not checkpoint.is_symlink():
        if not _HIDDEN_NAME.fullmatch(checkpoint.name):  # half a checkpoint would pass for a damaged one
            hidden = _hidden_path(checkpoint)
            rename(checkpoint, hidden)
            checkpoint = hidden

        for name in (RESUME_FILE, ARRAYS_FILE, STATE_FILE):
            (checkpoint / name).unlink(missing_ok=True)

    set_aside(checkpoint)


def _hidden_path(checkpoint: Path) -> Path:
    return checkpoint.with_name(f".{checkpoint.name}.{secrets.token_hex(4)}")


def _write_files(folder: Path, header: CheckpointHeader, tree: dict[str, Any], arrays: dict[str, Array]) -> None:
    weights = {path: array for path, array in arrays.items() if path.startswith(f"/{WEIGHTS}/")}
    other_arrays = {path: array for path, array in arrays.items() if path not in weights}

    folder.mkdir(parents=True)
    append(folder / ARRAYS_FILE, save(weights))
    if other_arrays:
        compressor = require_zstd("Training").ZstdCompressor(COMPRESSION_LEVEL)
        compressed = b"".join(map(compressor.compress, safetensors_parts(other_arrays)))
        append(folder / RESUME_FILE, compressed + compressor.flush())

    contents = {
        **header._asdict(),
        "sizes": header.sizes._asdict(),
        "arrays": checksum(folder / ARRAYS_FILE),
        "resume": checksum(folder / RESUME_FILE) if other_arrays else None,
        "tree": tree,
    }
    document = {**formats.CHECKPOINT.marker, "sum": checksum(json.dumps(contents)), "state": contents}
    append(folder / STATE_FILE, json.dumps(document, indent=1))


def read_header(folder: Path) -> CheckpointHeader:
    """Return the header of a checkpoint. Raises CheckpointError if it is missing or damaged."""
    contents = _read_contents(folder / STATE_FILE)
    return CheckpointHeader(
        problem=contents.problem,
        agent=contents.agent,
        sizes=Sizes(**contents.sizes),
        step=contents.step,
        best=contents.best,
        prefer_last=contents.prefer_last,
        environment=contents.environment,
    )


def read_checkpoint(folder: Path, part: str | None = None) -> dict[str, Any]:
    """Return the state that `write_checkpoint` wrote, or only its top-level entry `part`.

    Raises:
        CheckpointError: a file is missing or damaged, or there is no such part.
    """
    contents = _read_contents(folder / STATE_FILE)
    if part is not None and part not in contents.tree:
        raise CheckpointError(str(folder / STATE_FILE), "tree", sorted(contents.tree), f"a part `{part}`")
    tree = contents.tree if part is None else contents.tree[part]

    arrays = _read_arrays(folder / ARRAYS_FILE, contents.arrays)
    if part != WEIGHTS and contents.resume is not None:
        arrays |= _read_arrays(folder / RESUME_FILE, contents.resume)

    state: dict[str, Any] = decode(tree, arrays)
    return state


def _read_arrays(file: Path, expected_checksum: str) -> dict[str, Array]:
    _validate_exists(file)
    content = file.read_bytes()

    actual_checksum = checksum(content)
    if actual_checksum != expected_checksum:
        expected = f"{expected_checksum}: the file is truncated or damaged"
        raise CheckpointError(str(file), "checksum", actual_checksum, expected)

    is_compressed = file.name == RESUME_FILE
    try:
        arrays: dict[str, Array] = load(require_zstd("Training").decompress(content) if is_compressed else content)
    except Exception as error:
        if not (isinstance(error, SafetensorError) or is_decompression_error(error)):
            raise
        raise CheckpointError(str(file), "the file", str(error), "a complete safetensors file") from None
    return arrays


def validate_header(
    folder: Path, header: CheckpointHeader, expected: CheckpointHeader, version: str | None = None
) -> None:
    """Raise CheckpointError if the checkpoint in the folder belongs to another problem, agent or size.

    `version` is that of allocenv which has written it, unless it is this one.
    """
    source = str(folder / STATE_FILE)

    if header.problem != expected.problem:
        raise CheckpointError(source, "problem", header.problem, repr(expected.problem))
    if header.agent != expected.agent:
        raise CheckpointError(source, "agent", header.agent, repr(expected.agent))

    for name, size, expected_size in zip(Sizes._fields, header.sizes, expected.sizes, strict=True):
        if size != expected_size:
            raise CheckpointError(source, f"sizes.{name}", size, f"{expected_size}{version_advice(version)}")


def validate_shapes(folder: Path, weights: Weights, expected: Weights, version: str | None = None) -> None:
    """Raise CheckpointError if the weights of the checkpoint in the folder have other names or shapes than expected."""
    shapes = {name: tuple(tensor.shape) for name, tensor in weights.items()}
    expected_shapes = {name: tuple(tensor.shape) for name, tensor in expected.items()}

    for name in sorted(shapes.keys() | expected_shapes.keys()):
        shape = shapes.get(name)
        expected_shape = expected_shapes.get(name)
        if shape != expected_shape:
            raise CheckpointError(
                str(folder), f"shape of weight {name}", shape, f"{expected_shape}{version_advice(version)}"
            )


def version_advice(version: str | None) -> str:
    """Return the end of an error about an agent that no longer fits, if another version of allocenv has stored it."""
    if version is None:
        return ""
    return f". allocenv {version} stored it in a form that cannot be converted. Use that version, or train again"


class LoadedCheckpoint(NamedTuple):
    """The result of `Checkpoints.load_newest`."""

    folder: Path | None  # None if the run has no checkpoint
    state: dict[str, Any] | None
    skipped: list[CheckpointError]  # why newer checkpoints could not be read


class Checkpoints:
    """The checkpoints of one run.

    Args:
        folder: the folder of the checkpoints. Anything else in it is left alone.
        keep: the number of recent checkpoints to keep. If the best one is older, it keeps only its weights.
    """

    def __init__(self, folder: Path, keep: int = 3) -> None:
        self.folder = folder
        self.keep = keep

    def save(self, header: CheckpointHeader, state: Mapping[str, Any], best: bool = False) -> Path:
        """Write a new last checkpoint, delete those that are no longer needed, and return its folder."""
        checkpoint = self.folder / checkpoint_name(header.step)
        write_checkpoint(checkpoint, header._replace(best=best), state)

        older = [other for other in self.newest_first() if step_of(other) < header.step]
        recent = {checkpoint, *older[: self.keep - 1]}
        maybe_best = set() if best else set(_candidates_for_best(older))

        # This also removes what a killed writer left behind, and damaged checkpoints beyond a resumed step.
        for entry in sorted(set(self._own_folders()) - recent):
            with suppress(OSError):  # on Windows and NFS, while it is being read; the next call tries again
                if entry not in maybe_best:
                    _remove(entry)
                elif not entry.is_symlink():
                    (entry / RESUME_FILE).unlink(missing_ok=True)
        return checkpoint

    def remove_all(self) -> None:
        """Remove all checkpoints. Raises WriteError if one cannot be removed."""
        for entry in self._own_folders():
            with writing(entry):
                _remove(entry)
        remove_if_empty(self.folder)

    def find(self, which: str = "last") -> Path | None:
        """Return the folder of the checkpoint `last`, `best` or `step-N`; None if it does not exist.

        `best` is the last one, unless the one with the best evaluation is clearly better.
        """
        if which == "last" or (which == "best" and self._prefers_last()):
            return next(iter(self.newest_first()), None)
        if which == "best":
            return next(filter(_is_best, self.newest_first()), None)

        checkpoint = self.folder / which
        return checkpoint if checkpoint.is_dir() else None

    def validate_best_is_known(self) -> None:
        """Raise CheckpointError if a damaged checkpoint may be the best one."""
        if self._prefers_last():
            return

        for candidate in _candidates_for_best(self.newest_first()):
            if not _is_best(candidate):
                expected = "an intact one, since it may be the best (delete its folder to use another)"
                raise CheckpointError(str(candidate / STATE_FILE), "checkpoint", "damaged", expected)

    def load_newest(self) -> LoadedCheckpoint:
        """Read the newest intact checkpoint.

        Raises:
            CheckpointError: there are checkpoints, but all are damaged.
            NewerFormatError: a later version has written one of them.
        """
        self.validate_formats()

        errors: list[CheckpointError] = []
        for checkpoint in self.newest_first():
            try:
                return LoadedCheckpoint(checkpoint, read_checkpoint(checkpoint), errors)
            except CheckpointError as error:
                errors.append(error)

        if errors:
            raise errors[0]
        return LoadedCheckpoint(folder=None, state=None, skipped=[])

    def validate_formats(self) -> None:
        """Raise NewerFormatError if a later version has written any checkpoint, which `save` would then delete."""
        for checkpoint in self.newest_first():
            with suppress(CheckpointError):
                read_header(checkpoint)

    def newest_first(self) -> list[Path]:
        """Return the folders of all checkpoints, including damaged ones."""
        entries = self.folder.glob("step-*")
        checkpoints = [entry for entry in entries if entry.is_dir() and _FOLDER_NAME.fullmatch(entry.name)]
        return sorted(checkpoints, key=step_of, reverse=True)

    def _prefers_last(self) -> bool:
        last = self.find("last")
        try:
            return last is not None and read_header(last).prefer_last
        except CheckpointError:
            return False

    def _own_folders(self) -> list[Path]:
        return [*self.newest_first(), *own_entries(self.folder, _HIDDEN_NAME)]


def checkpoint_name(step: int) -> str:
    """Return the name of the folder of a step's checkpoint."""
    return f"step-{step:010d}"


def step_of(checkpoint: Path) -> int:
    """Return the step in the name of a checkpoint's folder."""
    return int(checkpoint.name.removeprefix("step-"))


def _is_best(checkpoint: Path) -> bool:
    """Return whether the checkpoint was the best of its run when it was written; False if it cannot be read."""
    try:
        return read_header(checkpoint).best
    except CheckpointError:
        return False


def _candidates_for_best(newest_first: Iterable[Path]) -> Iterator[Path]:
    """Yield any newer checkpoints with a damaged header, which may have been better, and then the best one."""
    for checkpoint in newest_first:
        try:
            header = read_header(checkpoint)
        except CheckpointError:
            yield checkpoint
            continue

        if header.best:
            yield checkpoint
            return


def _read_contents(file: Path) -> _Contents:
    """Read a `state.json`, and check its format, its checksum and its fields."""
    source = str(file)
    document = _read_json_object(file)
    formats.CHECKPOINT.number_of(document, source, CheckpointError)

    envelope = convert(document, _Envelope, source, error_class=CheckpointError)
    actual_checksum = checksum(json.dumps(envelope.state))
    if actual_checksum != envelope.sum:
        raise CheckpointError(source, "checksum", actual_checksum, f"{envelope.sum}: the file is damaged")

    state = formats.CHECKPOINT.upgraded(document, source, CheckpointError)["state"]
    contents = convert(state, _Contents, source, prefix="state", error_class=CheckpointError)
    if set(contents.sizes) != set(Sizes._fields):
        raise CheckpointError(source, "state.sizes", sorted(contents.sizes), f"the entries {', '.join(Sizes._fields)}")
    return contents


def _read_json_object(file: Path) -> dict[str, Any]:
    _validate_exists(file)
    try:
        document = json.loads(file.read_text(encoding="utf-8"))
    except ValueError as error:
        expected = "complete JSON: the file is truncated or not a checkpoint"
        raise CheckpointError(str(file), "the file", str(error), expected) from None

    return convert(document, dict[str, Any], str(file), error_class=CheckpointError)


def _validate_exists(file: Path) -> None:
    if not file.is_file():
        raise CheckpointError.saying(str(file), "there is no such file")


def _sync_to_disk(path: Path) -> None:
    """Wait until the entries of a folder have reached the disk, where the system can tell."""
    if not hasattr(os, "O_DIRECTORY"):  # Windows cannot open a folder
        return

    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):  # as some network file systems answer
            raise
    finally:
        os.close(descriptor)
