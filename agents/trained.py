"""Agents trained by allocenv: a config and weights, from a run, a checkpoint or an exported file. None holds code."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

from safetensors import SafetensorError
from safetensors.torch import load_file
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting import Agent, Observations
from allocenv.agents.base import Trainable, build_agent
from allocenv.agents.config import RunConfig, format_assignments
from allocenv.agents.config.renamed import upgrade_keys
from allocenv.agents.pretrained.catalog import PRETRAINED_FOLDER
from allocenv.agents.shapes import describe_problem_shapes, describe_shapes, shape_mismatch
from allocenv.agents.training.checkpoint import read_checkpoint
from allocenv.agents.training.random_state import preserve_rng_state
from allocenv.agents.training.run_dir import find_checkpoint
from allocenv.agents.weights import match_weights
from allocenv.core import Array, Instance, Problem
from allocenv.core.rollout import Policy
from allocenv.evaluation.leakage import trained_on
from allocenv.problems.registry import PROBLEMS, are_related, built_in
from allocenv.utils.checksums import read_verified
from allocenv.utils.errors import InputError
from allocenv.utils.hashing import checksum, fingerprint
from allocenv.wrappers.single import AllocEnv
from allocenv.wrappers.spaces import two_step_space


class TrainedAgent(Agent):
    """Agent that `allocenv.train` produced.

    Attributes:
        config: of its training.
        weights: tensors by name.
        card: of pretrained weights; it says which parameters of the problem they need.
    """

    def __init__(
        self, config: RunConfig, weights: Mapping[str, Any], name: str, card: Mapping[str, Any] | None = None
    ) -> None:
        super().__init__(name)
        self.config = config
        self.weights = weights
        self.card = card
        self._built: dict[Any, Trainable] = {}
        self._actors: dict[tuple[int, ...], Agent] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return TrainedAgent, (self.config, self.weights, self.name, self.card)

    @classmethod
    def from_run(cls, run: Path, which: str = "best") -> "TrainedAgent":
        """Read the checkpoint `best`, `last` or `step-N` of a run folder. Raises ValueError."""
        config = RunConfig.load(run / "config.toml")
        weights = read_checkpoint(find_checkpoint(run, which), "weights")
        name = config.label(run) if which == "best" else f"{config.label(run)}@{which}"
        return cls(config, weights, name)

    @classmethod
    def from_weights(cls, file: Path) -> "TrainedAgent":
        """Read a .safetensors file and the card beside it, as `allocenv export weights` writes them."""
        card_file = file.with_suffix(".json")
        card = read_verified(card_file)
        try:
            values = upgrade_keys(card["config"])
        except (ValueError, KeyError, TypeError) as error:
            raise InputError(str(card_file), "config", str(error), "a card of `allocenv export weights`") from None

        try:
            weights = load_file(file)
        except SafetensorError as error:
            raise InputError(str(file), "content", str(error), "a complete safetensors file") from None

        actual = checksum(file)
        if card.get("weights_checksum", actual) != actual:
            raise InputError(str(file), "checksum", actual, f"that in {card_file.name}: the file is damaged")

        is_pretrained = file.parent.samefile(PRETRAINED_FOLDER)
        return cls(RunConfig.from_dict(values, str(card_file)), weights, file.stem, card if is_pretrained else None)

    @cached_property
    def configs(self) -> list[RunConfig]:
        """A config for each problem that it acts on; only a generalist has several."""
        if self.config.agent != "generalist":
            return [self.config]
        members = self.config.agent_params.load(self.config.seed).values()
        return [replace(self.config, problem=member.problem, params=member.params) for member in members]

    @property
    def fingerprint(self) -> str:
        """Hash of its config and weights."""
        return fingerprint((self.config.to_toml(), {name: tensor.numpy() for name, tensor in self.weights.items()}))

    def config_for(self, problem_class: type[Problem]) -> RunConfig:
        """Return the config of its training on this problem. Raises ValueError if there was none."""
        for config in self.configs:
            if are_related(PROBLEMS[config.problem], problem_class):
                return config

        names = ", ".join(config.problem for config in self.configs)
        expected = built_in(problem_class) or problem_class.__name__
        raise ValueError(f"{self.name}: problem: found {names!r}, expected {expected!r}.")

    def training_params(self, problem_class: type[Problem]) -> dict[str, Any] | None:
        return dict(self.config_for(problem_class).params) if self.card is None else None

    def required_params(self, problem_class: type[Problem]) -> dict[str, Any]:
        config = self.config_for(problem_class)
        if self.card is None:
            return {}
        offer = self.card["adapters"][config.problem] if "adapters" in self.card else self.card.get("offer")
        if offer is None:
            return {key: value for key, value in config.params.items() if key not in problem_class.sampling_params}
        return dict(offer["params"])

    def has_fixed_sizes(self, problem: Problem) -> bool:
        has_own_policy = getattr(self.config.agent_params, "policy", None) is not None
        return has_own_policy and self.build(problem).actor().has_fixed_sizes(problem)

    def was_trained_on(self, problem: Problem, instances: Sequence[Instance]) -> bool:
        return trained_on(problem, self.config_for(type(problem)).make_problem(), instances, self.config.seed)

    def build(self, problem: Problem | None = None) -> Trainable:
        """Return the training agent with these weights, for a problem; by default that of its training.

        Raises:
            ValueError: the weights do not fit the problem.
        """
        problem = problem or self.config.make_problem()
        config = self.config_for(type(problem))
        key = (config.problem, problem.sizes)
        if key in self._built:
            return self._built[key]

        with preserve_rng_state():
            trainable = build_agent(config.for_acting(), problem, Logger(None, []))
        try:
            trainable.load_weights(match_weights(self.weights, trainable.weights()))
        except ValueError as error:
            if config.make_problem().sizes != problem.sizes:
                self.build(config.make_problem())  # raises if the weights fit no environment
                raise self._misfit([config], describe_problem_shapes(problem)) from None
            raise ValueError(
                f"{self.name}: the network or the features have changed since its training: {error}."
            ) from None

        self._built[key] = trainable
        return trainable

    def policy(self, problem: Problem) -> Policy:
        return self.build(problem).policy()

    def make_env(self, problem: str | Problem | None = None, **params: Any) -> AllocEnv:
        problem = problem or self.config.problem
        if isinstance(problem, str):
            problem_class = PROBLEMS.find(problem)
            params = (self.training_params(problem_class) or self.required_params(problem_class)) | params
        return super().make_env(problem, **params)

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        widths = _feature_counts(obs)
        if widths not in self._actors:
            self._actors[widths] = self._actor_for(obs)
        return self._actors[widths].act(obs, state, episode_start, deterministic)

    def _actor_for(self, obs: Observations) -> Agent:
        for config in self.configs:
            problem = config.make_problem()
            if _feature_counts(two_step_space(problem.sizes).spaces) == _feature_counts(obs):
                return self.build(problem).actor()
        raise self._misfit(self.configs, describe_shapes(obs, batched=True))

    def _misfit(self, configs: list[RunConfig], actual: str) -> ValueError:
        expected = " or ".join(describe_problem_shapes(config.make_problem()) for config in configs)
        trainings = [
            f"{config.problem} with {', '.join(format_assignments(config.params)) or 'defaults'}" for config in configs
        ]
        return shape_mismatch(self.name, expected, actual, f"It was trained on {'; '.join(trainings)}.")


def _feature_counts(arrays: Mapping[str, Any]) -> tuple[int, ...]:
    return tuple(arrays[key].shape[-1] for key in ("slots", "bins", "context", "placements"))
