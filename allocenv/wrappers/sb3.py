"""Stable-Baselines3 VecEnv over one batch: no environment objects, no processes."""

import time
from collections.abc import Sequence
from typing import Any

import numpy as np
from gymnasium import spaces
from stable_baselines3.common.monitor import Monitor
from stable_baselines3.common.vec_env import VecEnv
from stable_baselines3.common.vec_env.base_vec_env import VecEnvIndices, VecEnvStepReturn

from allocenv.core import Array, BoolArray, Outcome, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import action_masks, as_dict, as_pairs, as_problem, copy_row, one_slot_choices
from allocenv.wrappers.info import metric_infos
from allocenv.wrappers.rendering import RENDER_FPS, RENDER_MODES, expect_render_mode, render_row
from allocenv.wrappers.spaces import action_space, n_choices, observation_space, two_step_space
from allocenv.wrappers.two_step import TwoStepBatch, is_two_step


def make_sb3(
    problem: str | Problem,
    n_envs: int = 16,
    seed: int = 0,
    two_step: bool | None = None,
    threads: int = 1,
    render_mode: str | None = None,
    **params: Any,
) -> "AllocVecEnv":
    """Create the VecEnv of a problem, given as an object or by its name with parameters.

    By default actions are Discrete and exactly masked; `two_step` and `render_mode` are as in `make`.
    """
    problem = as_problem(problem, params)
    env_class = TwoStepVecEnv if is_two_step(problem, two_step) else AllocVecEnv
    return env_class(problem, n_envs, seed, threads, render_mode)


class AllocVecEnv(VecEnv):
    """VecEnv of n instances of a problem; the action is the pair (slot, placement).

    A finished row restarts in the same step, as SB3 expects. Its `infos[i]` then holds `terminal_observation`,
    `TimeLimit.truncated`, `metrics/objective` and the other metrics and, as from SB3's Monitor, `episode`: return `r`,
    length `l`, seconds `t`, and the metrics at the end of the episode. Every `infos[i]` holds `illegal`.
    """

    def __init__(
        self, problem: Problem, n_envs: int, seed: int = 0, threads: int = 1, render_mode: str | None = None
    ) -> None:
        expect_render_mode(render_mode, RENDER_MODES)
        self.render_mode = render_mode
        self.problem = problem
        self.batch = Batch(problem, n_envs, seed, threads)
        self._returns: Array = np.zeros(n_envs)  # [B] float64
        self._lengths: Array = np.zeros(n_envs, np.int64)  # [B]
        self._began = time.time()
        self._reseed: int | None = None
        self._seen: dict[str, Array] = {}
        super().__init__(n_envs, *self._spaces())
        self.metadata: dict[str, Any] = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS}

    def reset(self) -> dict[str, Array]:
        """Start a new episode in every row; after `seed`, with new generators."""
        self._reset(self._reseed)
        self._reseed = None
        self._returns[:] = 0
        self._lengths[:] = 0
        return self.observe()

    def observe(self) -> dict[str, Array]:
        """Return the current observation in fresh arrays."""
        self._seen = self._observe()
        return self._seen

    def seed(self, seed: int | None = None) -> Sequence[int | None]:
        """Seed the generators of all rows at the next reset; None leaves them as they are."""
        self._reseed = seed
        return [seed] * self.num_envs

    def step_async(self, actions: Array) -> None:
        self._actions = actions

    def step_wait(self) -> VecEnvStepReturn:
        outcome = self._carry_out(self._actions)
        rewards = outcome.rewards.copy()  # SB3 modifies it in place
        dones = outcome.terminated | outcome.truncated
        self._returns += rewards
        self._lengths += 1
        infos: list[dict[str, Any]] = [{"illegal": illegal} for illegal in outcome.illegal]
        seen = self.observe()
        if dones.any():
            finished = np.flatnonzero(dones).tolist()
            for b in finished:
                cut = bool(outcome.truncated[b] and not outcome.terminated[b])
                infos[b] |= self._episode(b) | {"terminal_observation": copy_row(seen, b), "TimeLimit.truncated": cut}
            self._returns[finished] = 0
            self._lengths[finished] = 0
            self._restart(finished)
            seen = self._seen
        return seen, rewards, dones, infos

    def action_masks(self) -> BoolArray:
        """Return the masks of `wrappers.action_masks`: [B, number of logits]; with `two_step=True` they are exact."""
        return action_masks(self.batch, self._seen["slot_mask"].view(np.bool_))

    def env_method(
        self, method_name: str, *method_args: Any, indices: VecEnvIndices = None, **method_kwargs: Any
    ) -> list[Any]:
        """Return `action_masks` of the requested rows; there are no environment objects with other methods."""
        if method_name != "action_masks":
            raise AttributeError(f"Expected the method 'action_masks', got {method_name!r}.")
        masks = self.action_masks()
        return [masks[b] for b in self._get_indices(indices)]

    def has_attr(self, attr_name: str) -> bool:
        return hasattr(self, attr_name)

    def get_attr(self, attr_name: str, indices: VecEnvIndices = None) -> list[Any]:
        """Return an attribute of the whole batch, once for each requested row."""
        value = getattr(self, attr_name)
        return [value for _ in self._get_indices(indices)]

    def set_attr(self, attr_name: str, value: Any, indices: VecEnvIndices = None) -> None:
        raise AttributeError(f"Expected no attribute to be set on single rows of a batch, got {attr_name!r}.")

    def env_is_wrapped(self, wrapper_class: type[Any], indices: VecEnvIndices = None) -> list[bool]:
        """Return whether the rows behave as if wrapped so: they do keep the statistics of SB3's Monitor."""
        return [wrapper_class is Monitor for _ in self._get_indices(indices)]

    def get_images(self) -> Sequence[Array]:
        """Return a picture of each row: uint8 [height, width, 3]."""
        return [render_row(self.batch, b, "rgb_array") for b in range(self.num_envs)]

    def render(self, mode: str | None = None) -> Any:
        """Return all rows tiled in one picture (`rgb_array`), or the first as text (`ansi`; `human` prints it)."""
        if self.render_mode in (None, "rgb_array"):
            return super().render(mode)
        return render_row(self.batch, 0, mode or self.render_mode)

    def close(self) -> None:
        self.batch.close()

    def state_dict(self) -> dict[str, Any]:
        """Return a copy of everything that determines further steps."""
        return {
            "batch": self.batch.state_dict(),
            "returns": self._returns.copy(),
            "lengths": self._lengths.copy(),
        }

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Continue exactly where `state_dict` was taken."""
        self.batch.load_state_dict(saved["batch"])
        self._returns[:] = saved["returns"]
        self._lengths[:] = saved["lengths"]
        self._reseed = None
        self.observe()

    def _episode(self, b: int) -> dict[str, Any]:
        metrics = self.problem.metrics(self.batch.state, b)
        seconds = round(time.time() - self._began, 6)
        counts = {"r": float(self._returns[b]), "l": int(self._lengths[b]), "t": seconds}
        return metric_infos(metrics) | {"episode": counts | metrics}

    def _spaces(self) -> tuple[spaces.Space[Any], spaces.Space[Any]]:
        return observation_space(self.problem.sizes), action_space(self.problem.sizes)

    def _reset(self, seed: int | None) -> None:
        self.batch.reset(seed)

    def _restart(self, rows: list[int]) -> None:
        self.batch.restart(rows)
        self.batch.refresh_observation(self._observation, rows)  # also updates `_seen`, which shares its arrays
        self._seen.update(one_slot_choices(self.batch))

    def _carry_out(self, actions: Array) -> Outcome:
        return self.batch.step(as_pairs(actions, self.num_envs, self.problem.sizes))

    def _observe(self) -> dict[str, Array]:
        self._observation = self.batch.observe()
        return as_dict(self._observation) | one_slot_choices(self.batch)


class TwoStepVecEnv(AllocVecEnv):
    """VecEnv that takes slot and placement as two choices of one Discrete space, under exact masks."""

    def __init__(
        self, problem: Problem, n_envs: int, seed: int = 0, threads: int = 1, render_mode: str | None = None
    ) -> None:
        super().__init__(problem, n_envs, seed, threads, render_mode)
        self._halves = TwoStepBatch(self.batch)

    def action_masks(self) -> BoolArray:
        """Return the mask of legal choices: [B, max(S, N * V)]."""
        return self._seen["action_mask"].view(np.bool_)

    def state_dict(self) -> dict[str, Any]:
        return super().state_dict() | {"stage": self._halves.stage.copy(), "chosen": self._halves.chosen.copy()}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self._halves.stage[:] = saved["stage"]
        self._halves.chosen[:] = saved["chosen"]
        super().load_state_dict(saved)

    def _spaces(self) -> tuple[spaces.Space[Any], spaces.Space[Any]]:
        sizes = self.problem.sizes
        return two_step_space(sizes), spaces.Discrete(n_choices(sizes))

    def _reset(self, seed: int | None) -> None:
        self._halves.reset(seed)

    def _restart(self, rows: list[int]) -> None:
        self._halves.restart(rows)
        self.observe()

    def _carry_out(self, actions: Array) -> Outcome:
        return self._halves.step(actions)

    def _observe(self) -> dict[str, Array]:
        return self._halves.observe()
