"""Generate the reference of `[train]` and `[agent_params]` from their dataclasses."""

import json
from collections.abc import Mapping
from dataclasses import MISSING, fields
from inspect import cleandoc
from typing import Any

from allocenv.agents.config.train import TrainConfig
from allocenv.agents.registry import AGENTS, agent_class
from allocenv.agents.sb3.params import ADAM_LEARNING_RATE, DEFAULT_SETTINGS, SOAP_LEARNING_RATE
from allocenv.agents.two_stage import recipe
from docs.docstrings import entries, table

INTRODUCTION = """# Hyperparameters

Set a key as `--set train.n_envs=16` or `--set agent_params.gamma=0.9`, or in [a config](../reference/training.md).
A built-in config may override these defaults, as `allocenv list vm/two_stage` shows."""

TRAIN_NOTE = f"""These are the defaults of `two_stage` and of Stable-Baselines3's algorithms.
The learning rate is for SOAP, and is {ADAM_LEARNING_RATE} with any other optimiser."""

SB3_NOTE = "Its other keys are the arguments of its constructor, with the meanings that Stable-Baselines3 documents:"


def settings_page() -> str:
    """Return a Markdown page with the default and the meaning of every key."""
    train_defaults = DEFAULT_SETTINGS | {"learning_rate": SOAP_LEARNING_RATE}
    sections = [INTRODUCTION, "## `[train]`", TRAIN_NOTE, _keys(TrainConfig, train_defaults)]

    agents_by_params: dict[type, list[str]] = {}
    for agent in AGENTS:
        agents_by_params.setdefault(agent_class(agent).Params, []).append(f"`{agent}`")
    for params, agents in agents_by_params.items():
        sections += [f"## {', '.join(agents)}", _keys(params, {})]

    return "\n\n".join([*sections, "## `two_stage` on a problem of your own", *_recipe()]) + "\n"


def meanings(params: type) -> dict[str, str]:
    """Return the description of each key that the docstrings of a dataclass and its bases describe."""
    return {name: text for base in reversed(params.__mro__) for name, text in entries(_docstring(base)).items()}


def _docstring(base: type) -> str:
    return cleandoc(base.__doc__ or "")


def _keys(params: type, other_defaults: Mapping[str, Any]) -> str:
    defaults = {
        field.name: field.default if field.default_factory is MISSING else field.default_factory()
        for field in fields(params)
    }
    values = {name: _value(other_defaults.get(name, default)) for name, default in defaults.items()}
    described = meanings(params)

    rows = [[f"`{name}`", f"`{value}`", described[name]] for name, value in values.items() if name in described]
    others = ", ".join(f"`{name}={value}`" for name, value in values.items() if name not in described)
    return table(["key", "default", "meaning"], rows) + (f"\n\n{SB3_NOTE} {others}." if others else "")


def _recipe() -> list[str]:
    agent_params = recipe.AGENT_PARAMS | {"optimizer_kwargs": recipe.OPTIMIZER_KWARGS, "group_size": recipe.GROUP_SIZE}
    tables = {"train": recipe.TRAIN, "agent_params": agent_params}

    rows = [[f"`{name}.{key}`", f"`{_value(value)}`"] for name, keys in tables.items() for key, value in keys.items()]
    note = f"These defaults differ. Without groups of episodes, `gae_lambda` is {recipe.LAMBDA_WITHOUT_GROUPS}."
    return [note, table(["key", "default"], rows)]


def _value(value: object) -> str:
    return "None" if value is None else json.dumps(value)
