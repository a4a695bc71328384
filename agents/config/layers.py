"""A config is built in layers: a built-in config, the fine-tuning recipe, the user's file, and the overrides.

Each layer changes those below it in the same way, so a setting means the same in a file, a dictionary and `--set`.
A file normally changes the built-in config of its problem and agent. Two kinds of file are their own bottom layer:

- A copy of a built-in config, which says so with `copy_of`. Only its edits count as the user's settings, so it is
  fine-tuned just as the original is.
- A file with `inherit = false`, such as the config.toml of a run. Whatever it leaves out has its default.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from allocenv.agents.config.catalog import config_names
from allocenv.agents.config.errors import ConfigError
from allocenv.agents.config.imports import TRUST_ADVICE
from allocenv.agents.config.overrides import (
    TOP_LEVEL_KEYS,
    apply_override,
    as_entries,
    distinct_settings,
    dotted_keys,
    is_overridden,
    read_overrides,
    to_plain,
    with_full_keys,
)
from allocenv.agents.config.paths import validate_paths
from allocenv.agents.config.resolving import (
    ConfigTables,
    drop_unsuited_rate,
    is_agent,
    read_config,
    resolve_config,
    split_agent,
    with_agent,
    with_problem,
)
from allocenv.agents.config.tables import get_table, read_value
from allocenv.agents.files import formats
from allocenv.agents.registry import agent_settings
from allocenv.problems.registry import PROBLEMS, form_name, split_form, with_users_paths
from allocenv.utils.code.provenance import is_command_line
from allocenv.utils.code.trust import is_code_trusted
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

COPY_OF = "copy_of"
INHERIT = "inherit"
OWN_DATA = "own_data."

#: A TOML file; a built-in config such as `vm/vmr2l`; a problem, alone or with an agent; or the tables of a file.
type ConfigSource = str | os.PathLike[str] | Mapping[str, Any]

#: Values that built-in configs have had. In a user's copy from that time, they are no edits.
_EARLIER_VALUES = {"vm/two_stage": {"train_params.source": "mixed", "train.total_steps": 25_600}}


class Layer(NamedTuple):
    """Changes to a config by dotted key, and what error messages call their origin."""

    source: str
    entries: Mapping[str, Any]


NO_CHANGES = Layer("", {})


@dataclass(frozen=True)
class ConfigLayers:
    """The layers of a config, from the bottom up. Create them with `read`.

    Args:
        base: a built-in config, or a file that inherits nothing.
        recipe: what `train --input` and `--init` add, by dotted key.
        file: the settings in the user's file or dictionary.
        overrides: those of `--set`.
        stands_alone: whether the base is the user's own file, whose entries no recipe may change.
        has_input: whether `train --input` names the data, so that [own_data] applies.
        is_from_file: whether the config was read from a file, which may be a stranger's.
    """

    base: ConfigTables
    recipe: Mapping[str, Any] = field(default_factory=dict)
    file: Layer = NO_CHANGES
    overrides: Layer = NO_CHANGES
    stands_alone: bool = False
    has_input: bool = False
    is_from_file: bool = False

    @classmethod
    def read(cls, config: ConfigSource, overrides: Mapping[str, Any] | None) -> ConfigLayers:
        """Read a config and its overrides. Raises InputError if there is no such config, or a bare key is unknown."""
        changes = Layer("--set" if is_command_line() else "overrides", read_overrides(overrides))

        if not isinstance(config, Mapping) and not os.path.isfile(config):
            return cls._on_built_in(os.fspath(config), NO_CHANGES, changes)

        if isinstance(config, Mapping) and formats.CONFIG.key in config:  # the user has read a stored config
            config = formats.CONFIG.upgraded(to_plain(config), "config", ConfigError)
        file = ConfigTables(to_plain(config), "config", "run") if isinstance(config, Mapping) else read_config(config)
        layers = cls._of_file(file, changes)

        problem, _ = split_form(str(layers.base.tables.get("problem")))
        if not isinstance(config, Mapping) and _are_known(problem, str(layers.base.tables.get("agent"))):
            entries = as_entries(file.tables) if layers.stands_alone else layers.file.entries
            in_force = {key: value for key, value in entries.items() if key not in layers.overrides.entries}
            validate_paths(in_force, Path(config), PROBLEMS.find(problem))
        return replace(layers, is_from_file=not isinstance(config, Mapping))

    @classmethod
    def _of_file(cls, file: ConfigTables, changes: Layer) -> ConfigLayers:
        problem, agent = (str(file.tables.get(key)) for key in ("problem", "agent"))
        inherits = read_value(file.tables.get(INHERIT, True), bool, file.source, INHERIT)
        is_known = _are_known(problem, agent)  # otherwise `RunConfig` says what is wrong

        if inherits and is_known and COPY_OF not in file.tables:
            entries = {key: value for key, value in file.tables.items() if key not in ("problem", "agent", INHERIT)}
            layers = cls._on_built_in(f"{problem}/{agent}", Layer(file.source, as_entries(entries)), changes)
            return replace(layers, base=layers.base._replace(source=file.source, short_name=file.short_name))

        file = _with_params_in_table(file)
        base = _for_problem(with_agent(file, _chosen(changes, "agent")), changes)
        if inherits and is_known:
            edits = _checked(Layer(file.source, _edits_of_copy(file)), base)
            return cls(base, file=edits, overrides=_checked(changes, base))
        return cls(base, overrides=_checked(changes, base), stands_alone=True)

    @classmethod
    def _on_built_in(cls, name: str, file: Layer, overrides: Layer) -> ConfigLayers:
        name = _with_form(name, {**file.entries, **overrides.entries})
        base = _for_problem(resolve_config(name, _chosen(overrides, "agent")), overrides)
        return cls(base, file=_checked(file, base), overrides=_checked(overrides, base))

    @property
    def settings(self) -> dict[str, Any]:
        """What the user has changed in the base, by dotted key."""
        return {**self.file.entries, **self.overrides.entries}

    @property
    def users_entries(self) -> dict[str, Any]:
        """The values that the user has chosen, by dotted key."""
        return (as_entries(self.base.tables) if self.stands_alone else {}) | self.settings

    @property
    def given_keys(self) -> set[str]:
        """The dotted keys that an agent's defaults must leave alone. A file that stands alone gives whole tables."""
        own_keys = as_entries(self.base.tables) if self.stands_alone else {}
        return {*(".".join(key.split(".")[:2]) for key in own_keys), *self.settings, *self.recipe}

    @property
    def may_unpickle_init(self) -> bool:
        """Whether the user has named `init`, or trusts the file that does."""
        return not self.is_from_file or "init" in self.overrides.entries or is_code_trusted()

    def validate_init(self, init: str | None) -> None:
        """Raise ConfigError if a config file that the user does not trust starts from a pickle."""
        if Path(init or "").suffix == ".zip" and not self.may_unpickle_init:
            statement = f"init: found {init!r}, whose pickles can run any code. {TRUST_ADVICE}"
            raise ConfigError.saying(self.base.source, statement)

    def with_overrides(self, values: Mapping[str, Any]) -> ConfigLayers:
        """Return the layers with further overrides, which take the place of any that have the same keys."""
        entries = {key: value for key, value in self.overrides.entries.items() if key not in values}
        return replace(self, overrides=_checked(self.overrides._replace(entries={**entries, **values}), self.base))

    def for_own_data(self) -> ConfigLayers:
        """Return the layers for `--input`, in which the user's entries under [own_data] are settings of the file."""
        entries = {**self.file.entries, **_own_data(self.users_entries)}
        return replace(self, file=self.file._replace(entries=entries), has_input=True)

    def with_recipe(self, entries: Mapping[str, Any]) -> ConfigLayers:
        """Return the layers with further entries in the recipe. Those that the user has set are left out."""
        users_entries = self.users_entries
        defaults = {key: value for key, value in entries.items() if key not in users_entries}
        return replace(self, recipe={**self.recipe, **defaults})

    def source_of(self, key: str) -> str:
        """Return the origin of an entry, for error messages."""
        return self.overrides.source if is_overridden(key, self.overrides.entries) else self.base.source

    def merged(self) -> dict[str, Any]:
        """Return the tables of the config.

        Raises:
            ConfigError: an entry has the wrong depth, or an override under [own_data] would have no effect.
        """
        tables: dict[str, Any] = to_plain(self.base.tables)
        if not self.stands_alone and is_agent(str(tables.get("agent"))):
            drop_unsuited_rate(tables, self.settings.get("agent_params.optimizer"))

        layers = [self.recipe, self.file.entries, self.overrides.entries]
        has_source = any("params.source" in layer for layer in layers)
        if not self.has_input:
            _validate_no_own_data(self.overrides, has_source)
        if has_source:
            layers.insert(0, _own_data(as_entries(tables), "train_params."))
            layers.insert(-1, _own_data(self.users_entries, "train_params."))  # above the rest of the file

        users_entries = self.users_entries
        for layer in layers:
            # A parameter holds in training too, unless the user, this layer or a later one gives it a value there.
            for name in list(get_table(tables, "train_params", self.base.source)):
                if f"params.{name}" in layer and f"train_params.{name}" not in users_entries:
                    del tables["train_params"][name]
            for dotted_key, value in layer.items():
                apply_override(tables, dotted_key, to_plain(value))
        return tables


def _own_data(entries: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Return the entries of [own_data] whose keys in that table start with a prefix."""
    return {key.removeprefix(OWN_DATA): value for key, value in entries.items() if key.startswith(OWN_DATA + prefix)}


def _validate_no_own_data(overrides: Layer, has_source: bool) -> None:
    """Raise ConfigError for an override that needs `--input`. Those of `train_params` apply to a `source` too."""
    for key in _own_data(overrides.entries):
        if not (has_source and key.startswith("train_params.")):
            statement = f"{OWN_DATA}{key} has no effect without `train --input`. Set {key} instead"
            raise ConfigError.saying(overrides.source, statement, field=OWN_DATA + key)


def _are_known(problem: str, agent: str) -> bool:
    """Return whether a problem and an agent exist. A user's classes are imported to find out."""
    try:
        PROBLEMS.find(split_form(problem)[0])
        agent_settings(agent)
    except UserError:
        return False
    return True


def _chosen(layer: Layer, key: str) -> str | None:
    return str(layer.entries[key]) if key in layer.entries else None


def _with_params_in_table(config: ConfigTables) -> ConfigTables:
    """Return the config with the problem's parameters under [params], where it has them at the top."""
    places = dotted_keys(config.tables)
    names = [key for key in config.tables if key not in TOP_LEVEL_KEYS and places.get(key) == f"params.{key}"]
    if not names:
        return config

    tables = dict(config.tables)
    moved = [(name, tables.pop(name)) for name in names]
    params = distinct_settings([*get_table(tables, "params", config.source).items(), *moved], config.source)
    return config._replace(tables=tables | {"params": params})


def _for_problem(config: ConfigTables, overrides: Layer) -> ConfigTables:
    problem = _chosen(overrides, "problem")
    return config if problem is None else config._replace(tables=with_problem(config.tables, problem))


def _with_form(name: str, entries: Mapping[str, Any]) -> str:
    """Return the name of a config for the form that the parameters choose, as `mode=migration` does for `storage`."""
    problem, agent = split_agent(name)
    if split_form(problem)[1] or problem not in PROBLEMS or (agent and not is_agent(agent)):
        return name

    params = {key.removeprefix("params."): value for key, value in entries.items()}
    return form_name(problem, params) + name.removeprefix(problem)


def _checked(layer: Layer, base: ConfigTables) -> Layer:
    """Return a user's layer with full keys, and with existing paths in place of built-in sources of the same name."""
    entries = with_full_keys(distinct_settings(layer.entries.items(), layer.source), base.tables, layer.source)

    problem, _ = split_form(str(base.tables.get("problem")))
    for key in entries.keys() & {"params.source", "train_params.source"} if problem in PROBLEMS else ():
        entries[key] = with_users_paths(PROBLEMS.find(problem), {"source": entries[key]})["source"]
    return Layer(layer.source, entries)


def _edits_of_copy(copy: ConfigTables) -> dict[str, Any]:
    """Return the entries in which a copy differs from its built-in config."""
    name = copy.tables[COPY_OF]
    if name not in config_names():
        expected = f"a built-in config from `allocenv list`{did_you_mean(str(name), config_names())}"
        raise ConfigError(copy.source, COPY_OF, name, expected)

    entries, original = as_entries(copy.tables), as_entries(read_config(name).tables)
    edited_keys = {key for key, value in entries.items() if key not in original or original[key] != value} - {INHERIT}
    earlier = _EARLIER_VALUES.get(name, {})
    if edited_keys >= earlier.keys() & entries.keys():  # one of today's values would show that the copy is newer
        edited_keys -= {key for key, value in earlier.items() if entries.get(key) == value}

    # The file shows these beside an edited parameter, so they must stay in force.
    edited_keys |= {f"train_{key}" for key in edited_keys if key.startswith("params.")}
    return {key: value for key, value in entries.items() if key in edited_keys}
