"""The config of a training run: a TOML file, checked key by key and read into frozen dataclasses. See `run.py`."""

from allocenv.agents.config.catalog import (
    CONFIG_FOLDER,
    config_names,
    configs_for_problem,
    describe_config,
    find_config,
)
from allocenv.agents.config.errors import ConfigError
from allocenv.agents.config.overrides import format_assignments, parse_assignments
from allocenv.agents.config.problem_params import build_problem
from allocenv.agents.config.run import MAX_SEED, RunConfig
from allocenv.agents.config.search import SearchRange
from allocenv.agents.config.train import TrainConfig

__all__ = [
    "CONFIG_FOLDER",
    "MAX_SEED",
    "ConfigError",
    "RunConfig",
    "SearchRange",
    "TrainConfig",
    "build_problem",
    "config_names",
    "configs_for_problem",
    "describe_config",
    "find_config",
    "format_assignments",
    "parse_assignments",
]
