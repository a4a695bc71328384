"""The configs of a training with shards: how a config is widened, what a shard gets of it, and what is refused."""

import math
from dataclasses import replace

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.algorithm_choice import choose_algorithm
from allocenv.agents.sb3.ppo import PPOUpdate

AGENTS_WITH_SHARDS = ("two_stage", "ppo", "maskable_ppo")
#: The methods of the algorithm that not every shard calls. A change to one would be ignored, or depend on the ranks.
UPDATE_METHODS = ("train", "train_epochs", "_train_epoch", "has_moved_too_far", "step_optimizer")


def widened(config: RunConfig, factor: int) -> RunConfig:
    """Return a config that takes as many gradient steps, each on `factor` times the data, in as many times the shards.

    A larger batch gives a less noisy gradient, so the learning rate doubles for a factor of 4, and triples for 16.
    """
    if factor == 1:
        return config
    _validate_agent(config)

    counts = ("shards", "n_envs", "total_steps", "checkpoint_every", "eval_every")
    overrides = {f"train.{name}": factor * value for name in counts if (value := getattr(config.train, name))}
    overrides["agent_params.batch_size"] = factor * config.agent_params.batch_size
    overrides["train.learning_rate"] = round((1 + math.log2(factor) / 2) * config.train.learning_rate, 12)
    return RunConfig.load(config.to_dict(), overrides)


def shard_config(config: RunConfig) -> RunConfig:
    """Return the config of each shard. Raises ConfigError if the training cannot be divided into its shards."""
    _validate_agent(config)
    train, params = config.train, config.agent_params

    group_size = getattr(params, "group_size", 1)
    if train.n_envs % (train.shards * group_size):
        whole_groups = f", with whole groups of agent_params.group_size, {group_size}" if group_size > 1 else ""
        expected = f"a number that divides train.n_envs, {train.n_envs}, evenly{whole_groups}"
        raise ConfigError(config.name, "train.shards", train.shards, expected)

    batch_size = min(params.batch_size, params.n_steps * train.n_envs)
    if batch_size < 2 * train.shards:  # a shard normalises its own advantages
        raise ConfigError(config.name, "train.shards", train.shards, f"at most half a minibatch of {batch_size} steps")

    return replace(
        config,
        train=replace(train, shards=1, n_envs=train.n_envs // train.shards),
        agent_params=replace(params, batch_size=math.ceil(batch_size / train.shards)),
    )


def _validate_agent(config: RunConfig) -> None:
    trainable_class = agent_class(config.agent)

    if config.base_agent not in AGENTS_WITH_SHARDS:
        obstacle = f"the agent {config.agent}, but only with {', '.join(AGENTS_WITH_SHARDS)}"
    elif trainable_class.run_iteration is not agent_class(config.base_agent).run_iteration:
        obstacle = f"{config.agent}, since they would not call its run_iteration()"
    elif method := _changed_update_method(choose_algorithm(trainable_class, config.agent_params)):
        obstacle = f"this algorithm, since they would not call its {method}()"
    elif getattr(config.agent_params, "ppo_variants", ()):
        obstacle = "agent_params.ppo_variants"
    elif config.train.device != "cpu":
        obstacle = f"train.device={config.train.device}, but only on the CPU"
    else:
        return
    raise ConfigError.saying(config.name, f"shards do not work with {obstacle}. Leave out --widen and train.shards")


def _changed_update_method(algorithm: type) -> str | None:
    return next((name for name in UPDATE_METHODS if getattr(algorithm, name, None) != getattr(PPOUpdate, name)), None)
