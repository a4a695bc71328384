"""Config keys that have been renamed.

In user-written configs, an old key raises an error that gives the new name. In run folders and model cards, which
allocenv writes itself, old keys are translated so that older agents still load.
"""

import copy
from collections.abc import Mapping
from typing import Any

from allocenv.agents.config.errors import ConfigError

#: Old dotted key -> new dotted key, both in the same table. A renamed table must come before the keys inside it.
RENAMED_KEYS = {
    "agent_params.lessons": "agent_params.imitation_variants",
    "agent_params.imitation_wander": "agent_params.imitation_rollin_prob",
    "agent_params.course": "agent_params.fitness",
    "agent_params.fitness.missions": "agent_params.fitness.n_instances",
    "agent_params.fitness.haste": "agent_params.fitness.travel_weight",
    "agent_params.least_step_size": "agent_params.min_step_size",
    "agent_params.unit_steps": "agent_params.steps_per_iteration",
}

#: Dotted key -> (old value, new value).
RENAMED_VALUES = {
    "agent_params.fitness.start_at": ("shipped", "pretrained"),
}


def reject_renamed_keys(tables: Mapping[str, Any], source: str) -> None:
    """Raise ConfigError if a config sets an old key, or searches over one."""
    search = tables.get("search")

    for old_key, new_key in RENAMED_KEYS.items():
        expected = f"`{new_key}`, the new name of this key"

        table, name = _locate(tables, old_key)
        if name in table:
            raise ConfigError(source, old_key, table[name], expected)
        if isinstance(search, Mapping) and old_key in search:
            raise ConfigError(source, f"search.{old_key}", search[old_key], expected)


def upgrade_keys(tables: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a stored config in which old keys and values have their new names."""
    upgraded = copy.deepcopy(dict(tables))

    for old_key, new_key in RENAMED_KEYS.items():
        table, old_name = _locate(upgraded, old_key)
        if old_name in table:
            new_name = new_key.rpartition(".")[2]
            table[new_name] = table.pop(old_name)

    for key, (old_value, new_value) in RENAMED_VALUES.items():
        table, name = _locate(upgraded, key)
        if table.get(name) == old_value:
            table[name] = new_value

    return upgraded


def _locate(tables: Mapping[str, Any], dotted_key: str) -> tuple[dict[str, Any], str]:
    """Return a key's parent table (empty if it is missing) and the last component of the key."""
    *parent_keys, name = dotted_key.split(".")

    table = dict(tables)
    for parent_key in parent_keys:
        child = table.get(parent_key)
        table = child if isinstance(child, dict) else {}
    return table, name
