"""One two-stage network for several problems: a trunk that knows no problem, and a small adapter for each.

The trunk learns by imitation on all problems in turn. It is then frozen and PPO trains each adapter, so that no problem
gains at the cost of another. Source: Drakulic et al., "GOAL: A Generalist Combinatorial Optimization Agent Learner",
arXiv 2406.15079.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, cast

import numpy as np
import torch
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.utils import set_random_seed
from torch import Tensor, nn

from allocenv.agents.acting import Agent
from allocenv.agents.base import Phase, Trainable, is_due, total_steps_done
from allocenv.agents.config import ConfigError, RunConfig, TrainConfig, format_assignments
from allocenv.agents.shapes import describe_problem_shapes, shape_mismatch
from allocenv.agents.training.tensorboard import ProblemLogger
from allocenv.agents.training.validation import OBJECTIVE, Validation, validation_score
from allocenv.agents.two_stage.agent import TwoStageAgent
from allocenv.agents.two_stage.base_network import Widths
from allocenv.agents.two_stage.decoding import TwoStageActor, TwoStagePolicy
from allocenv.agents.two_stage.inference import TRUNK
from allocenv.agents.two_stage.network import TwoStageNetwork
from allocenv.core import Problem
from allocenv.core.rollout import Policy

# The keys of [train] that each problem takes from its own config.
MEMBER_SETTINGS = ("total_steps", "n_envs", "learning_rate", "learning_rate_decay", "device", "env_threads")

# The weights that each problem has for itself.
ADAPTER = ("embed_slot.0", "embed_bin.0", "view.0.context", "place_features", "slot_out", "place_out", "value_out")


@dataclass(frozen=True)
class GeneralistParams:
    """Configs of the agent `two_stage`, one per problem, and changes to all of them in the form of `--set`.

    Each problem is trained as long as its own config says.
    """

    configs: tuple[str, ...] = ()
    set: tuple[str, ...] = ()

    def load(self, seed: int) -> dict[str, RunConfig]:
        """Return problem -> config. Raises InputError."""
        configs = [RunConfig.load(name, self.set, seed) for name in self.configs]
        by_problem = {config.problem: config for config in configs if config.agent == "two_stage"}

        trunk_shapes = {(config.agent_params.width, config.agent_params.n_queries) for config in by_problem.values()}
        if len(by_problem) < len(configs) or len(trunk_shapes) != 1:
            expected = "configs of the agent two_stage, one per problem, with the same width and n_queries"
            raise ConfigError("generalist", "agent_params.configs", list(self.configs), expected)

        if any(config.init or config.agent_params.network or config.agent_params.network_kwargs for config in configs):
            expected = "configs without `init`, `network` and `network_kwargs`: the trunk is the built-in network"
            raise ConfigError("generalist", "agent_params.configs", list(self.configs), expected)
        return by_problem


class GeneralistAgent(Trainable):
    """Two-stage agents that share a trunk. Its policy is that of the config's problem."""

    Params = GeneralistParams
    latest_is_best = True  # the validation of a run sees only one of the problems

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        self.config = config
        self.problem = problem
        self.logger = logger
        self.configs: dict[str, RunConfig] = config.agent_params.load(config.seed)
        if config.problem not in self.configs:
            raise ConfigError(config.name, "problem", config.problem, f"one of {', '.join(self.configs)}")

        self.problems = {name: member.make_problem() for name, member in self.configs.items()}
        self.trunk: dict[str, nn.Parameter] = {}
        self.best: dict[str, dict[str, Any]] = {}  # problem -> best adapter of its PPO, with its score
        set_random_seed(config.seed)
        self.networks = {name: self._build_network(name) for name in self.configs}

        if Widths.of(problem.sizes) != self.network.widths:
            trained = ", ".join(format_assignments(self.configs[config.problem].params))
            expected = describe_problem_shapes(self.problems[config.problem])
            raise shape_mismatch(
                config.name, expected, describe_problem_shapes(problem), f"It was trained with {trained}."
            )

    @property
    def network(self) -> TwoStageNetwork:
        """The trunk with the adapter of the config's problem."""
        return self.networks[self.config.problem]

    def _build_network(self, problem: str) -> TwoStageNetwork:
        """Return a network for the problem that shares all weights outside its adapter with the others."""
        params = self.configs[problem].agent_params
        network = TwoStageNetwork(Widths.of(self.problems[problem].sizes), params.width, params.n_queries)
        network.view[0] = _SplitLinear(cast(nn.Linear, network.view[0]), network.widths.context)

        for name, weight in list(network.named_parameters()):
            if not name.startswith(ADAPTER):
                layer, _, attribute = name.rpartition(".")
                setattr(network.get_submodule(layer), attribute, self.trunk.setdefault(name, weight))
        return network

    @cached_property
    def members(self) -> dict[str, TwoStageAgent]:
        """The agent of each problem; only training needs them. Raises ConfigError for settings without effect."""
        config = self.config
        for name in MEMBER_SETTINGS:
            value = getattr(config.train, name)
            if value != getattr(TrainConfig, name):
                raise ConfigError(config.name, f"train.{name}", value, f'it as agent_params.set = ["train.{name}=..."]')

        if config.make_problem() != self.problems[config.problem]:
            expected = f"those of its config in agent_params.configs: {dict(self.configs[config.problem].params)}"
            raise ConfigError(config.name, "params", dict(config.params), expected)

        return {
            name: TwoStageAgent(self.configs[name], problem, ProblemLogger(self.logger, name), self.networks[name])
            for name, problem in self.problems.items()
        }

    @property
    def phases(self) -> tuple[Phase, ...]:
        imitations = {}
        adaptations = []
        for name, member in self.members.items():
            *before_ppo, ppo = member.phases
            if before_ppo:
                imitations[name] = before_ppo[0]
            adapt = partial(self._adapt, name, ppo)
            adaptations.append(Phase(f"PPO on {name}", adapt, ppo.steps_done, ppo.total_steps))

        steps_done = partial(total_steps_done, tuple(imitations.values()))
        total_steps = sum(phase.total_steps for phase in imitations.values())
        return (Phase("imitation", partial(self._imitate, imitations), steps_done, total_steps), *adaptations)

    def _imitate(self, phases: Mapping[str, Phase]) -> None:
        """Run a round of the problem that is furthest behind."""
        problem = min(phases, key=lambda name: phases[name].steps_done() / phases[name].total_steps)
        if self._run(problem, phases[problem]):
            self._validate(problem)

    def _adapt(self, problem: str, ppo: Phase) -> None:
        """Run an iteration of PPO on a problem's adapter. At the end, keep the adapter with the best validation."""
        for weight in self.trunk.values():
            weight.requires_grad_(False)
        if problem not in self.best:
            self._keep_if_best(problem)

        if self._run(problem, ppo):
            self._keep_if_best(problem)
        if ppo.is_finished:
            self.networks[problem].load_state_dict(self.best[problem]["adapter"], strict=False)

    def _run(self, problem: str, phase: Phase) -> bool:
        """Run an iteration; return whether the problem's own config would validate now."""
        before = phase.steps_done()
        phase.run_iteration()
        return phase.is_finished or is_due(before, phase.steps_done(), self.configs[problem].train.eval_every)

    def _validate(self, problem: str) -> float:
        validation = Validation(self.problems[problem], self.configs[problem].train.n_eval_episodes)
        metrics = validation(self.members[problem].policy())
        if problem != self.config.problem:  # whose curve the training loop draws
            self.logger.record(f"eval/{problem}/{OBJECTIVE}", metrics[OBJECTIVE])
        return validation_score(metrics)

    def _keep_if_best(self, problem: str) -> None:
        score = self._validate(problem)
        if problem not in self.best or score <= self.best[problem]["score"]:
            weights = self.networks[problem].state_dict()
            adapter = {name: weight.clone() for name, weight in weights.items() if name not in self.trunk}
            self.best[problem] = {"score": score, "adapter": adapter}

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
        return {"weights": self.weights(), "members": members, "best": self.best}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.best = saved["best"]
        for name, member in self.members.items():
            member.load_state_dict(saved["members"][name])

    def close(self) -> None:
        for member in vars(self).get("members", {}).values():
            member.close()


class _SplitLinear(nn.Module):
    """Linear layer whose last columns, those of a problem's context, are a parameter of their own."""

    def __init__(self, layer: nn.Linear, n_context: int) -> None:
        super().__init__()
        n_shared = layer.in_features - n_context
        self.weight = nn.Parameter(layer.weight.detach()[:, :n_shared].clone())
        self.context = nn.Parameter(layer.weight.detach()[:, n_shared:].clone())
        self.bias = layer.bias

    def forward(self, inputs: Tensor) -> Tensor:
        return nn.functional.linear(inputs, torch.cat([self.weight, self.context], 1), self.bias)
