"""The default settings of the two-stage agent on a user's problem. The built-in problems have their configs.

Groups of episodes and a high lambda belong together. With a low lambda, a critic that cannot tell how late a job is
spoils the tardiness. With a high one but no groups, the noise of the demand spoils the inventory. Judge any change on
all the problems in `allocenv/examples`.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.config.search import SearchRange

TRAIN = {"n_envs": 48, "learning_rate": 6e-3}
AGENT_PARAMS = {
    "n_steps": 50,
    "batch_size": 240,
    "gae_lambda": 0.95,
    "clip_range": 0.25,
    "target_kl": 1.0,
    "ent_coef": 0.015,
    "ent_coef_decay": True,
    "max_grad_norm": 2.0,
    "ortho_init": False,
}
OPTIMIZER_KWARGS = {"weight_decay": 0.2, "renew_every": 30}
GROUP_SIZE = 8
LAMBDA_WITHOUT_GROUPS = 0.85

#: The ranges of `allocenv tune`, for a config that has none.
SEARCH = {
    "train.learning_rate": SearchRange(1e-3, 2e-2, log=True),
    "agent_params.gae_lambda": SearchRange(choices=(0.8, 0.9, 0.95, 0.98, 1.0)),
    "agent_params.gamma": SearchRange(choices=(0.98, 0.995, 1.0)),
    "agent_params.ent_coef": SearchRange(3e-3, 5e-2, log=True),
}
FOR_SOAP = ("train.learning_rate", "agent_params.optimizer_kwargs")  # another optimiser keeps its own defaults


def with_recipe(config: RunConfig, given: Collection[str], may_use_groups: bool) -> RunConfig:
    """Return the config with the recipe's value for each dotted key that the user has not `given`."""
    kept = {*given, *(FOR_SOAP if config.agent_params.optimizer != "soap" else ())}
    if "agent_params.output_gain" in given:  # the gain would have no effect without `ortho_init`
        kept.add("agent_params.ortho_init")

    def changes(table: str, values: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in values.items() if f"{table}.{name}" not in kept}

    train = replace(config.train, **changes("train", TRAIN))

    group_size = config.agent_params.group_size
    if "agent_params.group_size" not in given and may_use_groups:
        group_size = _largest_divisor(train.n_envs, at_most=GROUP_SIZE)

    values: dict[str, Any] = AGENT_PARAMS | {"group_size": group_size}
    if group_size == 1:
        values["gae_lambda"] = LAMBDA_WITHOUT_GROUPS
    values["optimizer_kwargs"] = OPTIMIZER_KWARGS | dict(config.agent_params.optimizer_kwargs)  # tables are merged
    agent_params = replace(config.agent_params, **changes("agent_params", values))
    return replace(config, train=train, agent_params=agent_params)


def with_fitting_groups(config: RunConfig, given: Collection[str]) -> RunConfig:
    """Return a built-in config with smaller groups of episodes, if the user's number of environments needs them."""
    params = config.agent_params
    group_size = _largest_divisor(config.train.n_envs, at_most=params.group_size)
    if "agent_params.group_size" in given or (group_size == 1 and not params.critic):
        return config
    return replace(config, agent_params=replace(params, group_size=group_size))


def _largest_divisor(number: int, at_most: int) -> int:
    return max(divisor for divisor in range(1, at_most + 1) if number % divisor == 0)
