"""Files of a run folder: checkpoints without pickle, the config and the manifest.

A checkpoint holds the full training state in JSON and safetensors: a folder `step-N` with `state.json` and
`arrays.safetensors`. It is written under a temporary name and then renamed, so a run killed at any moment leaves only
complete checkpoints. Checksums detect later damage on disk. Loading reads numbers and text; it never executes code.
"""

import json
import os
import random
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from safetensors import SafetensorError, safe_open
from safetensors.numpy import save_file

from allocenv.agents.config import ConfigError, RunConfig, read_toml
from allocenv.core import Array, Sizes
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.hashing import checksum
from allocenv.utils.io import write_atomically
from allocenv.utils.provenance import provenance

SCORE = "objective"  # of an evaluation; lower is better
INVALID = "invalid"  # share of its episodes that are unfinished or have an illegal action
NO_PLAN = 1e12  # above any objective
FORMAT = 2
_STATE, _ARRAYS = "state.json", "arrays.safetensors"
_NAME = re.compile(r"step-([0-9]{10,})")

# Settings that a resumed run may change: they do not affect what is learned at which step, unless the rate decays.
_FREE = {"name"} | {
    f"train.{name}"
    for name in ("total_steps", "checkpoint_every", "keep_checkpoints", "eval_every", "figures", "device")
    + ("num_threads", "env_threads")
}


def score(evaluation: Mapping[str, float]) -> float:
    """Return the number to choose checkpoints by, lower is better: the objective, if every episode is a valid plan.

    An unfinished episode may cost least. The score then exceeds `NO_PLAN`, and decreases with the share of invalid
    episodes and with the return.
    """
    invalid = evaluation.get(INVALID, 0.0)
    return (1 + invalid) * NO_PLAN - evaluation["return"] if invalid else evaluation[SCORE]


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


def write_json(file: Path, document: Mapping[str, Any]) -> None:
    """Write a JSON object with its checksum, atomically."""
    write_atomically(file, json.dumps(with_checksum(document), indent=1))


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


def random_state() -> dict[str, Any]:
    """Return the state of the global random generators."""
    state = {"python": random.getstate(), "numpy": np.random.get_state(), "torch": torch.get_rng_state()}  # noqa: NPY002
    if torch.cuda.is_available():
        state["cuda"] = torch.cuda.get_rng_state_all()
    return state


def set_random_state(saved: dict[str, Any]) -> None:
    """Restore the state of the global random generators."""
    random.setstate(saved["python"])
    np.random.set_state(saved["numpy"])  # noqa: NPY002
    torch.set_rng_state(saved["torch"])
    if "cuda" in saved and torch.cuda.is_available():
        torch.cuda.set_rng_state_all(saved["cuda"])


@contextmanager
def undisturbed() -> Iterator[None]:
    """Restore the random state on exit, so that draws inside do not affect training."""
    state = random_state()
    try:
        yield
    finally:
        set_random_state(state)


def find_checkpoint(folder: Path, which: str) -> Path:
    """Return a checkpoint of the run; `best` falls back to the last one if nothing was evaluated.

    Raises:
        CheckpointError: there is none, the run's config has changed, or damage hides which one is best.
    """
    _check_config_unchanged(folder)
    checkpoints = Checkpoints(folder / "checkpoints")
    if which == "best":
        for candidate in _possibly_best(checkpoints.newest_first()):
            if not _is_best(candidate):
                expected = "a whole one, as it may be the best (delete its folder to use another)"
                raise CheckpointError(candidate / _STATE, "checkpoint", "damaged", expected)

    found = checkpoints.find(which) or (checkpoints.find("last") if which == "best" else None)
    if found is None:
        raise CheckpointError(checkpoints.folder, "checkpoint", None, f"one called {which!r}")
    return found


def flatten(config: Mapping[str, Any], prefix: str = "") -> list[tuple[str, Any]]:
    """Return the entries of nested dictionaries under dotted keys, without those that are None."""
    flat: list[tuple[str, Any]] = []
    for key, value in config.items():
        if isinstance(value, Mapping):
            flat += flatten(value, f"{prefix}{key}.")
        elif value is not None:
            flat.append((f"{prefix}{key}", value))
    return flat


def expect_same_run(folder: Path, config: RunConfig) -> None:
    """Raise ConfigError if the folder's checkpoints come from another config."""
    file = folder / "config.toml"
    if not file.is_file():
        return
    _check_config_unchanged(folder)
    then, now = (dict(flatten(c.to_dict())) for c in (RunConfig.load(file), config))
    for key in sorted(then.keys() | now.keys()):
        if key not in _FREE and then.get(key) != now.get(key):
            raise ConfigError(
                str(file),
                key,
                now.get(key),
                f"{then.get(key)!r} as in the run to be resumed (else give it another name, or --no-resume)",
            )


def _fixed_settings(config_file: Path) -> dict[str, Any]:
    """Return the entries of a config file that a run cannot change, under dotted keys."""
    return {key: value for key, value in flatten(read_toml(config_file)) if key not in _FREE}


def _check_config_unchanged(folder: Path) -> None:
    """Raise CheckpointError if config.toml differs from the manifest. Cut short, it would load with defaults."""
    recorded = _read_own(folder / "run.json").get("settings")
    if recorded is None:
        return

    file = folder / "config.toml"
    settings = _fixed_settings(file)
    for key in sorted(recorded.keys() | settings.keys()):
        if settings.get(key) != recorded.get(key):
            expected = f"{recorded.get(key)!r} as in training (see run.json): the file is damaged or was edited"
            raise CheckpointError(file, key, settings.get(key), expected)


def write_run_files(folder: Path, config: RunConfig, start: Path | None) -> None:
    """Write the config, and add a session, resumed from the checkpoint `start` or fresh, to the manifest."""
    write_atomically(folder / "config.toml", config.to_toml())
    sessions = _read_own(folder / "run.json").get("sessions", []) if start else []
    session = {**provenance(), "seed": config.seed, "resumed_from": start.name if start else None}
    settings = _fixed_settings(folder / "config.toml")
    write_json(folder / "run.json", {"sessions": [*sessions, session], "settings": settings})


def has_no_progress(folder: Path) -> bool:
    """Return whether the folder's run can restart without losing progress.

    Raises:
        CheckpointError: the run had made progress, but its checkpoints are gone.
    """
    checkpoints = Checkpoints(folder / "checkpoints")
    if checkpoints.newest_first():
        return False
    steps = [entry.get("step", 0) for entry in _read_own(folder / "results.json").get("evaluations", [])]
    if max(steps, default=0) > 0:
        told = f"one of this run, which had reached step {max(steps)} (to begin at 0 all the same: --no-resume)"
        raise CheckpointError(checkpoints.folder, "checkpoints", None, told)
    return True


def _read_own(file: Path) -> dict[str, Any]:
    """Return what the run wrote to the file, or {} if it cannot be read: training does not depend on it."""
    try:
        return read_verified(file)
    except ValueError:
        return {}


def read_baselines(folder: Path) -> dict[str, float]:
    """Return baseline -> its objective on the validation instances of a run; empty if they are not known."""
    return {name: line[SCORE] for name, line in _read_own(folder / "results.json").get("baselines", {}).items()}


def remove_run(folder: Path) -> None:
    """Remove the files of an earlier run and nothing else in the folder."""
    for name in ("checkpoints", "tensorboard", "baselines"):
        shutil.rmtree(folder / name, ignore_errors=True)
    for name in ("config.toml", "run.json", "results.json"):
        (folder / name).unlink(missing_ok=True)
