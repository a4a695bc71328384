"""The name of a run whose usual name belongs to another config, as in a loop over `--set`.

The first config keeps the usual name, such as `ppo-seed0`. Each later one adds the settings in which it differs from
that, as in `ppo-gamma=0.9-seed0`, and has this name with every seed.
"""

import re
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from allocenv.agents.config import RunConfig
from allocenv.agents.files.labels import differing_keys, family_of, short_key
from allocenv.agents.files.runs import is_run, without_seed
from allocenv.agents.training import run_dir
from allocenv.agents.training.reward_scale import measures_reward_scale
from allocenv.agents.training.validation import with_params_that_fit
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import checksum

MAX_NAMED_SETTINGS = 2

_NOT_IN_A_VALUE = re.compile(r"[^\w.-]+")


def name_in_sweep(config: RunConfig, out: Path, given_keys: Collection[str], derived_keys: Collection[str]) -> str:
    """Return the name of the run with this config, if there is one. Otherwise, return a name that no config has.

    Args:
        config: the config under its usual name.
        out: the parent folder of the runs.
        given_keys: the settings that the user has given. They come first in a name.
        derived_keys: those that follow from the user's data. A change in them alone gets no name, since it means that
            the data has changed, and the user has to hear of that.
    """
    usual_name = without_seed(config.name)
    runs = _runs_of_family(config.folder(out).parent, usual_name)
    if not runs:
        return config.name

    config = with_params_that_fit(config)
    changes = {folder: _changed_keys(stored, config) for folder, stored in runs.items()}
    if matches := [folder for folder in runs if changes[folder] <= set(derived_keys)]:
        match = min(matches, key=lambda folder: (len(changes[folder]), runs[folder].seed != config.seed))
        return f"{without_seed(match.name)}-seed{config.seed}"

    first = next((folder for folder in runs if without_seed(folder.name) == usual_name), None)
    if first is None:
        return config.name

    settings = config.shown_settings
    own_changes = changes[first] - set(derived_keys)
    keys = [key for key in differing_keys([runs[first].shown_settings, settings]) if key in own_changes]
    named_keys = ([key for key in keys if key in given_keys] or keys)[:MAX_NAMED_SETTINGS]
    parts = [f"{short_key(key, keys)}={_NOT_IN_A_VALUE.sub('_', settings.get(key, 'default'))}" for key in named_keys]

    name = "-".join([usual_name, *parts])
    if any(without_seed(folder.name).casefold() == name.casefold() for folder in runs):
        name += f"-config={checksum(config.recipe)[:6]}"
    return f"{name}-seed{config.seed}"


def _runs_of_family(parent: Path, usual_name: str) -> dict[Path, RunConfig]:
    """Return the configs of the runs that have this name, with any seed and settings, and that have a checkpoint."""
    runs = {}
    for folder in sorted(parent.glob("*-seed*")):
        if family_of(folder.name) == usual_name and is_run(folder) and run_dir.has_checkpoints(folder):
            try:
                runs[folder] = RunConfig.of_run(folder)
            except UserError:  # if the new run needs this folder, the check of that folder says what is wrong
                continue
    return runs


def _changed_keys(stored: RunConfig, config: RunConfig) -> set[str]:
    """Return the settings that differ, apart from the seed, and from a reward scale that is still to be measured."""
    is_same_start = without_seed(stored.init or "") == without_seed(config.init or "") and stored.seed != config.seed
    stored = replace(stored, seed=config.seed, init=config.init if is_same_start else stored.init)
    unmeasured = {"train.reward_scale"} if measures_reward_scale(config) else set()
    return set(run_dir.changed_keys(stored, config)) - unmeasured
