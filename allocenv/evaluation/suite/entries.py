"""From a user's arguments to the algorithms of a benchmark, and their names."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from allocenv.agents.config.catalog import find_config
from allocenv.agents.config.resolving import is_agent
from allocenv.agents.registry import AGENTS
from allocenv.evaluation.kinds import RANDOM
from allocenv.evaluation.suite.algorithms import Algorithm, FunctionAlgorithm, RandomPlay
from allocenv.evaluation.suite.config_algorithms import LINEAR_POLICY, ConfigAlgorithm, LinearPolicyAlgorithm
from allocenv.evaluation.suite.fair_configs import validate_overrides
from allocenv.utils.code.imports import import_object, import_path, is_import_path, validate_arguments
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import ArgumentError, InputError, UserError


def as_algorithm(source: Any, overrides: Mapping[str, Any]) -> Algorithm:
    """Return the algorithm that a user's argument stands for; `allocenv.benchmark` lists the forms.

    Raises:
        UserError: it is none of them, or the overrides do not apply.
    """
    validate_overrides(overrides)

    if isinstance(source, Mapping):
        return ConfigAlgorithm(source, overrides)
    if isinstance(source, type):
        return ConfigAlgorithm(import_path(source), overrides)
    if not isinstance(source, str | os.PathLike):
        _validate_training_function(source)
        return FunctionAlgorithm(source)

    name = os.fspath(source)
    if name == RANDOM:
        return RandomPlay()
    if name == LINEAR_POLICY:
        return LinearPolicyAlgorithm(overrides=overrides)
    if is_import_path(name) and not isinstance(imported := import_object(name), type):
        return as_algorithm(imported, overrides)

    if not is_agent(name):
        _validate_config_exists(name)
    return ConfigAlgorithm(name, overrides)


def default_name(source: object) -> str:
    """Return the name of an algorithm or agent in tables: its class, its function, or its file without the suffix."""
    if isinstance(source, str | os.PathLike):
        text = os.fspath(source)
        module, _, name = text.rpartition(":") if is_import_path(text) else ("", "", Path(text).stem)
    else:
        module = getattr(source, "__module__", "")
        name = getattr(source, "__name__", type(source).__name__)

    # Most training functions are called `train`, so their file says more.
    if name == "train" and module not in ("", "__main__"):
        return module.rpartition(".")[2]
    return name


def _validate_config_exists(name: str) -> None:
    if name.endswith(".py") or Path(f"{name}.py").is_file():
        raise UserError(f"{name}: expected module:function, such as {Path(name).stem}:train.")

    try:
        find_config(name)
    except InputError:
        known = [*AGENTS, LINEAR_POLICY, RANDOM]
        raise UserError(
            f"{name}: expected an agent such as two_stage, a config, an SB3 algorithm as module:Class, or a "
            f"training function as module:function{did_you_mean(name, known)}."
        ) from None


def _validate_training_function(function: Any) -> None:
    name = default_name(function)
    advice = "expected a training function with the arguments (task, seed). A trained agent goes under `agents`"
    if not callable(function) or hasattr(function, "parameters"):  # a torch module is callable too
        raise ArgumentError(f"{name}: {advice}.")

    try:
        validate_arguments(function, "task", "seed")
    except UserError as error:
        raise ArgumentError(f"{name}: {advice} ({error}).") from None
