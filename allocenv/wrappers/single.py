"""Gymnasium environment of a problem: a batch of one."""

from typing import Any

import gymnasium
import numpy as np
from gymnasium import spaces

from allocenv.core import Array, BoolArray, Instance, Observation, Outcome, Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import action_masks, as_pairs, as_problem
from allocenv.wrappers.info import metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, expect_render_mode, render_row
from allocenv.wrappers.seeding import checked_seed
from allocenv.wrappers.spaces import action_space, n_choices, observation_space, two_step_space
from allocenv.wrappers.two_step import TwoStepBatch, is_two_step

Observed = dict[str, Array]
Info = dict[str, Any]


class AllocEnv(gymnasium.Env[Observed, Any]):
    """Gymnasium environment of one instance of a problem at a time.

    Action: the pair (slot, placement) as MultiDiscrete([S, N * V]); the placement alone, Discrete(N * V), if the
    problem has one slot. An illegal action never raises: it does nothing, is penalised and sets `info["illegal"]`.
    Which placements are legal depends on the slot, which a mask of MultiDiscrete cannot express: call
    `placement_mask(slot)` between the two choices, or use `TwoStepEnv`.

    `info` is flat and holds NumPy values, from the reset on: `illegal` (bool, shape ()), `metrics/objective` and the
    problem's other metrics (float64), and `slot_mask` (int8 [S]: slots with at least one legal placement) or, if there
    is one slot, `action_mask` (int8 [N * V]). The observation then holds `action_mask` and `placements` too.

    `copy.deepcopy(env)` and `pickle` give an independent environment that continues from the same state.

    `reset(seed=s)` starts the same episode as row 0 of any `Batch` seeded s; `reset(options={"instance": x})` starts on
    the given instance.
    """

    metadata = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS}  # noqa: RUF012
    observation_space: spaces.Space[Any]
    action_space: spaces.Space[Any]

    def __init__(self, problem: str | Problem, render_mode: str | None = None, **params: Any) -> None:
        expect_render_mode(render_mode, RENDER_MODES)
        self.problem = as_problem(problem, params)
        self.batch = Batch(self.problem, 1)
        self.render_mode = render_mode
        self.observation_space = observation_space(self.problem.sizes)
        self.action_space = action_space(self.problem.sizes)
        self._seeded = False
        self._one_slot = self.problem.sizes.slots == 1
        self._slot, self._pair = np.zeros(1, np.int32), np.zeros((1, 2), np.int32)
        self._blank = Observation.zeros(1, self.problem.sizes)

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observed, Info]:
        """Begin an episode, with `options={"instance": x}` on the given instance."""
        super().reset(seed=None if seed is None else checked_seed(seed))
        instance = _instance(options)
        if seed is not None or not self._seeded:
            self.batch.seed(self.np_random_seed)
            self._seeded = True
        self._begin(instance)
        seen = self._observe()
        if self.render_mode == HUMAN:
            self.render()
        return seen, self._info(seen, illegal=False)

    def step(self, action: Any) -> tuple[Observed, float, bool, bool, Info]:
        done = self._carry_out(action)
        seen = self._observe()
        info = self._info(seen, done.illegal.item(0))
        if self.render_mode == HUMAN:
            self.render()
        return seen, done.rewards.item(0), done.terminated.item(0), done.truncated.item(0), info

    def placement_mask(self, slot: int) -> Array:
        """Return the mask of legal placements for the slot, in the form that `Discrete.sample` takes: int8 [N * V]."""
        mask: Array = np.zeros((1, self.problem.sizes.placements), np.int8)
        self._slot[0] = slot
        self.problem.placement_mask(self.batch.state, self._slot, mask.view(np.bool_), 0, 1)
        row: Array = mask[0]
        return row

    def action_masks(self) -> BoolArray:
        """Return the masks of `wrappers.action_masks` for this instance: [N * V] with one slot, else [S + N * V]."""
        mask: BoolArray = action_masks(self.batch, self.batch.observe().slot_mask)[0]
        return mask

    def render(self) -> Any:
        """Return the instance as text (`ansi`) or as an array uint8 [height, width, 3] (`rgb_array`).

        Return None without a render mode, and in mode `human`, which prints the instance as every step does by itself.
        """
        return render_row(self.batch, 0, self.render_mode)

    def close(self) -> None:
        self.batch.close()

    def _begin(self, instance: Instance | None) -> None:
        if instance is None:
            self.batch.reset()
        else:
            self.batch.load([instance])

    def _carry_out(self, action: Any) -> Outcome:
        if self._one_slot and isinstance(action, (int, np.integer)):  # fast paths of the general case below
            self._pair[0, 1] = action
        elif not self._one_slot and isinstance(action, np.ndarray) and action.shape == (2,):
            self._pair[0] = action
        else:
            return self.batch.step(as_pairs(np.asarray(action)[None], 1, self.problem.sizes))
        self.problem.step(self.batch.state, self._pair, self.batch.outcome, 0, 1)
        return self.batch.outcome

    def _observe(self) -> Observed:
        seen = Observation._make(map(np.ndarray.copy, self._blank))
        self.problem.observe(self.batch.state, seen, 0, 1)
        arrays = {
            "slots": seen.slots[0],
            "bins": seen.bins[0],
            "context": seen.context[0],
            "slot_mask": seen.slot_mask.view(np.int8)[0],
            "slot_bin": seen.slot_bin[0],
        }
        if self._one_slot:
            arrays["action_mask"] = self.placement_mask(0)
            arrays["placements"] = self.batch.placement_features(self._slot)[0]
        return arrays

    def _info(self, seen: Observed, illegal: bool) -> Info:
        info: Info = metric_infos(self.problem.metrics(self.batch.state, 0))
        info["illegal"] = np.array(illegal)
        if self._one_slot:
            info["action_mask"] = seen["action_mask"].copy()
        else:
            info["slot_mask"] = seen["slot_mask"]
        return info


def _instance(options: dict[str, Any] | None) -> Any:
    """Return the instance in the options of a reset, or None."""
    options = options or {}
    unknown = sorted(options.keys() - {"instance"})
    if unknown:
        raise ValueError(f"Expected no reset option but 'instance', got {', '.join(unknown)}.")
    return options.get("instance")


class TwoStepEnv(AllocEnv):
    """Gymnasium environment that takes slot and placement in two steps: Discrete(max(S, N * V)).

    The observation gains `stage` (0: choose a slot, 1: choose its placement), `chosen` (the slot, or -1),
    `placements` (features of every placement of the chosen slot) and `action_mask`, which `info` and
    `action_masks()` repeat. A slot outside the mask is accepted, but then no placement is legal, and the penalty comes
    with the second choice. Everything else is as in `AllocEnv`.
    """

    def __init__(self, problem: str | Problem, render_mode: str | None = None, **params: Any) -> None:
        super().__init__(problem, render_mode, **params)
        self.two_step = TwoStepBatch(self.batch)
        self.observation_space = two_step_space(self.problem.sizes)
        self.action_space = spaces.Discrete(n_choices(self.problem.sizes))

    def action_masks(self) -> BoolArray:
        """Return the mask of legal choices: [max(S, N * V)]."""
        mask: BoolArray = self.two_step.action_masks()[0]
        return mask

    def _begin(self, instance: Instance | None) -> None:
        if instance is None:
            self.two_step.reset()
        else:
            self.two_step.load([instance])

    def _carry_out(self, action: Any) -> Outcome:
        return self.two_step.step(np.asarray(action)[None])

    def _observe(self) -> Observed:
        return {name: array[0] for name, array in self.two_step.observe().items()}

    def _info(self, seen: Observed, illegal: bool) -> Info:
        info = metric_infos(self.problem.metrics(self.batch.state, 0))
        return info | {"illegal": np.array(illegal), "action_mask": seen["action_mask"].copy()}


def make(
    problem: str | Problem, render_mode: str | None = None, *, two_step: bool | None = None, **params: Any
) -> AllocEnv:
    """Create a Gymnasium environment: by default with Discrete actions, whose exact mask is in the observation.

    Args:
        problem: a name such as `vm`, `module:Class`, or a `Problem`.
        render_mode: `ansi`, `rgb_array`, `human` or None.
        two_step: whether slot and placement are chosen in two steps; by default, if there are several slots. With
            False an action is the pair (slot, placement), for which no mask is exact.
        params: parameters of a named problem; `allocenv list PROBLEM` shows them.

    Raises:
        ValueError: an unknown problem, render mode or value of a parameter.
    """
    problem = as_problem(problem, params)
    env_class = TwoStepEnv if is_two_step(problem, two_step) else AllocEnv
    return env_class(problem, render_mode)


def make_two_step(problem: str | Problem, render_mode: str | None = None, **params: Any) -> TwoStepEnv:
    """Create a Gymnasium environment that takes slot and placement in two Discrete steps, each under its exact mask."""
    return TwoStepEnv(problem, render_mode, **params)
