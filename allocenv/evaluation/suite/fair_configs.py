"""Checks that a config keeps to the benchmark's rules, made before any training starts."""

from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any

from allocenv.agents.base import Trainable
from allocenv.agents.config import RunConfig
from allocenv.agents.config.layers import OWN_DATA
from allocenv.agents.config.overrides import PARAMS_PREFIX, flatten_tables
from allocenv.agents.sb3.policy_choice import has_masked_default_policy
from allocenv.evaluation.suite.algorithms import Algorithm
from allocenv.evaluation.suite.config_algorithms import ConfigAlgorithm
from allocenv.evaluation.suite.task import Task
from allocenv.problems.registry import PROBLEMS
from allocenv.utils.code.imports import import_object, is_import_path
from allocenv.utils.errors import ArgumentError, UserError

#: The entries of a config that belong to the task, or to the benchmark.
FIXED_KEYS = ("problem", "params", "train_params", "name", "seed", "train.total_steps")


def validate_overrides(overrides: Mapping[str, Any]) -> None:
    """Raise UserError for a change to anything that belongs to the task."""
    for key in flatten_tables(overrides):
        if key in FIXED_KEYS or key.startswith((PARAMS_PREFIX, "train_params.")) or _is_problem_param(key):
            raise UserError(f"{key}: the benchmark fixes this, so that scores can be compared. Leave it out.")
        if key.startswith(OWN_DATA):
            raise UserError(f"{key} has no effect on the benchmark. Set {key.removeprefix(OWN_DATA)} instead.")


def validate_configs(algorithms: Sequence[Algorithm], tasks: Sequence[Task], overrides: Mapping[str, Any]) -> None:
    """Raise UserError for a mistake in any config, before an hour of training would come to it."""
    config_algorithms = [algorithm for algorithm in algorithms if isinstance(algorithm, ConfigAlgorithm)]
    if overrides and not config_algorithms:
        raise UserError(
            f"{min(overrides)}: only agents and configs have settings. For a training function, edit its file."
        )

    for algorithm in config_algorithms:
        for task in tasks:
            config = algorithm.config(task, seed=0)
            if getattr(config.agent_params, "ppo_variants", None):
                raise ArgumentError(
                    f"{algorithm.source} learns several problems at once, so it cannot keep to the budget of one. "
                    "Train it, and pass it under `agents`."
                )
            _validate_has_masks(config)
            if config.init is not None:
                raise ArgumentError(
                    f"init: found {config.init!r}, whose decisions cannot be counted. Leave it out, or train the "
                    "agent and pass it under `agents`."
                )


def _validate_has_masks(config: RunConfig) -> None:
    """Raise UserError for an SB3 algorithm that would train for nothing: one illegal action fails the test."""
    is_algorithm = is_import_path(config.agent) and not issubclass(import_object(config.agent), Trainable)
    if not is_algorithm or config.agent_params.policy is not None:
        return

    if not has_masked_default_policy(import_object(config.agent)):
        raise UserError(
            f"{config.agent}: its policy has no action masks, and an agent that acts illegally gets no score. "
            "Name a policy that reads obs['action_mask'], as in agent_params.policy=module:Class."
        )


def _is_problem_param(key: str) -> bool:
    if "." in key:
        return False

    problem_classes: list[Any] = list(PROBLEMS.values())
    return any(key == param.name for problem_class in problem_classes for param in fields(problem_class))
