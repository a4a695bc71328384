"""The conditions of a search: all that its trials must share to be compared. They are stored in `search.json`."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.earlier_defaults import with_stored_defaults
from allocenv.agents.config.overrides import apply_override, flatten_tables
from allocenv.agents.data.training_data import DataHistory, RunData
from allocenv.agents.files import formats
from allocenv.agents.run_code import changed_parts, code_of, named_code, warn_of_unknown_edits
from allocenv.agents.training.preflight import read_init
from allocenv.agents.training.run_dir import CHANGEABLE_KEYS, first_difference
from allocenv.agents.tuning.trial_configs import NEW_SEARCH_ADVICE
from allocenv.agents.tuning.trials import configs_with_data
from allocenv.utils.code.provenance import library_version
from allocenv.utils.files.io import write_atomically
from allocenv.utils.hashing import fingerprint
from allocenv.utils.validation import convert

SEARCH_FILE = "search.json"

#: A search may change what a resumed run may, except for what decides a trial's objective.
_FREE_KEYS = CHANGEABLE_KEYS - {"train.total_steps", "train.eval_every"}

# A condition is named as a refusal names it. Only those that are no settings of the config begin with an article.
_ARTICLE = "the "
_CODE = "the code of "
_RANGE = "the range of "


@dataclass(frozen=True)
class StoredSearch:
    """The content of `search.json`."""

    search: dict[str, Any]  # the conditions
    version: str  # of allocenv, when the search began
    chosen: list[str]  # the dotted keys of the settings that the user has chosen
    defaults_follow: bool = True  # whether a trial's values also change the defaults that depend on them

    @classmethod
    def read(cls, folder: Path) -> StoredSearch:
        """Read a search's file. Raises InputError if it is missing or damaged."""
        file = folder / SEARCH_FILE
        return convert(formats.SEARCH.read(file), cls, str(file))


def as_begun(folder: Path, config: RunConfig) -> RunConfig:
    """Return the config with the defaults of the folder's search, if another version of allocenv has begun one."""
    stored = StoredSearch.read(folder) if (folder / SEARCH_FILE).is_file() else None
    if stored is None or stored.version == library_version():
        return config

    free_settings = {key: value for key, value in flatten_tables(config.to_dict()).items() if key in _FREE_KEYS}
    ranges = {key.removeprefix(_RANGE): entries for key, entries in stored.search.items() if key.startswith(_RANGE)}
    earlier = _stored_config(folder, stored.search | free_settings, ranges)
    return with_stored_defaults(config, replace(earlier, chosen=frozenset(stored.chosen)), folder, stored.version)


def validate_same_search(folder: Path, config: RunConfig) -> None:
    """Record the search in the folder. Raises ConfigError if new trials could not be compared with those in it."""
    present = _as_json(_settings(config) | _other_conditions(config))
    if not (folder / SEARCH_FILE).is_file():
        search = StoredSearch(present | formats.CONFIG.marker, library_version(), sorted(config.chosen))
        write_atomically(folder / SEARCH_FILE, json.dumps(formats.SEARCH.marker | asdict(search), indent=1))

    # The stored settings are read as a config, which migrates them and fills in those that have been added since.
    conditions = StoredSearch.read(folder).search
    stored = {key: value for key, value in conditions.items() if key.startswith(_ARTICLE)}
    stored |= _as_json(_settings(_stored_config(folder, conditions, {})))

    warn_of_unknown_edits(folder, _code_in(stored), _code_in(present))
    edited_parts = changed_parts(_code_in(stored), _code_in(present))
    name = first_difference(_without_code(present), _without_code(stored)) or (edited_parts and _CODE + edited_parts[0])
    if name:
        raise ConfigError.saying(str(folder), f"{name} has changed since this search began. {NEW_SEARCH_ADVICE}")


def _stored_config(folder: Path, conditions: Mapping[str, Any], ranges: Mapping[str, Mapping[str, Any]]) -> RunConfig:
    given_ranges = {
        key: {name: value for name, value in entries.items() if value not in (None, [])}
        for key, entries in ranges.items()
    }

    tables: dict[str, Any] = {"search": given_ranges}
    for key, value in conditions.items():
        if not key.startswith(_ARTICLE):
            apply_override(tables, key, value)

    source = str(folder / SEARCH_FILE)
    return RunConfig.from_dict(formats.CONFIG.upgraded(tables, source, ConfigError), source)


def _settings(config: RunConfig) -> dict[str, Any]:
    return {key: value for key, value in flatten_tables(config.to_dict()).items() if key not in _FREE_KEYS}


def _other_conditions(config: RunConfig) -> dict[str, Any]:
    ranges = {key: asdict(search_range) for key, search_range in config.search.items()}
    code = code_of(config) | named_code(ranges, config.problem)
    all_data = [RunData.plan(variant, DataHistory()) for variant in configs_with_data(config)]
    weights = read_init(config.init)[0] if config.init else {}

    return {
        **{_RANGE + key: search_range for key, search_range in ranges.items()},
        **{_CODE + part: code_hash for part, code_hash in code.items()},
        **{f"the file {path}": checksum for data in all_data for path, checksum in data.input_files.items()},
        "the data": [data.content for data in all_data],
        "the agent that `init` names": fingerprint([tensor.numpy() for tensor in weights.values()]),
    }


def _as_json(conditions: Mapping[str, Any]) -> dict[str, Any]:
    plain: dict[str, Any] = json.loads(json.dumps(conditions, default=str))
    return plain


def _code_in(conditions: Mapping[str, Any]) -> dict[str, str]:
    return {key.removeprefix(_CODE): value for key, value in conditions.items() if key.startswith(_CODE)}


def _without_code(conditions: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in conditions.items() if not key.startswith(_CODE)}
