"""Training on groups of episodes that share an instance, and serve as each other's baseline.

Where instances differ much more than policies do, a return says little about the actions. Comparing it with other
returns on the same instance removes that noise, and makes a critic optional. It also allows a high lambda, which is
needed where an observation suffices for a policy, but not for a critic to predict the cost.

A decision to wait takes a step, but leaves all the work. The critic would have to know what that work will cost, and on
a long episode it never learns to. Each wait then seems to save the cost of an average step. So the rewards are
*centred*: each unit by which a step lowers the view's `missing` is refunded the group's average cost of such a unit.
That can harm a problem without waits, so it begins with the first rollout that shows one, and then stays on. From
then on, lambda applies only to the steps that do work, so that the waits among them do not shorten the horizon.

Shapes: B rows, T steps. Consecutive rows form a group.

Sources: Kwon et al., "POMO", NeurIPS 2020, section 4.2; Kool et al., "Buy 4 REINFORCE samples, get a baseline for
free!", ICLR workshop 2019; Mao et al., "Variance reduction for reinforcement learning in input-driven environments",
ICLR 2019; Naik et al., "Reward centering", RLC 2024.
"""

from dataclasses import asdict
from typing import Any

import numpy as np
import torch
from stable_baselines3.common.buffers import DictRolloutBuffer
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm
from stable_baselines3.common.utils import obs_as_tensor
from torch import Tensor

from allocenv.agents.two_stage.graph.rollouts import GraphBuffer, GraphVecEnv
from allocenv.agents.two_stage.policy import TwoStageBuffer
from allocenv.core import Array, BoolArray, LongArray, Outcome, Problem
from allocenv.core.arrays import spread_row
from allocenv.core.problem.work import WorkTally, missing_of
from allocenv.wrappers.conversion import ObsDict, as_pairs
from allocenv.wrappers.sb3 import AllocVecEnv


class GroupVecEnv(AllocVecEnv):
    """A VecEnv in which each group of rows plays the same instance, hidden future included.

    A row whose episode has ended ignores its actions and gets rewards of zero, until `restart_ended_groups` gives its
    group a new instance. So the rows of a group are always at the same step. The arguments besides `group_size` are
    those of `AllocVecEnv`.

    Attributes:
        is_running: whether each row's episode goes on, [B].
        work_done: by how much the latest step has lowered each row's `missing`, [B]. An episode's end leaves none.
        tally: the changes of `missing` in all steps so far.
        centres_rewards: whether the tally has ever shown waits.
    """

    def __init__(self, problem: Problem, n_envs: int, group_size: int, seed: int = 0, threads: int = 1) -> None:
        super().__init__(problem, n_envs, seed, threads)
        self.group_size = group_size
        self.is_running: BoolArray = np.zeros(n_envs, np.bool_)
        self.work_done: LongArray = np.zeros(n_envs, np.int64)
        self.tally = WorkTally()
        self.centres_rewards = False

    def restart_ended_groups(self) -> ObsDict:
        """Start each group in which no episode is running on a new instance, and return the observation."""
        for first_row in range(0, self.num_envs, self.group_size):
            rows = slice(first_row, first_row + self.group_size)
            if self.is_running[rows].any():
                continue

            instance = self.problem.sample_instance(self.batch.rngs[first_row])
            self.problem.reset_row(self.batch.state, first_row, instance)
            spread_row(self.batch.state, first_row, rows)

            self.is_running[rows] = True
            self._episode_lengths[rows] = 0

        return self.observe()

    def state_dict(self, copy: bool = True) -> dict[str, Any]:
        centring = {"tally": asdict(self.tally), "centres_rewards": self.centres_rewards}
        return super().state_dict(copy) | {"is_running": self.is_running.copy()} | centring

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.is_running[:] = saved["is_running"]
        self.tally = WorkTally(**saved["tally"])
        self.centres_rewards = saved["centres_rewards"]
        super().load_state_dict(saved)

    def _reset_batch(self, seed: int | None) -> None:
        if seed is not None:
            self.batch.seed(seed)

        self.is_running[:] = False
        self.restart_ended_groups()

    def _restart(self, rows: list[int]) -> None:
        self.is_running[rows] = False

    def _apply(self, actions: Array) -> Outcome:
        pairs = as_pairs(actions, self.num_envs, self.problem.sizes)
        rows = np.flatnonzero(self.is_running)

        before = missing_of(self.batch.state, self.num_envs)
        outcome = self.batch.step_rows(pairs, rows)
        after = missing_of(self.batch.state, self.num_envs)

        self.tally.add(before[rows], after[rows])
        self.work_done = (before - after * ~outcome.terminated) * self.is_running
        return outcome


class GraphGroupVecEnv(GraphVecEnv, GroupVecEnv):
    """The groups of an agent that reads the graph."""

    def _restart(self, rows: list[int]) -> None:
        GroupVecEnv._restart(self, rows)


class GroupBuffer(DictRolloutBuffer):
    """A rollout buffer that measures each advantage against those of the group's other episodes at the same step.

    It is filled by `collect_groups`. Without a critic, all values count as zero, so with a `gae_lambda` of 1 an
    episode's reward-to-go is compared with the others' mean reward-to-go.

    It is the first base of a network's own buffer, which learns only from the entries that are `is_played`.

    Attributes:
        work_done: by how much each step has lowered `missing`, [T, B].
    """

    is_played: BoolArray
    gae_lambda: float

    def __init__(self, *args: Any, group_size: int, critic: bool, **kwargs: Any) -> None:
        self.group_size = group_size
        self.critic = critic
        super().__init__(*args, **kwargs)
        self._configured_lambda = self.gae_lambda

    def reset(self) -> None:
        super().reset()
        self.is_played[:] = False
        self.work_done = np.zeros_like(self.rewards)

    def centre_rewards(self) -> None:
        """Take from each step's reward what its group has earned on average for as much work."""
        earned, done = (
            values.reshape(len(values), -1, self.group_size).sum(axis=(0, 2))
            for values in (self.rewards, self.work_done)
        )
        self.rewards -= self.work_done * np.repeat(earned / np.maximum(done, 1), self.group_size)

    def discount_by_work(self) -> None:
        """Set the lambda of an average step, such that the configured one applies to each step that does work."""
        working_share = float(np.mean(self.work_done[self.is_played] > 0))
        self.gae_lambda = self._configured_lambda**working_share

    def compute_returns_and_advantage(self, last_values: Tensor, dones: Array) -> None:
        # Each step after the end of an episode counts as an episode of its own, which is worth nothing.
        self.episode_starts[~self.is_played] = True
        self.values *= self.is_played & self.critic
        super().compute_returns_and_advantage(last_values * self.critic, dones)

        self.advantages -= mean_of_others(self.advantages, self.group_size)


class ArrayGroupBuffer(GroupBuffer, TwoStageBuffer):
    """The buffer of groups for a network that reads the arrays."""


class GraphGroupBuffer(GroupBuffer, GraphBuffer):
    """The buffer of groups for a network that reads the graph."""


def mean_of_others(values: Array, group_size: int) -> Array:
    """Return for each entry of `values`, [T, B], the mean over the other rows of its group at the same step."""
    groups = values.reshape(len(values), -1, group_size)
    means: Array = (groups.sum(axis=2, keepdims=True) - groups) / (group_size - 1)
    return means.reshape(values.shape)


def collect_groups(model: OnPolicyAlgorithm, env: GroupVecEnv, buffer: GroupBuffer, callback: BaseCallback) -> bool:
    """Play the groups until the buffer is full. This takes the place of SB3's `collect_rollouts`.

    A group starts again as soon as all its episodes have ended, and one that is cut off continues in the next rollout.
    But if the buffer holds any whole episode, or no critic could value the rest of one, the rollout ends once every
    episode has. Only the steps that were played count as training steps.

    The callback sees SB3's local variables, and `is_played`, [B]: False for the rows that wait for their group.

    Returns:
        False if the callback has stopped the rollout.
    """
    policy = model.policy
    policy.set_training_mode(False)
    buffer.reset()
    obs = env.restart_ended_groups()
    callback.on_rollout_start()

    restarts_groups = buffer.critic and buffer.buffer_size < env.problem.max_steps
    while (restarts_groups or env.is_running.any()) and not buffer.full:
        was_running = env.is_running.copy()
        if restarts_groups and not was_running.reshape(-1, env.group_size).any(axis=1).all():
            obs = env.restart_ended_groups()

        is_played = env.is_running.copy()
        buffer.is_played[buffer.pos] = is_played
        model.num_timesteps += int(is_played.sum())

        obs_tensor = obs_as_tensor(obs, model.device)
        with torch.no_grad():
            action_tensor, values, log_probs = policy(obs_tensor)
        actions = action_tensor.cpu().numpy()
        env.step_async(actions)
        new_obs, rewards, dones, infos = env.step_wait()
        assert isinstance(new_obs, dict)

        sb3_names = {"rollout_buffer": buffer, "n_steps": buffer.pos, "n_rollout_steps": buffer.buffer_size}
        callback.update_locals({**locals(), **sb3_names, "clipped_actions": actions})
        if not callback.on_step():
            return False
        model._update_info_buffer(infos, dones)

        buffer.work_done[buffer.pos] = env.work_done
        buffer.add(obs, actions, rewards, is_played & ~was_running, values, log_probs)
        obs = new_obs

        # A truncated episode would have gone on. Its row still shows the last observation.
        is_truncated = np.array([info.get("TimeLimit.truncated", False) for info in infos])
        if buffer.critic and is_truncated.any():
            with torch.no_grad():
                final_values = policy.predict_values(obs_as_tensor(obs, model.device))
            buffer.rewards[buffer.pos - 1] += model.gamma * is_truncated * final_values.cpu().numpy()

    env.centres_rewards |= env.tally.shows_waits
    if env.centres_rewards:
        buffer.centre_rewards()
        buffer.discount_by_work()

    with torch.no_grad():
        last_values = policy.predict_values(obs_as_tensor(obs, model.device))
    buffer.compute_returns_and_advantage(last_values, dones=~env.is_running)

    callback.on_rollout_end()
    return True
