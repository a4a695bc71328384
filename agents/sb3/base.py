"""A Stable-Baselines3 algorithm, run in units between which it can be evaluated, saved and resumed."""

import dataclasses
from collections.abc import Mapping
from typing import Any, ClassVar

import numpy as np
import torch
from sb3_contrib.common.recurrent.type_aliases import RNNStates
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.utils import LinearSchedule, set_random_seed

from allocenv.agents.acting import Agent
from allocenv.agents.base import Phase, Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.sb3.model import SB3Model
from allocenv.agents.sb3.params import algorithm_parameters
from allocenv.agents.sb3.policy_choice import choose_policy
from allocenv.core import Problem
from allocenv.core.rollout import Policy
from allocenv.wrappers.sb3 import make_sb3

_POLICY_PARTS = ("policy", "policy.optimizer")


class SB3Agent(Trainable):
    """SB3 algorithm on the native VecEnv; subclasses add what is specific to on- or off-policy algorithms."""

    algorithm: ClassVar[type[BaseAlgorithm]]
    Params: ClassVar[type[Any]]
    two_step: ClassVar[bool | None] = None  # the form of the environment; see `allocenv.make`

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        train = config.train
        _check_device(config)
        set_random_seed(config.seed)  # also seeds networks that `choose_policy` creates
        self.config = config
        self.problem = problem
        self.env = make_sb3(problem, train.n_envs, config.seed, self.two_step, train.env_threads)

        policy_class, policy_kwargs = self.choose_policy()
        try:
            self.model: Any = self.algorithm(
                policy_class,
                self.env,
                seed=config.seed,
                device=train.device,
                policy_kwargs=policy_kwargs,
                **self.algorithm_kwargs(),
            )
        except (AssertionError, TypeError) as error:  # SB3 checks spaces and arguments by assertions
            expected = f"an algorithm that accepts this environment and these [agent_params] ({error})"
            raise ConfigError(config.name, "agent", config.agent, expected) from error

        self.model.set_logger(logger)
        _, self._callback = self.model._setup_learn(train.total_steps)
        self._callback.on_training_start({}, {})
        self._initial_numbers = self._numbers()

    def algorithm_kwargs(self) -> dict[str, Any]:
        """Return the arguments of the algorithm: the learning rate and the fields of Params that it accepts."""
        train = self.config.train
        rate = LinearSchedule(train.learning_rate, 0.0, 1.0) if train.learning_rate_decay else train.learning_rate

        accepted = algorithm_parameters(self.algorithm)
        params = dataclasses.asdict(self.config.agent_params)
        arguments = {name: value for name, value in params.items() if name in accepted and value is not None}
        return {"learning_rate": rate, **arguments}

    def choose_policy(self) -> tuple[Any, dict[str, Any]]:
        """Return the policy class and its arguments."""
        return choose_policy(self.algorithm, self.config.agent_params)

    @property
    def phases(self) -> tuple[Phase, ...]:
        """Single phase: the algorithm's own loop."""
        name = self.config.agent_name
        return (Phase(name, self.run_iteration, lambda: int(self.model.num_timesteps), self.config.train.total_steps),)

    def run_iteration(self) -> None:
        """Collect experience and learn from it, once."""
        raise NotImplementedError

    def log_episodes(self) -> None:
        """Log the latest finished episodes: return, length and the problem's metrics."""
        means = self._episode_means()
        for key, value in means.items():
            tag = {"r": "ep_rew_mean", "l": "ep_len_mean"}.get(key, key)  # SB3's names
            self.model.logger.record(f"rollout/{tag}", value)

    def metrics(self) -> dict[str, float]:
        return {"return" if key == "r" else key: value for key, value in self._episode_means().items() if key != "l"}

    def policy(self) -> Policy:
        return self.actor().policy(self.problem)

    def actor(self) -> Agent:
        return SB3Model.of(self.model, self.config.name)

    def state_dict(self) -> dict[str, Any]:
        model = self.model
        # Counters, and whatever a user's subclass adapts while it learns.
        counters = {name: value for name, value in self._numbers().items() if value != self._initial_numbers.get(name)}
        return {
            "weights": self.weights(),
            "optimizer": model.policy.optimizer.state_dict(),
            "env": self.env.state_dict(),
            "counters": counters,
            "modules": {name: state for name, state in model.get_parameters().items() if name not in _POLICY_PARTS},
            "lstm_states": getattr(model, "_last_lstm_states", None),
            "episodes": list(model.ep_info_buffer),
            "episode_starts": model._last_episode_starts,
            "action_space": model.action_space.np_random.bit_generator.state,
        }

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        model = self.model
        self.load_weights(saved["weights"])
        model.policy.optimizer.load_state_dict(saved["optimizer"])
        self.env.load_state_dict(saved["env"])
        model._last_obs = self.env.observe()
        model._last_episode_starts = saved["episode_starts"]

        vars(model).update(saved["counters"])
        model.set_parameters(saved.get("modules", {}), exact_match=False)
        if saved.get("lstm_states") is not None:
            on_device = (tuple(tensor.to(model.device) for tensor in state) for state in saved["lstm_states"])
            model._last_lstm_states = RNNStates(*on_device)

        model.ep_info_buffer.clear()
        model.ep_info_buffer.extend(saved["episodes"])
        model.action_space.np_random.bit_generator.state = saved["action_space"]

    def weights(self) -> Mapping[str, Any]:
        weights: Mapping[str, Any] = self.model.policy.state_dict()
        return weights

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self.model.policy.load_state_dict(weights)

    def close(self) -> None:
        self.env.close()

    def _numbers(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self.model).items() if isinstance(value, int | float | np.number)}

    def _episode_means(self) -> dict[str, float]:
        episodes = list(self.model.ep_info_buffer)
        names = [name for name in episodes[0] if name != "t"] if episodes else []
        return {name: float(np.mean([episode[name] for episode in episodes])) for name in names}


def _check_device(config: RunConfig) -> None:
    """Refuse a device that does not exist; SB3 would train on the CPU without a word."""
    available = ["cpu", "auto"]
    if torch.cuda.is_available():
        available += ["cuda", *(f"cuda:{index}" for index in range(torch.cuda.device_count()))]
    if torch.backends.mps.is_available():
        available.append("mps")

    if config.train.device not in available:
        expected = f"a device that PyTorch finds on this machine: {', '.join(available)}"
        raise ConfigError(config.name, "train.device", config.train.device, expected)
