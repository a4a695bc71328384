"""TODO."""

import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.toml import read_toml
from allocenv.agents.training.checkpoint import _STATE, CheckpointError, Checkpoints, _is_best, _possibly_best
from allocenv.agents.training.validation import OBJECTIVE
from allocenv.utils.checksums import read_verified, with_checksum
from allocenv.utils.io import write_atomically
from allocenv.utils.provenance import provenance

# Settings that a resumed run may change: they do not affect what is learned at which step, unless the rate decays.
_FREE = {"name"} | {
    f"train.{name}"
    for name in ("total_steps", "checkpoint_every", "keep_checkpoints", "eval_every", "figures", "device")
    + ("num_threads", "env_threads")
}


def write_json(file: Path, document: Mapping[str, Any]) -> None:
    """Write a JSON object with its checksum, atomically."""
    write_atomically(file, json.dumps(with_checksum(document), indent=1))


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
    return {name: line[OBJECTIVE] for name, line in _read_own(folder / "results.json").get("baselines", {}).items()}


def remove_run(folder: Path) -> None:
    """Remove the files of an earlier run and nothing else in the folder."""
    for name in ("checkpoints", "tensorboard", "baselines"):
        shutil.rmtree(folder / name, ignore_errors=True)
    for name in ("config.toml", "run.json", "results.json"):
        (folder / name).unlink(missing_ok=True)
