"""The folder of baselines that runs share if they are validated on the same instances.

It is `~baselines` for a problem with its default parameters, and otherwise names what differs, as in
`~baselines-n_pms=20`. TensorBoard's charts have the same ending, so that none mixes results of different instances.
"""

import json
import re
from dataclasses import fields
from itertools import count
from pathlib import Path
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.files.runs import BASELINES_FOLDER
from allocenv.problems.registry import PROBLEMS, spec_of
from allocenv.utils.io import read_text, write_atomically

SETTING_FILE = "setting.json"  # tells settings apart whose short names are equal
MAX_NAME_LENGTH = 60

_UNSAFE_CHARACTERS = re.compile(r"[^A-Za-z0-9_.,=~-]+")


def find_shared_folder(config: RunConfig, parent: Path) -> Path:
    """Return the folder in `parent` that belongs to the config's validation, or else the first that is free."""
    changes = ",".join(f"{name}={Path(str(value)).name}" for name, value in _changes(config).items())
    name = f"{BASELINES_FOLDER}-{changes}" if changes else BASELINES_FOLDER
    name = _UNSAFE_CHARACTERS.sub("_", name)[:MAX_NAME_LENGTH]

    def is_available(folder: Path) -> bool:
        file = folder / SETTING_FILE
        return not file.is_file() or read_text(file) == describe_validation(config)

    folders = (parent / (name if number == 1 else f"{name}-{number}") for number in count(1))
    return next(filter(is_available, folders))


def claim_shared_folder(config: RunConfig, folder: Path) -> None:
    """Record that the folder belongs to the config's validation."""
    if not (folder / SETTING_FILE).is_file():
        write_atomically(folder / SETTING_FILE, describe_validation(config))


def setting_name(problem: str, baselines_folder: Path) -> str:
    """Return the name of the charts that show the baselines of this folder, such as `vm` or `vm-n_pms=20`."""
    return problem + baselines_folder.name.removeprefix(BASELINES_FOLDER)


def _changes(config: RunConfig) -> dict[str, Any]:
    """Return the settings in which the config's validation differs from the problem's default one."""
    problem_class: Any = PROBLEMS[config.problem]
    defaults = {field.name: field.default for field in fields(problem_class)}
    changes = {name: value for name, value in sorted(config.params.items()) if value != defaults[name]}

    if config.train.n_eval_episodes not in (None, spec_of(problem_class).n_validation_instances):
        changes["instances"] = config.train.n_eval_episodes
    return changes


def describe_validation(config: RunConfig) -> str:
    """Return a text that is equal for those configs of a problem that have the same validation instances."""
    return json.dumps(_changes(config), default=str)
