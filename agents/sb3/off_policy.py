"""The agent for off-policy algorithms, such as DQN."""

from typing import Any

import numpy as np
from sb3_contrib import QRDQN
from stable_baselines3 import DQN
from stable_baselines3.common.buffers import ReplayBuffer
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.off_policy_algorithm import OffPolicyAlgorithm
from stable_baselines3.common.type_aliases import TrainFreq

from allocenv.agents.config import RunConfig
from allocenv.agents.sb3.arguments import algorithm_parameters
from allocenv.agents.sb3.base import SB3Agent
from allocenv.core import Array, Problem

_BUFFER_FIELDS = ("observations", "next_observations", "actions", "rewards", "dones", "timeouts")

# SB3's defaults for DQN, which suit one environment and a million steps
STEPS_PER_UPDATE = 4
MIN_BATCH_SIZE = 32
MAX_TARGET_INTERVAL = 10_000  # in steps

SAMPLES_PER_STEP = 2  # how often a step is learned from, on average
MAX_BATCH_SIZE = 128  # up to which an update costs little more than the smallest
TARGET_UPDATES = 200  # in a run; a reward moves back by one step with each


class OffPolicyAgent(SB3Agent[OffPolicyAlgorithm]):
    """An off-policy algorithm that explores only among legal actions.

    An iteration alternates between steps and updates, as `OffPolicyAlgorithm.learn` does, for `steps_per_iteration`
    steps. Checkpoints include the replay buffer.
    """

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)

        # Patch the instance rather than the class, which may be a user-defined subclass.
        self._sample_any_action = self.model._sample_action
        self.model._sample_action = self._sample_legal_action  # type: ignore[method-assign]

        # A callback may save the model, which would pickle this agent with the patch.
        unsaved_names = [*self.model._excluded_save_params(), "_sample_action", "_excluded_save_params"]
        self.model._excluded_save_params = unsaved_names.copy  # type: ignore[method-assign]

    def algorithm_kwargs(self) -> dict[str, Any]:
        """Return the hyperparameters. Those of Q-learning that the config leaves open follow the size of the run."""
        train = self.config.train
        derived = {
            "batch_size": min(max(SAMPLES_PER_STEP * train.n_envs, MIN_BATCH_SIZE), MAX_BATCH_SIZE),
            "train_freq": max(STEPS_PER_UPDATE // train.n_envs, 1),  # SB3 counts a step of all environments as one
            "target_update_interval": max(min(train.total_steps // TARGET_UPDATES, MAX_TARGET_INTERVAL), train.n_envs),
        }
        is_q_learning = issubclass(self.algorithm, DQN | QRDQN)
        accepted_names = algorithm_parameters(self.algorithm) if is_q_learning else ()
        return {name: value for name, value in derived.items() if name in accepted_names} | super().algorithm_kwargs()

    @property
    def replay_buffer(self) -> ReplayBuffer:
        """The model's replay buffer."""
        assert self.model.replay_buffer is not None  # the model has created it
        return self.model.replay_buffer

    def run_iteration(self) -> None:
        model = self.model
        assert isinstance(model.train_freq, TrainFreq)  # the model has converted it

        end_step = model.num_timesteps + self.config.agent_params.steps_per_iteration
        end_step = min(end_step, self.config.train.total_steps)

        while model.num_timesteps < end_step:
            rollout = model.collect_rollouts(
                self.env,
                train_freq=model.train_freq,
                callback=self._callback,
                learning_starts=model.learning_starts,
                replay_buffer=self.replay_buffer,
            )
            if not rollout.continue_training:
                self.is_stopped = True
                break

            n_updates = model.gradient_steps if model.gradient_steps >= 0 else rollout.episode_timesteps
            if model.num_timesteps > model.learning_starts and n_updates > 0:
                with self.updating():
                    model.train(batch_size=model.batch_size, gradient_steps=n_updates)

        self.log_episodes()

    def state_dict(self) -> dict[str, Any]:
        buffer = self.replay_buffer
        filled_arrays = {name: array[: buffer.size()] for name, array in _buffer_arrays(buffer).items()}

        state = super().state_dict()
        state["replay"] = {"pos": buffer.pos, "full": buffer.full, "arrays": filled_arrays}
        return state

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        super().load_state_dict(saved)

        buffer = self.replay_buffer
        buffer.pos = saved["replay"]["pos"]
        buffer.full = saved["replay"]["full"]
        for name, array in _buffer_arrays(buffer).items():
            saved_array = saved["replay"]["arrays"][name]
            array[: len(saved_array)] = saved_array

    def _sample_legal_action(self, *args: Any, **kwargs: Any) -> tuple[Array, Array]:
        """Return the actions to take and to store. SB3 explores among all actions, most of which are illegal here."""
        actions, _ = self._sample_any_action(*args, **kwargs)

        obs = self.model._last_obs
        assert isinstance(obs, dict)
        masks = obs["action_mask"]

        is_illegal = masks[np.arange(len(actions)), actions] == 0
        for row in np.flatnonzero(is_illegal):
            actions[row] = self.model.action_space.sample(masks[row])
        return actions, actions


def _buffer_arrays(buffer: ReplayBuffer) -> dict[str, Array]:
    """Return a replay buffer's arrays by name. Dict observations are stored as `observations.<key>`."""
    arrays = {}
    for field in _BUFFER_FIELDS:
        value = getattr(buffer, field)
        if isinstance(value, dict):
            arrays.update({f"{field}.{key}": array for key, array in value.items()})
        else:
            arrays[field] = value
    return arrays
