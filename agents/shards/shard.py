"""A shard: a share of the environments and of each minibatch, with its own seed and its own copy of the network."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from stable_baselines3.common.logger import Logger
from torch import Tensor

from allocenv.agents.config import MAX_SEED, RunConfig
from allocenv.agents.nn.random_state import get_rng_state, preserve_rng_state, set_rng_state
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.ppo import History, PPOUpdate, evaluate_samples
from allocenv.core import Problem

FIRST_SEED = 3 * 2**30  # above the seeds of all runs and of all evaluation instances


class Shard:
    """An agent that collects rollouts and computes their gradients.

    Args:
        config: the result of `shard_config`.
        problem: the problem to train on.
        index: the shard's number, which decides its seed.
    """

    def __init__(self, config: RunConfig, problem: Problem, index: int) -> None:
        with preserve_rng_state():
            self.agent: OnPolicyAgent = agent_class(config.agent)(config, problem, Logger(None, output_formats=[]))
            assert isinstance(self.agent.model, PPOUpdate)
            self.model = self.agent.model

            self.model.set_random_seed(FIRST_SEED + index * (MAX_SEED + 1) + config.seed)
            self.model._last_obs = self.agent.env.reset()  # type: ignore[assignment]
            self._rng_state = get_rng_state()

        groups = self.model.policy.optimizer.param_groups
        self.parameters: list[Tensor] = [parameter for group in groups for parameter in group["params"]]
        self._layout = [1, 1, len(self.parameters), *(parameter.numel() for parameter in self.parameters)]

    def collect_rollout(self, step: int) -> int:
        """Collect the rollout that follows this step of the whole training, and return its number of steps."""
        self.model.num_timesteps = step
        self.agent.set_progress(step, self.agent.total_steps)
        self.agent.recent_episodes.clear()

        with self.own_generators():
            self.agent.collect_rollout()
        return self.model.num_timesteps - step

    def next_contribution(self, minibatches: Iterator[Any], history: History) -> Tensor:
        """Return what this shard adds to the next gradient step, as one vector, and append its metrics to `history`.

        The vector holds a 1, the KL divergence, whether each parameter has a gradient, and the gradients. All are
        multiplied by the number of samples, which is 0 if the minibatches have run out.
        """
        with self.own_generators():
            samples = next(minibatches, None)
            if samples is None:
                return torch.zeros(sum(self._layout))

            self.model.policy.set_training_mode(True)
            loss, approx_kl = self.model.recorded_loss(evaluate_samples(self.model, samples), history)
            self.model.policy.optimizer.zero_grad()
            loss.backward()  # type: ignore[no-untyped-call]

        head = torch.tensor([1.0, approx_kl, *(parameter.grad is not None for parameter in self.parameters)])
        gradients = [torch.zeros_like(each) if each.grad is None else each.grad for each in self.parameters]
        return len(samples.actions) * torch.cat([head, *map(torch.flatten, gradients)]).float()

    def take_mean_gradient(self, contributions: Tensor) -> float:
        """Give the parameters the mean gradient of the contributions [shards, ...]. Return the mean KL divergence."""
        total = contributions.sum(dim=0)
        _, approx_kl, reached, *gradients = (total / total[0]).split(self._layout)  # type: ignore[no-untyped-call]

        for parameter, gradient, is_reached in zip(self.parameters, gradients, reached.tolist(), strict=True):
            parameter.grad = gradient.view_as(parameter).to(parameter.dtype) if is_reached else None
        return float(approx_kl)

    def state_dict(self) -> dict[str, Any]:
        """Return the shard's state without the weights, which all shards have in common."""
        return self.agent.state_dict() | {"weights": None, "episodes": [], "random": self._rng_state}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Resume exactly where `state_dict` was taken."""
        self.agent.load_state_dict(saved | {"weights": self.agent.weights()})
        self._rng_state = saved["random"]

    @contextmanager
    def own_generators(self) -> Iterator[None]:
        """Put the shard's state into the global generators, from which Stable-Baselines3 draws."""
        with preserve_rng_state():
            set_rng_state(self._rng_state)
            yield
            self._rng_state = get_rng_state()
