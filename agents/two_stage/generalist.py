"""One two-stage network for several problems: a problem-agnostic trunk, and a small adapter per problem.

The trunk and the adapters learn by PPO on all problems in turn, each as its own config says.

Source: Drakulic et al., "GOAL: A Generalist Combinatorial Optimization Agent Learner", arXiv 2406.15079.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, cast

import numpy as np
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.utils import set_random_seed
from torch import nn

from allocenv.agents.acting import Agent
from allocenv.agents.base import Trainable, is_due
from allocenv.agents.config import ConfigError, RunConfig, TrainConfig, format_assignments
from allocenv.agents.nn.initialisation import build_orthogonal
from allocenv.agents.nn.split_linear import SplitLinear
from allocenv.agents.shapes import describe_problem_shapes, shape_mismatch
from allocenv.agents.training.tensorboard import ProblemLogger, evaluation_tag
from allocenv.agents.training.validation import OBJECTIVE, Validation
from allocenv.agents.two_stage.agent import TwoStageAgent
from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.compiled.inference import TRUNK
from allocenv.agents.two_stage.decoding import TwoStageActor, TwoStagePolicy
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.agents.two_stage.networks import TREE
from allocenv.core import Problem
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.solving.rollout import Policy

# The [train] keys that each problem reads from its own config.
MEMBER_SETTINGS = ("total_steps", "n_envs", "learning_rate", "learning_rate_decay", "device", "env_threads")

# Name prefixes of the problem-specific weights.
ADAPTER_PREFIXES = (
    "embed_slot.0",
    "embed_bin.0",
    "view.0.context",
    "place_features",
    "slot_out",
    "place_out",
    "value_out",
)


@dataclass(frozen=True)
class GeneralistParams:
    """The generalist's hyperparameters. Each problem trains for as long as its own config specifies.

    Args:
        configs: one `two_stage` config per problem, or per mode if a problem's modes have different features.
        set: `key=value` overrides applied to all of these configs.
    """

    configs: tuple[str, ...] = ()
    set: tuple[str, ...] = ()

    def load(self, seed: int) -> dict[str, RunConfig]:
        """Return the config of each adapter by name. Raises InputError if the configs are invalid or incompatible.

        An adapter has the name of its problem. Further ones for the same problem add their interface, as in
        `storage.migration`.
        """
        configs = [RunConfig.load(name, self.set, seed) for name in self.configs]
        by_adapter: dict[str, RunConfig] = {}
        for config in configs:
            if config.agent == "two_stage":
                by_adapter[_adapter_name(config, by_adapter.get(config.problem))] = config

        trunk_shapes = {(config.agent_params.width, config.agent_params.n_queries) for config in by_adapter.values()}
        if len(by_adapter) < len(configs) or len(trunk_shapes) != 1:
            expected = "configs of the agent two_stage, one per problem or mode, with the same width and n_queries"
            raise ConfigError("generalist", "agent_params.configs", list(self.configs), expected)

        has_other_network = any(config.agent_params.network != TREE for config in configs)
        if has_other_network or any(config.init or config.agent_params.network_kwargs for config in configs):
            expected = "configs without `init`, `network` and `network_kwargs`: the trunk is the tree network"
            raise ConfigError("generalist", "agent_params.configs", list(self.configs), expected)
        return by_adapter


def _adapter_name(config: RunConfig, first_of_problem: RunConfig | None) -> str:
    """Return the problem's name, followed by the interface parameters that differ from those of its first config."""
    if first_of_problem is None:
        return config.problem

    problem = config.make_problem()
    first_problem = first_of_problem.make_problem()
    names = [name for name in problem.interface_params if getattr(problem, name) != getattr(first_problem, name)]
    return ".".join([config.problem, *(str(getattr(problem, name)) for name in names)])


class GeneralistAgent(Trainable):
    """Two-stage agents that share a trunk. `policy` returns the policy for `config.problem`."""

    Params = GeneralistParams
    latest_is_best = True  # run-level validation covers only one of the problems

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)
        self.configs: dict[str, RunConfig] = config.agent_params.load(config.seed)
        if config.problem not in self.configs:
            raise ConfigError(config.name, "problem", config.problem, f"one of {', '.join(self.configs)}")

        self.problems = {name: member.make_problem() for name, member in self.configs.items()}
        self.trunk: dict[str, nn.Parameter] = {}
        set_random_seed(config.seed)
        self.networks = {name: self._build_network(name) for name in self.configs}

        widths = Widths.of(problem.sizes)
        adapters = [name for name, member in self.configs.items() if member.problem == config.problem]
        self.adapter = next((name for name in adapters if self.networks[name].widths == widths), config.problem)

        if widths != self.network.widths:
            training_params = ", ".join(format_assignments(self.configs[config.problem].params_in_training))
            expected = describe_problem_shapes(self.problems[config.problem])
            advice = f"It was trained with {training_params}."
            raise shape_mismatch(config.name, expected, describe_problem_shapes(problem), advice)

    @property
    def network(self) -> TwoStageNetwork:
        """The trunk with the adapter of the config's problem."""
        return self.networks[self.adapter]

    def _build_network(self, problem: str) -> TwoStageNetwork:
        """Return a network for the problem that shares all weights outside its adapter with the others."""
        params = self.configs[problem].agent_params
        build = partial(TwoStageNetwork, Widths.of(self.problems[problem].sizes), params.width, params.n_queries)
        network = build_orthogonal(build, params.output_gain) if params.ortho_init else build()
        network.view[0] = SplitLinear(cast(nn.Linear, network.view[0]), network.widths.context)

        for name, weight in list(network.named_parameters()):
            if not name.startswith(ADAPTER_PREFIXES):
                layer, _, attribute = name.rpartition(".")
                setattr(network.get_submodule(layer), attribute, self.trunk.setdefault(name, weight))
        return network

    @cached_property
    def members(self) -> dict[str, TwoStageAgent]:
        """Each problem's agent, built only for training. Raises ConfigError for settings that would have no effect."""
        config = self.config
        for name in MEMBER_SETTINGS:
            value = getattr(config.train, name)
            if value != getattr(TrainConfig, name):
                raise ConfigError(config.name, f"train.{name}", value, f'it as agent_params.set = ["train.{name}=..."]')

        if config.make_problem() != self.problems[self.adapter]:
            expected = f"those of its config in agent_params.configs: {self.configs[self.adapter].params_in_training}"
            raise ConfigError(config.name, "params", config.params_in_training, expected)

        return {
            name: TwoStageAgent(self.configs[name], problem, self._logger_for(name), self.networks[name])
            for name, problem in self.problems.items()
        }

    @cached_property
    def validations(self) -> dict[str, Validation]:
        """The validation of each adapter but that of the main problem, which the training loop validates."""
        return {name: Validation.of(config) for name, config in self.configs.items() if name != self.adapter}

    def _logger_for(self, adapter: str) -> ProblemLogger:
        return ProblemLogger(self.logger, adapter, ObjectiveLabel.of(self.problems[adapter]))

    def validate_settings(self) -> None:
        for member in self.members.values():
            member.validate_settings()

    @property
    def steps_done(self) -> int:
        return sum(member.steps_done for member in self.members.values())

    @property
    def total_steps(self) -> int:
        return sum(member.total_steps for member in self.members.values())

    def run_iteration(self) -> None:
        """Run an iteration of the problem that is furthest behind, and validate it if its own config would."""
        name = min(self.members, key=lambda name: self.members[name].steps_done / self.members[name].total_steps)
        member = self.members[name]
        previous_step = member.steps_done
        member.run_iteration()

        interval = member.config.train.eval_interval(member.total_steps)
        is_validation_due = member.is_finished or is_due(previous_step, member.steps_done, interval)
        if is_validation_due and name in self.validations:
            metrics = self.validations[name](member.policy())
            member.logger.record(evaluation_tag(OBJECTIVE), metrics[OBJECTIVE])

    def metrics(self) -> dict[str, float]:
        return {}

    def policy(self) -> Policy:
        return TwoStagePolicy(self.network.for_decoding())

    def actor(self) -> Agent:
        rng = np.random.default_rng(self.config.seed)
        return TwoStageActor(self.network.for_decoding(), self.problem, self.config.name, rng)

    def weights(self) -> Mapping[str, Any]:
        return {
            f"{TRUNK if name in self.trunk else problem}/{name}": weight
            for problem, network in self.networks.items()
            for name, weight in network.state_dict().items()
        }

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        for name, weight in self.weights().items():
            weight.copy_(weights[name])

    def state_dict(self) -> dict[str, Any]:
        members = {name: member.state_dict() for name, member in self.members.items()}
        return {"weights": self.weights(), "members": members}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        for name, member in self.members.items():
            member.load_state_dict(saved["members"][name])

    def close(self) -> None:
        for member in vars(self).get("members", {}).values():
            member.close()
