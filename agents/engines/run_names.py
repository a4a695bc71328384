"""A run is named after its command alone, such as `ppo-gamma=0.9-seed0`, so the jobs of a sweep can start at once.

Where a name cannot spell out the command exactly, it also has a hash of it, as in `ppo-config=5f0c1d2e3a4b-seed0`.
"""

import json
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.config.catalog import config_names
from allocenv.agents.config.layers import COPY_OF, INHERIT, ConfigLayers, ConfigSource
from allocenv.agents.config.overrides import PARAMS_PREFIX, TOP_LEVEL_KEYS, as_entries, dotted_keys
from allocenv.agents.files.runs import is_run, without_seed
from allocenv.agents.training.run_dir import CHANGEABLE_KEYS
from allocenv.problems.registry import split_form
from allocenv.utils.files.paths import shortest_spelling
from allocenv.utils.hashing import checksum

MAX_NAMED_SETTINGS = 3
MAX_SETTINGS_LENGTH = 60
MAX_VALUE_LENGTH = 40
HASH_DIGITS = 12  # one chance in five million that any two of 10,000 commands collide

HASH_KEY = "config"
WIDEN = "widen"

#: The folders above a run show its problem and agent. The rest does not change what a run learns.
UNNAMED_KEYS = {"problem", "agent", "seed", "search", INHERIT, *CHANGEABLE_KEYS}
_NOT_IN_A_WORD = re.compile(r"[^\w.-]+")
_SEED = re.compile(r"-seed[0-9]+")


def name_after_command(config: RunConfig, source: ConfigSource, layers: ConfigLayers, widen: int = 1) -> str:
    """Return the name of a run. One that the user has set is kept.

    Args:
        config: the run's config, before it is widened.
        source: the config as the command gives it. A dictionary is part of the command, but a file's content is not.
        layers: the layers of that config.
        widen: the factor of `--widen`.
    """
    if "name" in layers.users_entries:
        return config.name

    settings = _given_settings(config, source, layers) | ({WIDEN: widen} if widen > 1 else {})
    file = shortest_spelling(os.fspath(source)) if not isinstance(source, Mapping) and os.path.isfile(source) else None

    data_word = _word(config.input or "")
    value_words = {key: _SEED.sub("", _word(settings[key])) for key in sorted(settings)}  # a name has only its own seed
    setting_words = [f"{_short_key(key, config)}={word}" for key, word in value_words.items()]
    is_short = len(settings) <= MAX_NAMED_SETTINGS and len("-".join(setting_words).encode()) <= MAX_SETTINGS_LENGTH
    words = [layers.base.short_name, data_word, *(setting_words if is_short else [])]

    spells_out_all = (
        is_short
        and all(_spells_out(word, settings[key]) for key, word in value_words.items())
        and (config.input is None or _spells_out(data_word, config.input))
        and all(key == _word(key).lower() and "-" not in key for key in settings)
        and (file is None or _is_known_by_its_stem(file, config))
    )
    if not spells_out_all:
        command = json.dumps([file, config.input, settings], sort_keys=True, default=str)
        words.append(f"{HASH_KEY}={checksum(command)[:HASH_DIGITS]}")
    return "-".join([*filter(None, words), f"seed{config.seed}"])


def with_earlier_name(
    config: RunConfig, folder_of: Callable[[RunConfig], Path], continues_run: Callable[[RunConfig], bool]
) -> RunConfig:
    """Return a config that the user has named, under the name with which its seed has been trained before, if any.

    `--seed` and `--seeds` add `-seedN` to such a name. So `ours` and `ours-seed0` are one run if their settings agree.

    Args:
        config: the run's config.
        folder_of: a function that returns the folder of a config's run.
        continues_run: a function that tells whether a config can resume the run in its folder.
    """
    if is_run(folder_of(config)):
        return config

    stem = without_seed(config.name)
    namesakes = (replace(config, name=name) for name in (stem, f"{stem}-seed{config.seed}"))
    return next((each for each in namesakes if is_run(folder_of(each)) and continues_run(each)), config)


def _given_settings(config: RunConfig, source: ConfigSource, layers: ConfigLayers) -> dict[str, Any]:
    """Return the command's settings by dotted key, as the config stores them, so that `1` and `1.0` are one value."""
    given = dict(layers.overrides.entries)
    if isinstance(source, Mapping):
        is_own_base = layers.stands_alone or COPY_OF in source
        given = (as_entries(layers.base.tables) if is_own_base else {}) | layers.settings

    _, form_params = split_form(config.problem_name)  # the problem's folder shows them
    unnamed_keys = UNNAMED_KEYS | {PARAMS_PREFIX + name for name in form_params}
    stored = as_entries(config.to_dict())
    return {key: stored.get(key, value) for key, value in given.items() if key not in unnamed_keys}


def _short_key(key: str, config: RunConfig) -> str:
    """Return a key without its table, unless that would be the name of another setting."""
    name = key.partition(".")[2]
    is_own_name = dotted_keys(config.to_dict()).get(name) == key and name not in (*TOP_LEVEL_KEYS, WIDEN, HASH_KEY)
    return name if is_own_name else _word(key)


def _word(value: object) -> str:
    """Return as much of a value as a name can hold. Of a path, that is its last part."""
    last_part = Path(value).name if isinstance(value, str) else json.dumps(value, default=str)
    word = _NOT_IN_A_WORD.sub("_", last_part).strip("_")
    return word.encode()[-MAX_VALUE_LENGTH:].decode(errors="ignore")


def _spells_out(word: str, value: object) -> bool:
    """Return whether no other value has this word, even on a file system that ignores case and accents."""
    if not isinstance(value, str):
        return word == json.dumps(value, default=str)

    try:
        json.loads(value)
    except ValueError:
        return value.isascii() and value == word.lower()
    return False  # it is a text that looks like a number


def _is_known_by_its_stem(file: str, config: RunConfig) -> bool:
    """Return whether a config file's stem tells it from all other files, and from the built-in configs."""
    stem = Path(file).stem
    is_built_in_name = stem == config.agent_name or f"{config.problem}/{stem}" in config_names()
    return file == f"{stem}.toml" and not is_built_in_name
