"""What `train --input` and `--init` change in a config. The user's own settings always prevail.

A config's table [own_data] is its recipe for `--input`: the pretrained agent as `init`, and a short training. Its
`train_params` describe the episodes, and so apply whenever the user names a `source`, also for a new agent.
"""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from allocenv.agents.base import build_for_acting
from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.config.overrides import flatten_tables, format_assignments
from allocenv.agents.config.toml import read_toml
from allocenv.agents.files.model_cards import weights_file
from allocenv.agents.files.runs import without_seed
from allocenv.agents.files.weights import match_weights, read_exported
from allocenv.agents.registry import agent_class
from allocenv.agents.solvers.pretrained import suitable_names
from allocenv.core.instances.instance_sets import TEST
from allocenv.core.instances.origin import SYNTHETIC
from allocenv.core.instances.own_data import split_files
from allocenv.core.instances.stored_sets import is_stored_set, member_files, read_index
from allocenv.problems.registry import spec_of
from allocenv.problems.unused_params import validate_params_used
from allocenv.utils.errors import ArgumentError, UserError

#: The rate for new weights undoes in one update much of what trained ones know.
LEARNING_RATE_FACTOR = 0.2
LEARNING_RATE = "train.learning_rate"

_SOURCE_KEYS = {"source", "params.source", "train_params.source"}
_NOT_IN_A_NAME = re.compile(r"[^\w.-]+")

Overrides: TypeAlias = Mapping[str, Any] | Sequence[str]


class Adapted(NamedTuple):
    """The overrides with which a config is loaded, and the sentences that say what was added to the user's."""

    overrides: Overrides
    notes: tuple[str, ...] = ()

    @property
    def keys(self) -> set[str]:
        """The keys that have been set."""
        settings = self.overrides if isinstance(self.overrides, Mapping) else parse_assignments(self.overrides)
        return set(flatten_tables(settings))

    def setting(self, settings: Mapping[str, Any], *notes: str) -> "Adapted":
        """Return a copy with further settings and notes. The overrides keep their form, by which errors name them."""
        if isinstance(self.overrides, Mapping):
            return Adapted({**self.overrides, **settings}, self.notes + notes)
        return Adapted([*self.overrides, *format_assignments(settings)], self.notes + notes)

    def defaulting(self, settings: Mapping[str, Any], *notes: str) -> "Adapted":
        """Return a copy with those of the settings that it lacks."""
        return self.setting({key: value for key, value in settings.items() if key not in self.keys}, *notes)


def with_source(overrides: Overrides, data: str | None) -> Overrides:
    """Return the overrides with the data of `--input` as the source. Raises UserError if they name another."""
    if data is None:
        return overrides
    if Adapted(overrides).keys & _SOURCE_KEYS:
        raise ArgumentError("`input`: it divides the data by itself, so set no source beside it.")
    return Adapted(overrides).setting({"params.source": data}).overrides


def adapt(source: Any, overrides: Overrides, data: str | None, init: str | None) -> Adapted:
    """Return the overrides with which a config trains.

    Args:
        source: the config, as `RunConfig.load` takes it.
        overrides: the user's settings.
        data: the file or folder of `--input`.
        init: the weights of `--init`.

    Raises:
        UserError: the data cannot be read, or a setting would have no effect on it.
    """
    adapted = Adapted(with_source(overrides, data))
    if init is not None:
        adapted = adapted.setting({"init": init})

    config = RunConfig.load(source, adapted.overrides)
    if config.source_paths and "source" not in config.train_params:
        given = {name: value for name, value in config.params.items() if {name, f"params.{name}"} & adapted.keys}
        validate_params_used(config.make_validation_problem(), given, TEST)

    if data is not None:
        adapted = _with_recipe(source, _with_split(config, adapted, data))
    return _with_lower_rate(source, adapted)


def _with_split(config: RunConfig, adapted: Adapted, data: str) -> Adapted:
    problem = config.make_validation_problem()
    spec = spec_of(problem)
    is_public_recording = problem.instances_share_data and spec.origins.get(data, SYNTHETIC) != SYNTHETIC
    if not os.path.exists(data) and not is_public_recording:
        raise ArgumentError(f"`input`: {data}: there is no such file or folder.")

    if is_stored_set(data):
        split = split_files(member_files(Path(data)))
        skipped = {*problem.sampling_params, *problem.generator_params, *config.params}
        set_params = read_index(Path(data)).params  # such as the objective that goes with the set
        adapted = adapted.setting(
            {f"params.{name}": value for name, value in set_params.items() if name not in skipped}
        )
    else:
        split = spec.own_data.split(problem)

    # A fault in the test data must show now, and not after the training.
    whole = RunConfig.load(config.to_dict(), {} if "test_files" in split.settings else split.settings)
    next(whole.make_validation_problem().instance_set(TEST))

    stem = _NOT_IN_A_NAME.sub("_", Path(os.path.abspath(data)).name.partition(".")[0])
    adapted = adapted.defaulting({"name": f"{without_seed(config.name)}-{stem}-seed{config.seed}"})
    return adapted.setting({"input": data, **split.settings}, split.description)


def _with_recipe(source: Any, adapted: Adapted) -> Adapted:
    config = RunConfig.load(source, adapted.overrides)
    recipe = {key: value for key, value in config.own_data.items() if not key.startswith("train_params.")}

    if config.init is not None:
        return adapted.defaulting({key: value for key, value in recipe.items() if key != "init"})
    if "init" in recipe and _fits(recipe["init"], config):
        return adapted.defaulting(recipe)
    return adapted.setting({}, "No pretrained agent fits this problem and these settings, so a new one is trained.")


def _fits(pretrained: str, config: RunConfig) -> bool:
    problem = config.make_problem()
    if pretrained not in suitable_names(problem):
        return False

    weights, _ = read_exported(weights_file(pretrained))
    with closing(build_for_acting(config, problem)) as agent:
        try:
            match_weights(weights, agent.weights())
        except UserError:
            return False
    return True


def _with_lower_rate(source: Any, adapted: Adapted) -> Adapted:
    config = RunConfig.load(source, adapted.overrides)
    if config.init is None or "learning_rate" in agent_class(config.agent).unused_settings:
        return adapted

    rate = config.train.learning_rate
    if LEARNING_RATE in adapted.keys or LEARNING_RATE in flatten_tables(_users_tables(source)):
        return adapted.setting({}, f"Fine-tuning {config.init}, at the given learning rate of {rate:g}.")

    lower_rate = round(LEARNING_RATE_FACTOR * rate, 12)
    note = f"Fine-tuning {config.init}, with {LEARNING_RATE} lowered from {rate:g} to {lower_rate:g}."
    return adapted.setting({LEARNING_RATE: lower_rate}, note)


def _users_tables(source: Any) -> Mapping[str, Any]:
    """Return the tables of a config that the user has written; none for a built-in one."""
    if isinstance(source, Mapping):
        return source
    return read_toml(Path(source)) if os.path.isfile(source) else {}
