"""Work that another version has begun keeps the defaults of that version, so the same command still continues it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from allocenv.agents.config.overrides import apply_override, as_entries, is_overridden
from allocenv.agents.config.run import RunConfig
from allocenv.utils.display.log import warn_once
from allocenv.utils.display.spelling import short_list

#: These follow from the command and from the user's files, even where no setting names them.
_NEVER_DEFAULTS = ("problem", "agent", "name", "seed", "input", "test_files")


def with_stored_defaults(config: RunConfig, stored: RunConfig, folder: Path, version: str) -> RunConfig:
    """Return the config with the stored values of the settings that were left at their defaults then, and are now.

    All that the user has `chosen`, then or now, follows today's command. The caller then accepts or refuses that.

    Args:
        config: the config that the user's command stands for today.
        stored: the config with which the work began.
        folder: where the work is stored.
        version: the version of allocenv that has begun it.
    """
    users_keys = config.chosen | stored.chosen
    chosen = dict.fromkeys([*_NEVER_DEFAULTS, *users_keys])
    chosen |= {key.removeprefix("train_"): None for key in users_keys}  # see `with_params_that_fit`
    if config.input is not None:
        chosen |= dict.fromkeys(["params.source", "train_params.source"])

    present, earlier = as_entries(config.to_dict()), as_entries(stored.to_dict())
    changed_keys = [key for key in present | earlier if present.get(key) != earlier.get(key)]
    kept_keys = [key for key in changed_keys if not is_overridden(key, chosen)]
    if stored.search and stored.search != config.search and "search" not in users_keys:
        kept_keys.append("search")
    if not kept_keys:
        return config
    warn_once(f"Note: {folder} began with allocenv {version}, and keeps its values of {short_list(kept_keys)}.")

    entries = {key: value for key, value in present.items() if key not in kept_keys}
    entries |= {key: earlier[key] for key in kept_keys if key in earlier}

    search = stored.search if "search" in kept_keys else config.search
    tables: dict[str, Any] = {}
    for key, value in entries.items():
        apply_override(tables, key, value)
    return replace(
        RunConfig.from_dict(tables, str(folder)), search=search, own_data=config.own_data, chosen=config.chosen
    )
