"""Gymnasium vector environment of a problem: a batch, without a loop over its rows."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from gymnasium import spaces
from gymnasium.error import ResetNeeded
from gymnasium.vector import AutoresetMode, VectorEnv
from gymnasium.vector.utils import batch_space

from allocenv.core import Array, BoolArray, Instance, IntArray, Outcome, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import (
    action_masks,
    as_dict,
    as_pairs,
    as_problem,
    copy_row,
    from_dict,
    one_slot_choices,
)
from allocenv.wrappers.info import vector_metric_infos
from allocenv.wrappers.rendering import BATCH_MODES, RENDER_FPS, expect_render_mode, render_row
from allocenv.wrappers.seeding import Seeds, row_generators, whole_seed
from allocenv.wrappers.spaces import action_space, n_choices, observation_space, two_step_space
from allocenv.wrappers.two_step import TwoStepBatch, is_two_step

Observed = dict[str, Array]
Infos = dict[str, Any]


class AllocVectorEnv(VectorEnv[Observed, Any, Array]):
    """Vector environment of `num_envs` instances; spaces are as in `AllocEnv`, with `num_envs` in front.

    `autoreset_mode` determines what happens to a row whose episode has ended. NEXT_STEP restarts it in place of its
    next step (that action is ignored, reward 0). SAME_STEP restarts it at once (the last observation is in
    `infos["final_obs"]`, the last info in `infos["final_info"]`). DISABLED leaves that to `reset(options={"reset_mask":
    rows})`.

    `infos` holds `illegal` for every row, `action_mask` if the problem has one slot, and `metrics/objective` and the
    other metrics for rows whose episode has just ended. Legal slots are part of the observation.

    `reset(seed=s)` with an int starts the same episodes as a `Batch` seeded s; with a sequence or an array, row b
    starts the same episode as a single environment seeded s[b]. `reset(options={"instances": xs})` starts on the given
    instances, one for each row that is reset. `threads` changes only the speed.
    """

    def __init__(
        self,
        problem: str | Problem,
        num_envs: int = 1,
        autoreset_mode: AutoresetMode | str = AutoresetMode.NEXT_STEP,
        threads: int = 1,
        render_mode: str | None = None,
        **params: Any,
    ) -> None:
        super().__init__()
        expect_render_mode(render_mode, BATCH_MODES)
        self.problem = as_problem(problem, params)
        self.batch = Batch(self.problem, num_envs, threads=threads)
        self.num_envs = num_envs
        self.autoreset_mode = AutoresetMode(autoreset_mode)
        self.render_mode = render_mode
        self.metadata = {
            "render_modes": BATCH_MODES,
            "render_fps": RENDER_FPS,
            "autoreset_mode": self.autoreset_mode,
        }
        self.single_observation_space, self.single_action_space = self._spaces()
        self.observation_space: spaces.Space[Any] = batch_space(self.single_observation_space, num_envs)
        self.action_space: spaces.Space[Any] = batch_space(self.single_action_space, num_envs)
        self._done = np.zeros(num_envs, np.bool_)
        self._seeded = False

    def reset(
        self,
        *,
        seed: Seeds = None,
        options: dict[str, Any] | None = None,
    ) -> tuple[Observed, Infos]:
        """Start a new episode in every row, or in those of `options["reset_mask"]`."""
        options = options or {}
        rows = self._rows_to_reset(options)
        self._seed(seed, rows)
        self._begin(rows, options.get("instances"))
        self._done[rows] = False
        seen = self._observe()
        return seen, self._infos(seen, np.zeros(self.num_envs, np.bool_))

    def step(self, actions: Any) -> tuple[Observed, Array, BoolArray, BoolArray, Infos]:
        over = np.flatnonzero(self._done).tolist()
        if over and self.autoreset_mode == AutoresetMode.DISABLED:
            raise ResetNeeded(f"Expected the ended rows {over} to be reset before the next step.")
        done = self._carry_out(actions, over)
        rewards, illegal = done.rewards.copy(), done.illegal.copy()
        terminated, truncated = done.terminated.copy(), done.truncated.copy()
        if over:
            self._restart(over)
            rewards[over], terminated[over], truncated[over], illegal[over] = 0.0, False, False, False
        ended = terminated | truncated
        rows = np.flatnonzero(ended).tolist()
        if self.autoreset_mode == AutoresetMode.SAME_STEP:
            seen, infos = self._restart_at_once(rows, illegal)
        else:
            self._done = ended
            seen = self._observe()
            infos = {**self._infos(seen, illegal), **self._metrics(ended)}
        return seen, rewards, terminated, truncated, infos

    def placement_mask(self, slots: IntArray) -> BoolArray:
        """Return the mask of legal placements for the chosen slot of each row: [B, N * V]."""
        return self.batch.placement_mask(slots)

    def action_masks(self) -> BoolArray:
        """Return the masks of `wrappers.action_masks`: [B, N * V] with one slot, else [B, S + N * V]."""
        return action_masks(self.batch, self.batch.observe().slot_mask)

    def render(self) -> tuple[Any, ...] | None:
        """Return each instance as text (`ansi`) or as an array uint8 [height, width, 3] (`rgb_array`)."""
        if self.render_mode is None:
            return None
        return tuple(render_row(self.batch, b, self.render_mode) for b in range(self.num_envs))

    def close_extras(self, **kwargs: Any) -> None:
        if hasattr(self, "batch"):  # Gymnasium 1.2 also closes environments whose constructor failed
            self.batch.close()

    def _spaces(self) -> tuple[spaces.Space[Any], spaces.Space[Any]]:
        """Return the observation space and the action space of one row."""
        return observation_space(self.problem.sizes), action_space(self.problem.sizes)

    def _carry_out(self, actions: Any, over: list[int]) -> Outcome:
        """Execute one action per row; ignore those of rows that have ended."""
        pairs = as_pairs(actions, self.num_envs, self.problem.sizes)
        pairs[over] = -1
        return self.batch.step(pairs)

    def _restart(self, rows: list[int]) -> None:
        self.batch.restart(rows)

    def _observe(self) -> Observed:
        return as_dict(self.batch.observe()) | one_slot_choices(self.batch)

    def _observe_again(self, seen: Observed, rows: list[int]) -> Observed:
        """Return the observation after only these rows have changed."""
        self.batch.refresh_observation(from_dict(seen), rows)
        return seen | one_slot_choices(self.batch)

    def _rows_to_reset(self, options: dict[str, Any]) -> list[int]:
        unknown = sorted(options.keys() - {"reset_mask", "instances"})
        if unknown:
            raise ValueError(f"Expected reset options 'reset_mask' and 'instances', got {', '.join(unknown)}.")
        mask = options.get("reset_mask", np.ones(self.num_envs, np.bool_))
        if not (isinstance(mask, np.ndarray) and mask.dtype == np.bool_ and mask.shape == (self.num_envs,)):
            raise ValueError(f"Expected a reset_mask of {self.num_envs} booleans in an array, got {mask!r}.")
        if not mask.any():
            raise ValueError("Expected a reset_mask with at least one row to reset.")
        rows: list[int] = np.flatnonzero(mask).tolist()
        return rows

    def _seed(self, seed: Seeds, rows: list[int]) -> None:
        """Give the rows the generators of the seed; the first reset seeds all rows even without one."""
        fresh = row_generators(seed, self.num_envs)
        super().reset(seed=whole_seed(seed))
        if not self._seeded:
            self.batch.seed(self.np_random_seed or 0)
            self._seeded = True
        for b in rows:
            self.batch.rngs[b] = fresh[b] or self.batch.rngs[b]

    def _begin(self, rows: list[int], instances: Sequence[Any] | None) -> None:
        if instances is None:
            self.batch.restart(rows)
            return
        if len(instances) != len(rows):
            raise ValueError(f"Expected {len(rows)} instances, one for each row to reset, got {len(instances)}.")
        for b, instance in zip(rows, instances, strict=True):
            self.problem.reset_row(self.batch.state, b, instance)

    def _restart_at_once(self, rows: list[int], illegal: BoolArray) -> tuple[Observed, Infos]:
        seen = self._observe()
        infos: Infos = {}
        if rows:
            ended = self._only(rows)
            last = np.full(self.num_envs, None, object)
            for b in rows:
                last[b] = copy_row(seen, b)
            about = {"illegal": illegal.copy(), "_illegal": ended.copy(), **self._metrics(ended)}
            infos = {"final_obs": last, "_final_obs": ended, "final_info": about, "_final_info": ended.copy()}
            self._restart(rows)
            seen = self._observe_again(seen, rows)
            illegal[rows] = False
        return seen, {**infos, **self._infos(seen, illegal)}

    def _infos(self, seen: Observed, illegal: BoolArray) -> Infos:
        every = np.ones(self.num_envs, np.bool_)
        infos: Infos = {"illegal": illegal, "_illegal": every}
        if "action_mask" in seen:
            return {**infos, "action_mask": seen["action_mask"], "_action_mask": every.copy()}
        return infos

    def _metrics(self, ended: BoolArray) -> Infos:
        return vector_metric_infos(lambda b: self.problem.metrics(self.batch.state, b), ended)

    def _only(self, rows: list[int]) -> BoolArray:
        mask = np.zeros(self.num_envs, np.bool_)
        mask[rows] = True
        return mask


class TwoStepVectorEnv(AllocVectorEnv):
    """Vector environment with the two-step actions of `TwoStepEnv`; everything else is as in `AllocVectorEnv`.

    `infos["action_mask"]` repeats the masks of the observation.
    """

    def __init__(self, problem: str | Problem, num_envs: int = 1, *args: Any, **params: Any) -> None:
        super().__init__(problem, num_envs, *args, **params)
        self.two_step = TwoStepBatch(self.batch)

    def action_masks(self) -> BoolArray:
        """Return the mask of legal choices: [B, max(S, N * V)]."""
        return self.two_step.action_masks()

    def _spaces(self) -> tuple[spaces.Space[Any], spaces.Space[Any]]:
        sizes = self.problem.sizes
        return two_step_space(sizes), spaces.Discrete(n_choices(sizes))

    def _begin(self, rows: list[int], instances: Sequence[Instance] | None) -> None:
        super()._begin(rows, instances)
        self.two_step.expect_slots(rows)

    def _carry_out(self, actions: Any, over: list[int]) -> Outcome:
        return self.two_step.step(actions)  # no effect in ended rows, which expect a slot

    def _restart(self, rows: list[int]) -> None:
        self.two_step.restart(rows)

    def _observe(self) -> Observed:
        return self.two_step.observe()

    def _observe_again(self, seen: Observed, rows: list[int]) -> Observed:
        return self._observe()


def make_vec(
    problem: str | Problem,
    num_envs: int,
    autoreset_mode: AutoresetMode | str = AutoresetMode.NEXT_STEP,
    threads: int = 1,
    render_mode: str | None = None,
    *,
    two_step: bool | None = None,
    **params: Any,
) -> AllocVectorEnv:
    """Create a native Gymnasium vector environment of `num_envs` instances.

    `problem`, `two_step` and `params` are as in `make`, the other arguments as in `AllocVectorEnv`.
    """
    problem = as_problem(problem, params)
    env_class = TwoStepVectorEnv if is_two_step(problem, two_step) else AllocVectorEnv
    return env_class(problem, num_envs, autoreset_mode, threads, render_mode)
