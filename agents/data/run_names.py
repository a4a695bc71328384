"""The name of a run on the data of `--input`. Runs on different data never compete for one folder."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from allocenv.agents.config import RunConfig
from allocenv.agents.data.stored import recorded_data
from allocenv.agents.data.training_data import place_of_data
from allocenv.agents.files.runs import is_run, without_seed
from allocenv.utils.files.names import data_name
from allocenv.utils.hashing import checksum

MAX_DATA_NAME_LENGTH = 100

_NOT_IN_A_NAME = re.compile(r"[^\w.-]+")


def name_after_input(config: RunConfig, out: Path) -> str:
    """Return a name such as `two_stage-log-seed0`. If other data has taken it, add the folder, or else a hash."""
    names = [f"{without_seed(config.name)}-{_NOT_IN_A_NAME.sub('_', word)}" for word in _words(str(config.input))]
    parent = config.folder(out).parent

    free_names = (name for name in names if all(_is_of(run, str(config.input)) for run in _seeds(parent, name)))
    return f"{next(free_names, names[-1])}-seed{config.seed}"


def _words(data: str) -> list[str]:
    name = data_name(data)[-MAX_DATA_NAME_LENGTH:]
    folder = Path(os.path.abspath(data)).parent.name[: MAX_DATA_NAME_LENGTH // 2]
    return [name, f"{folder}-{name}", f"{name}-{place_of_data([data])[:6]}"]


def _seeds(parent: Path, name: str) -> Iterator[Path]:
    """Yield the runs that have this name with any seed. Some file systems ignore the case of a name."""
    for folder in parent.glob("*"):
        if without_seed(folder.name).casefold() == name.casefold() and is_run(folder):
            yield folder


def _is_of(run: Path, data: str) -> bool:
    """Return whether a run was trained on this input. The two may have been moved together since."""
    stored = recorded_data(run)
    if stored is None or stored.place == place_of_data([data]):
        return True

    return bool(stored.files) and all(
        Path(name).is_relative_to(data) and os.path.isfile(name) and checksum(Path(name)) == stored_checksum
        for name, stored_checksum in stored.files.items()
    )
