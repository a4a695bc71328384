"""TODO."""

from typing import Any

import numpy as np
from stable_baselines3.common.logger import Logger

from allocenv.agents.config import RunConfig
from allocenv.agents.sb3.base import SB3Agent
from allocenv.core import Array, Problem


class OffPolicyAgent(SB3Agent):
    """Off-policy algorithm such as DQN: a unit alternates steps and updates for `steps_per_iteration` steps."""

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)
        self._sample_any_action = self.model._sample_action
        self.model._sample_action = self._sample_legal_action

    def _sample_legal_action(self, *args: Any, **kwargs: Any) -> tuple[Array, Array]:
        """Explore among legal actions. SB3 explores among all, of which most are illegal here."""
        actions, _ = self._sample_any_action(*args, **kwargs)
        masks = self.model._last_obs["action_mask"]
        for row in np.flatnonzero(masks[np.arange(len(actions)), actions] == 0):
            actions[row] = self.model.action_space.sample(masks[row])
        return actions, actions

    def run_iteration(self) -> None:
        model = self.model
        end = min(model.num_timesteps + self.config.agent_params.steps_per_iteration, self.config.train.total_steps)
        while model.num_timesteps < end:
            rollout = model.collect_rollouts(
                self.env,
                train_freq=model.train_freq,
                callback=self._callback,
                learning_starts=model.learning_starts,
                replay_buffer=model.replay_buffer,
            )
            n_updates = model.gradient_steps if model.gradient_steps >= 0 else rollout.episode_timesteps
            if model.num_timesteps > model.learning_starts and n_updates:
                model.train(batch_size=model.batch_size, gradient_steps=n_updates)

        self.log_episodes()

    def state_dict(self) -> dict[str, Any]:
        buffer = self.model.replay_buffer
        filled = buffer.size()
        arrays = {name: array[:filled] for name, array in _arrays(buffer).items()}
        return super().state_dict() | {"replay": {"pos": buffer.pos, "full": buffer.full, "arrays": arrays}}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        super().load_state_dict(saved)
        buffer = self.model.replay_buffer
        buffer.pos, buffer.full = saved["replay"]["pos"], saved["replay"]["full"]
        for name, array in _arrays(buffer).items():
            kept = saved["replay"]["arrays"][name]
            array[: len(kept)] = kept


def _arrays(buffer: Any) -> dict[str, Array]:
    """Return the arrays of a replay buffer by name; those of a Dict observation are `observations.<key>`."""
    named: dict[str, Array] = {}
    for name in ("observations", "next_observations", "actions", "rewards", "dones", "timeouts"):
        value = getattr(buffer, name)
        if isinstance(value, dict):
            named |= {f"{name}.{key}": array for key, array in value.items()}
        else:
            named[name] = value
    return named
