"""Gymnasium vector environments, backed by a single `Batch` and stepped without a Python loop over its rows."""

from collections.abc import Sequence
from numbers import Integral
from typing import Any

import numpy as np
from gymnasium import spaces
from gymnasium.error import ResetNeeded
from gymnasium.vector import AutoresetMode, VectorEnv
from gymnasium.vector.utils import batch_space
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, Instance, IntArray, Outcome, Problem
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import GRAPH
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import (
    ObsDict,
    action_masks,
    as_dict,
    as_pairs,
    as_problem,
    copy_row,
    from_dict,
    one_slot_choices,
    validate_is_reset,
)
from allocenv.wrappers.env_spec import env_spec
from allocenv.wrappers.graphs import ITEM_REWARDS, GraphObserver
from allocenv.wrappers.ignored_mask import IllegalActionCounter
from allocenv.wrappers.info import Info, vector_metric_infos
from allocenv.wrappers.rendering import RENDER_FPS, VECTOR_RENDER_MODES, render_row, validate_render_mode
from allocenv.wrappers.seeding import Seeds, batch_seed, row_generators
from allocenv.wrappers.spaces import action_space, observation_space, stop_rule_of, two_step_actions, two_step_space
from allocenv.wrappers.two_step import TwoStepBatch, is_two_step

ILLEGAL_INDEX = -1  # never a valid slot or placement
ASSIGNED_GENERATOR = -1  # Gymnasium's `np_random_seed` after an assignment to `np_random`


class AllocVectorEnv(VectorEnv[ObsDict, Any, Array]):
    """A Gymnasium vector environment. It has the same spaces as `AllocEnv`, with a leading `num_envs` axis.

    `infos` holds `illegal` for every row, and `action_mask` if the problem has one slot. For the rows whose episode has
    just ended, it also holds `metrics/objective` and the other metrics. The legal slots are part of the observation.

    Args:
        problem: a name such as `vm`, `module:Class`, or a `Problem`.
        num_envs: the number of rows, B.
        autoreset_mode: what happens to a row whose episode has ended. NEXT_STEP restarts it on the next step,
            ignoring the action and returning a reward of 0. SAME_STEP restarts it at once, and puts its last
            observation and info into `infos["final_obs"]` and `infos["final_info"]`. With DISABLED, the caller has to
            `reset` it.
        threads: the number of threads that step the rows. It does not affect the results.
        render_mode: `ansi`, `rgb_array` or None.
        graph: whether to add one `Graph` of B rows as `obs["graph"]`. `infos["item_rewards"]`, [B, S + 1], then holds
            the parts of the rewards that the same call returns, in every autoreset mode.
        max_episode_steps: the number of calls of `step` after which an episode is truncated, as by `TimeLimit`.
        params: the problem's parameters, if it is given by name.
    """

    def __init__(
        self,
        problem: str | Problem,
        num_envs: int = 1,
        autoreset_mode: AutoresetMode | str = AutoresetMode.NEXT_STEP,
        threads: int = 1,
        render_mode: str | None = None,
        *,
        graph: bool = False,
        max_episode_steps: int | None = None,
        **params: Any,
    ) -> None:
        super().__init__()
        validate_render_mode(render_mode, VECTOR_RENDER_MODES)
        if max_episode_steps is not None and not (isinstance(max_episode_steps, Integral) and max_episode_steps > 0):
            raise UserError(f"Expected max_episode_steps None or a positive integer, got {max_episode_steps!r}.")

        self.problem = as_problem(problem, params)
        self.batch = Batch(self.problem, num_envs, threads=threads)
        self.num_envs = num_envs
        self.autoreset_mode = AutoresetMode(autoreset_mode)
        self.render_mode = render_mode
        self.max_episode_steps = max_episode_steps
        self.metadata = {
            "render_modes": VECTOR_RENDER_MODES,
            "render_fps": RENDER_FPS,
            "autoreset_mode": self.autoreset_mode,
        }
        if type(self) in (AllocVectorEnv, TwoStepVectorEnv):  # `make_vec` would not give a user's subclass
            two_step = type(self) is TwoStepVectorEnv
            self.spec = env_spec(self.problem, two_step=two_step, graph=graph, render_mode=render_mode)
            self.spec.max_episode_steps = max_episode_steps

            # In the modes `sync` and `async`, Gymnasium passes all but `num_envs` on to single environments.
            self.spec.kwargs["num_envs"] = num_envs
            if self.autoreset_mode != AutoresetMode.NEXT_STEP:
                self.spec.kwargs["autoreset_mode"] = self.autoreset_mode.value

        self._graphs = GraphObserver(self.batch) if graph else None
        array_space, self.single_action_space = self._single_spaces()
        self.single_observation_space = self._graphs.extend_space(array_space) if self._graphs else array_space
        self.observation_space: spaces.Space[Any] = batch_space(self.single_observation_space, num_envs)
        self.action_space: spaces.Space[Any] = batch_space(self.single_action_space, num_envs)

        self._needs_reset = np.zeros(num_envs, np.bool_)
        self._was_reset = np.zeros(num_envs, np.bool_)
        self._elapsed_steps = np.zeros(num_envs, np.int64)
        self._is_seeded = False
        self._illegal_actions = IllegalActionCounter()

    def reset(self, *, seed: Seeds = None, options: dict[str, Any] | None = None) -> tuple[ObsDict, Info]:
        """Start a new episode in every row.

        Args:
            seed: an integer starts the same episodes as a `Batch` with that seed. With a sequence or an array, each
                row starts the same episode as a single environment with the row's seed.
            options: `reset_mask`, bool [B], resets only these rows. `instances` holds the starting instance for each
                row that is reset.
        """
        options = options or {}
        rows = self._rows_to_reset(options)

        self._seed_rows(seed, rows)
        self._start_episodes(rows, options.get("instances"))
        self._needs_reset[rows] = False
        self._was_reset[rows] = True

        obs = self._with_graph(self._observe())
        no_rows = np.zeros(self.num_envs, np.bool_)
        infos = self._infos(obs, illegal=no_rows) | self._item_reward_infos(has_decided=no_rows)
        for key in infos:
            if key.startswith("_"):  # only the rows that were reset have an info
                infos[key] = np.isin(np.arange(self.num_envs), rows)
        return obs, infos

    def step(self, actions: ArrayLike) -> tuple[ObsDict, Array, BoolArray, BoolArray, Info]:
        """Apply one action per row. Return the observations, rewards, `terminated`, `truncated` and `infos`."""
        validate_is_reset(bool(self._was_reset.all()))
        reset_rows = np.flatnonzero(self._needs_reset).tolist()
        if reset_rows and self.autoreset_mode == AutoresetMode.DISABLED:
            raise ResetNeeded(f"Expected the ended rows {reset_rows} to be reset before the next step.")

        # The batch overwrites its outcome in the next step, so the caller gets a copy.
        outcome = Outcome._make(array.copy() for array in self._apply(actions, reset_rows))
        item_reward_infos = self._item_reward_infos(self._has_decided() & ~self._needs_reset)
        if self.max_episode_steps is not None:
            self._elapsed_steps += 1
            outcome.truncated[self._elapsed_steps >= self.max_episode_steps] = True
        if reset_rows:
            self._start_episodes(reset_rows)
            for array in outcome:
                array[reset_rows] = 0
        self._illegal_actions.add(int(np.count_nonzero(outcome.illegal)))

        dones = outcome.terminated | outcome.truncated
        obs = self._with_graph(self._observe())
        if self.autoreset_mode == AutoresetMode.SAME_STEP:
            obs, infos = self._reset_in_same_step(obs, dones, outcome.illegal)
        else:
            self._needs_reset = dones
            infos = self._infos(obs, outcome.illegal) | vector_metric_infos(self.batch, dones)

        return obs, outcome.rewards, outcome.terminated, outcome.truncated, infos | item_reward_infos

    def placement_mask(self, slots: IntArray) -> BoolArray:
        """Return the legal placements, [B, N * V], of each row's chosen slot, [B]."""
        return self.batch.placement_mask(slots)

    def action_masks(self) -> BoolArray:
        """Return the masks of `conversion.action_masks`: [B, N * V] with one slot, else [B, S + N * V]."""
        return action_masks(self.batch, self.batch.observe().slot_mask)

    def render(self) -> tuple[Any, ...] | None:
        """Return each row as text (`ansi`) or as an image, uint8 [height, width, 3] (`rgb_array`)."""
        if self.render_mode is None:
            return None
        return tuple(render_row(self.batch, row, self.render_mode) for row in range(self.num_envs))

    def close_extras(self, **kwargs: Any) -> None:
        self.batch.close()

    def _rows_to_reset(self, options: dict[str, Any]) -> list[int]:
        """Validate the options of `reset`, and return the rows that they select."""
        unknown_options = sorted(options.keys() - {"reset_mask", "instances"})
        if unknown_options:
            raise UserError(f"Expected reset options 'reset_mask' and 'instances', got {', '.join(unknown_options)}.")

        mask = options.get("reset_mask", np.ones(self.num_envs, np.bool_))
        if not isinstance(mask, np.ndarray) or mask.dtype != np.bool_ or mask.shape != (self.num_envs,):
            raise UserError(f"Expected a reset_mask of {self.num_envs} booleans in an array, got {mask!r}.")
        if not mask.any():
            raise UserError("Expected a reset_mask with at least one row to reset.")

        rows: list[int] = np.flatnonzero(mask).tolist()
        return rows

    def _seed_rows(self, seed: Seeds, rows: list[int]) -> None:
        """Reseed the given rows. The first reset seeds all rows, even without a seed.

        If the user has assigned `np_random`, it seeds the rows that are given no seed.
        """
        new_rngs = row_generators(seed, self.num_envs)
        super().reset(seed=batch_seed(seed))

        if self.np_random_seed == ASSIGNED_GENERATOR:
            drawn_rngs = row_generators(int(self.np_random.integers(2**63)), self.num_envs)
            new_rngs = [given or drawn for given, drawn in zip(new_rngs, drawn_rngs, strict=True)]
        elif not self._is_seeded:
            self.batch.seed(self.np_random_seed or 0)
        self._is_seeded = True

        for row in rows:
            rng = new_rngs[row]
            if rng is not None:
                self.batch.rngs[row] = rng

    def _reset_in_same_step(self, obs: ObsDict, dones: BoolArray, illegal: BoolArray) -> tuple[ObsDict, Info]:
        """Restart the rows that have ended. Return the new observation, and infos that hold their final values."""
        rows = np.flatnonzero(dones).tolist()
        if not rows:
            return obs, self._infos(obs, illegal)

        final_obs = np.full(self.num_envs, None, object)
        for row in rows:
            final_obs[row] = copy_row(obs, row)
        final_info = {"illegal": illegal, "_illegal": dones.copy(), **vector_metric_infos(self.batch, dones)}

        self._start_episodes(rows)
        obs = self._with_graph(self._refresh_observation(obs, rows))

        return obs, {
            "final_obs": final_obs,
            "_final_obs": dones,
            "final_info": final_info,
            "_final_info": dones.copy(),
            **self._infos(obs, illegal & ~dones),
        }

    def _infos(self, obs: ObsDict, illegal: BoolArray) -> Info:
        """Return the infos that every row has. In Gymnasium, `_KEY` is the mask of the rows that have a `KEY`."""
        all_rows = np.ones(self.num_envs, np.bool_)
        infos = {"illegal": illegal, "_illegal": all_rows}
        if "action_mask" in obs:
            infos["action_mask"] = obs["action_mask"]
            infos["_action_mask"] = all_rows.copy()
        return infos

    def _with_graph(self, obs: ObsDict) -> ObsDict:
        return obs | {GRAPH: self._graphs.observe()} if self._graphs else obs

    def _item_reward_infos(self, has_decided: BoolArray) -> Info:
        if not self._graphs:
            return {}

        item_rewards = self._graphs.after_step(has_decided)
        return {ITEM_REWARDS: item_rewards, f"_{ITEM_REWARDS}": np.ones(self.num_envs, np.bool_)}

    # `TwoStepVectorEnv` overrides the methods below.

    def _has_decided(self) -> BoolArray:
        """Return the rows in which the latest step has completed a decision, [B]."""
        return np.ones(self.num_envs, np.bool_)

    def _single_spaces(self) -> tuple[spaces.Dict, spaces.Space[Any]]:
        """Return the observation space and the action space of one row."""
        return observation_space(self.problem.sizes), action_space(self.problem.sizes)

    def _start_episodes(self, rows: list[int], instances: Sequence[Instance] | None = None) -> None:
        self._elapsed_steps[rows] = 0
        if self._graphs:
            self._graphs.discard()

        if instances is None:
            self.batch.restart(rows)
            return

        if len(instances) != len(rows):
            raise UserError(f"Expected {len(rows)} instances, one for each row to reset, got {len(instances)}.")
        for row, instance in zip(rows, instances, strict=True):
            self.problem.reset_row(self.batch.state, row, instance)

    def _apply(self, actions: ArrayLike, ignored_rows: list[int]) -> Outcome:
        pairs = as_pairs(actions, self.num_envs, self.problem.sizes)
        pairs[ignored_rows] = ILLEGAL_INDEX  # an illegal action has no effect
        return self.batch.step(pairs)

    def _observe(self) -> ObsDict:
        return as_dict(self.batch.observe()) | one_slot_choices(self.batch)

    def _refresh_observation(self, obs: ObsDict, rows: list[int]) -> ObsDict:
        """Return the observation after only these rows have changed."""
        self.batch.refresh_observation(from_dict(obs), rows)
        return obs | one_slot_choices(self.batch)


class TwoStepVectorEnv(AllocVectorEnv):
    """A vector environment with the two-step actions of `TwoStepEnv`. Everything else is as in `AllocVectorEnv`.

    `infos["action_mask"]` is the same as the observation's `action_mask`.
    """

    def __init__(self, problem: str | Problem, num_envs: int = 1, *args: Any, **params: Any) -> None:
        super().__init__(problem, num_envs, *args, **params)
        self.two_step = TwoStepBatch(self.batch)

    def action_masks(self) -> BoolArray:
        """Return the legal choices, [B, max(S, N * V)]."""
        return self.two_step.action_masks()

    def _has_decided(self) -> BoolArray:
        return self.two_step.is_between_decisions

    def _single_spaces(self) -> tuple[spaces.Dict, spaces.Space[Any]]:
        sizes = self.problem.sizes
        return two_step_space(sizes), two_step_actions(sizes, stop_rule_of(self.problem))

    def _start_episodes(self, rows: list[int], instances: Sequence[Instance] | None = None) -> None:
        super()._start_episodes(rows, instances)
        self.two_step.clear_choices(rows)

    def _apply(self, actions: ArrayLike, ignored_rows: list[int]) -> Outcome:
        # The ignored rows only choose a slot, which their restart discards.
        if ignored_rows:
            self.two_step.clear_choices(ignored_rows)  # a time limit may have ended them within a decision
        return self.two_step.step(actions)

    def _observe(self) -> ObsDict:
        return self.two_step.observe()

    def _refresh_observation(self, obs: ObsDict, rows: list[int]) -> ObsDict:
        return self._observe()


def make_vec(
    problem: str | Problem,
    num_envs: int,
    autoreset_mode: AutoresetMode | str = AutoresetMode.NEXT_STEP,
    threads: int = 1,
    render_mode: str | None = None,
    *,
    two_step: bool | None = None,
    graph: bool = False,
    max_episode_steps: int | None = None,
    **params: Any,
) -> AllocVectorEnv:
    """Create a native Gymnasium vector environment. It has the spaces of `make`, with a leading axis of `num_envs`.

    Args:
        problem: a name such as `vm`, `module:Class`, or a `Problem`.
        num_envs: the number of environments, B.
        autoreset_mode: when an episode that has ended is restarted: on the `NEXT_STEP`, in the `SAME_STEP`, or, if
            `DISABLED`, by the caller's `reset`.
        threads: the number of threads that step the environments. It does not affect the results.
        render_mode: `ansi`, `rgb_array` or None.
        two_step: whether slot and placement are chosen in two steps, which is the default; see `make`.
        graph: whether to add one `Graph` of B rows as `obs["graph"]`, and `infos["item_rewards"]`, [B, S + 1].
        max_episode_steps: the number of calls of `step` after which an episode is truncated, as by Gymnasium's
            `TimeLimit`. A decision in two steps counts twice.
        params: the problem's parameters, if it is given by name; `allocenv list PROBLEM --details` shows them.
    """
    problem = as_problem(problem, params)
    env_class = TwoStepVectorEnv if is_two_step(problem, two_step) else AllocVectorEnv
    return env_class(
        problem, num_envs, autoreset_mode, threads, render_mode, graph=graph, max_episode_steps=max_episode_steps
    )
