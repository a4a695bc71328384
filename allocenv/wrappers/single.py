"""Gymnasium environments, backed by a `Batch` with a single row."""

from typing import Any

import gymnasium
import numpy as np
from gymnasium import spaces
from gymnasium.error import ResetNeeded
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, Instance, Observation, Outcome, Problem
from allocenv.core.arrays import MAX_INDEX, as_indices
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import GRAPH
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import (
    ObsDict,
    action_masks,
    as_pairs,
    as_problem,
    validate_is_reset,
)
from allocenv.wrappers.env_spec import env_spec
from allocenv.wrappers.graphs import ITEM_REWARDS, GraphObserver
from allocenv.wrappers.ignored_mask import IllegalActionCounter
from allocenv.wrappers.info import Info, metric_infos
from allocenv.wrappers.rendering import HUMAN, RENDER_FPS, RENDER_MODES, render_row, validate_render_mode
from allocenv.wrappers.seeding import validate_seed
from allocenv.wrappers.spaces import (
    PLACEMENT,
    action_space,
    observation_space,
    record_view_number,
    stop_rule_of,
    two_step_actions,
    two_step_space,
)
from allocenv.wrappers.two_step import TwoStepBatch, is_two_step


class AllocEnv(gymnasium.Env[ObsDict, Any]):
    """A Gymnasium environment that runs one instance of a problem at a time.

    An action is a (slot, placement) pair, MultiDiscrete([S, N * V]). If the problem has one slot, it is the placement
    alone, Discrete(N * V). An illegal action never raises: it has no effect, is penalised and sets `info["illegal"]`.
    Which placements are legal depends on the slot, which a MultiDiscrete mask cannot express. Either call
    `placement_mask(slot)` after choosing the slot, or use `TwoStepEnv`.

    `info` has the same keys after `reset` and after `step`:

    - `illegal`: bool, shape ().
    - `metrics/objective` and the problem's other metrics: float64. The objective has its natural sign, as in tables.
    - `slot_mask`: int8 [S], the slots that may be chosen. A problem with one slot has `action_mask` instead,
      int8 [N * V]; its observation then has the keys of `TwoStepEnv`.
    - `item_rewards`, with `graph`: float32 [S + 1], each slot's part of the reward, and then the rest.

    `reset(seed=s)` starts the same episode as row 0 of any `Batch` with seed s. Instances are drawn from
    `np_random`, which may also be assigned. `copy.deepcopy` and `pickle` give an independent environment that continues
    from the same state.

    Args:
        problem: a name such as `vm`, `module:Class`, or a `Problem`.
        render_mode: `ansi`, `rgb_array`, `human` or None.
        graph: whether the observation also holds the problem's `Graph`; see `make`.
        params: the problem's parameters, if it is given by name.
    """

    metadata = {"render_modes": RENDER_MODES, "render_fps": RENDER_FPS}  # noqa: RUF012
    observation_space: spaces.Space[Any]
    action_space: spaces.Space[Any]

    def __init__(
        self, problem: str | Problem, render_mode: str | None = None, *, graph: bool = False, **params: Any
    ) -> None:
        validate_render_mode(render_mode, RENDER_MODES)
        self.render_mode = render_mode
        self.problem = as_problem(problem, params)
        self.batch = Batch(self.problem, 1)
        self._graphs = GraphObserver(self.batch) if graph else None
        if type(self) in (AllocEnv, TwoStepEnv):  # `make` would not give a user's subclass
            self.spec = env_spec(self.problem, two_step=type(self) is TwoStepEnv, graph=graph, render_mode=render_mode)

        array_space, self.action_space = self._spaces()
        self.observation_space = self._graphs.extend_space(array_space) if self._graphs else array_space
        record_view_number(self.observation_space, self.problem)

        sizes = self.problem.sizes
        self._label = ObjectiveLabel.of(self.problem)
        self._has_one_slot = sizes.slots == 1
        self._is_reset = False
        self._has_ended = False
        self._illegal_actions = IllegalActionCounter()

        # A step takes microseconds, so allocating these arrays every time would be noticeable.
        self._slot_buffer = np.zeros(1, np.int32)
        self._action_buffer = np.zeros((1, 2), np.int32)
        self._empty_observation = Observation.zeros(1, sizes)

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[ObsDict, Info]:
        """Start an episode on a random instance, or with `options={"instance": x}` on the given one."""
        super().reset(seed=None if seed is None else validate_seed(seed))
        instance = instance_option(options or {})

        self.batch.rngs[0] = self.np_random  # NumPy gives a seed s the stream of [s, 0], which is a batch's row 0
        self._start_episode(instance)
        self._is_reset = True
        self._has_ended = False

        obs = self._observe()
        info = self._info(obs, illegal=False)
        if self._graphs:
            self._graphs.discard()
            obs[GRAPH] = self._graphs.observe()
            info[ITEM_REWARDS] = self._graphs.no_item_rewards()[0]

        if self.render_mode == HUMAN:
            self.render()
        return obs, info

    def step(self, action: ArrayLike) -> tuple[ObsDict, float, bool, bool, Info]:
        """Apply an action. Return the observation, the reward, `terminated`, `truncated` and `info`.

        Raises:
            ResetNeeded: no episode has been started, or it has terminated.
        """
        validate_is_reset(self._is_reset)
        if self._has_ended:
            raise ResetNeeded("Expected a call of `reset` before the next `step`: the episode has terminated.")

        outcome = self._apply(action)
        self._has_ended = outcome.terminated.item(0)
        is_illegal = outcome.illegal.item(0)
        self._illegal_actions.add(is_illegal)

        obs = self._observe()
        info = self._info(obs, is_illegal)
        if self._graphs:
            info[ITEM_REWARDS] = self._graphs.after_step(self._has_decided())[0]
            obs[GRAPH] = self._graphs.observe()

        if self.render_mode == HUMAN:
            self.render()
        return obs, outcome.rewards.item(0), outcome.terminated.item(0), outcome.truncated.item(0), info

    def placement_mask(self, slot: int) -> Array:
        """Return the legal placements of a slot, int8 [N * V], in the format that `Discrete.sample` expects."""
        masks: Array = np.zeros((1, self.problem.sizes.placements), np.int8)
        self._slot_buffer[0] = slot
        self.problem.placement_mask(self.batch.state, self._slot_buffer, masks.view(np.bool_), 0, 1)

        mask: Array = masks[0]
        return mask

    def action_masks(self) -> BoolArray:
        """Return the mask for sb3-contrib: [N * V] with one slot, else [S + N * V]. See `conversion.action_masks`."""
        mask: BoolArray = action_masks(self.batch, self.batch.observe().slot_mask)[0]
        return mask

    def render(self) -> Any:
        """Return the instance as text (`ansi`) or as an image, uint8 [height, width, 3] (`rgb_array`).

        Return None if there is no render mode, or in `human` mode, which prints the text instead.
        """
        return render_row(self.batch, 0, self.render_mode)

    def close(self) -> None:
        self.batch.close()

    # `TwoStepEnv` overrides the methods below.

    def _spaces(self) -> tuple[spaces.Dict, spaces.Space[Any]]:
        """Return the space of the observation's arrays, and the action space."""
        return observation_space(self.problem.sizes), action_space(self.problem.sizes)

    def _has_decided(self) -> BoolArray:
        """Return whether the latest step has completed a decision, [1]."""
        return np.ones(1, np.bool_)

    def _start_episode(self, instance: Instance | None) -> None:
        if instance is None:
            self.batch.reset()
        else:
            self.batch.load([instance])

    def _apply(self, action: ArrayLike) -> Outcome:
        # The two common types of action take a fast path, which skips the conversions and checks of `Batch.step`.
        if self._has_one_slot and isinstance(action, (int, np.integer)) and 0 <= action <= MAX_INDEX:
            self._action_buffer[0, 1] = action
        elif not self._has_one_slot and isinstance(action, np.ndarray) and action.shape == (2,):
            self._action_buffer[0] = as_indices(action)
        else:
            return self.batch.step(as_pairs(np.asarray(action)[None], 1, self.problem.sizes))

        self.problem.step(self.batch.state, self._action_buffer, self.batch.outcome, 0, 1)
        return self.batch.outcome

    def _observe(self) -> ObsDict:
        observation = Observation._make(map(np.ndarray.copy, self._empty_observation))
        self.problem.observe(self.batch.state, observation, 0, 1)

        obs = {
            "slots": observation.slots[0],
            "bins": observation.bins[0],
            "context": observation.context[0],
            "slot_mask": observation.slot_mask.view(np.int8)[0],
            "slot_bin": observation.slot_bin[0],
        }
        if self._has_one_slot:
            obs["stage"] = np.full(1, PLACEMENT, np.int8)
            obs["chosen"] = np.zeros(1, np.int32)
            obs["action_mask"] = self.placement_mask(0)  # also puts slot 0 into the buffer
            obs["placements"] = self.batch.placement_features(self._slot_buffer)[0]
        return obs

    def _info(self, obs: ObsDict, illegal: bool) -> Info:
        info = metric_infos(self.problem.metrics(self.batch.state, 0), self._label)
        info["illegal"] = np.array(illegal)
        if "action_mask" in obs:
            info["action_mask"] = obs["action_mask"].copy()
        else:
            info["slot_mask"] = obs["slot_mask"]
        return info


class TwoStepEnv(AllocEnv):
    """A Gymnasium environment that takes the slot and the placement in two steps, each Discrete(max(S, N * V)).

    The observation has four more keys:

    - `stage`: 0 to choose a slot, 1 to choose its placement.
    - `chosen`: the chosen slot, or -1.
    - `placements`: the features of every placement of the chosen slot.
    - `action_mask`: the legal choices, also available from `info` and `action_masks()`.

    A slot outside the mask is accepted, but then no placement is legal, and the penalty comes with the second step.
    Everything else is as in `AllocEnv`.
    """

    def __init__(
        self, problem: str | Problem, render_mode: str | None = None, *, graph: bool = False, **params: Any
    ) -> None:
        super().__init__(problem, render_mode, graph=graph, **params)
        self.two_step = TwoStepBatch(self.batch)

    def action_masks(self) -> BoolArray:
        """Return the legal choices, [max(S, N * V)]."""
        mask: BoolArray = self.two_step.action_masks()[0]
        return mask

    def _spaces(self) -> tuple[spaces.Dict, spaces.Space[Any]]:
        sizes = self.problem.sizes
        return two_step_space(sizes), two_step_actions(sizes, stop_rule_of(self.problem))

    def _has_decided(self) -> BoolArray:
        return self.two_step.is_between_decisions

    def _start_episode(self, instance: Instance | None) -> None:
        if instance is None:
            self.two_step.reset()
        else:
            self.two_step.load([instance])

    def _apply(self, action: ArrayLike) -> Outcome:
        return self.two_step.step(np.asarray(action)[None])

    def _observe(self) -> ObsDict:
        return {name: array[0] for name, array in self.two_step.observe().items()}


def make(
    problem: str | Problem,
    render_mode: str | None = None,
    *,
    two_step: bool | None = None,
    graph: bool = False,
    **params: Any,
) -> AllocEnv:
    """Create a Gymnasium environment. By default its actions are Discrete, with an exact mask in the observation.

    Args:
        problem: a name such as `vm`, `module:Class`, or a `Problem`.
        render_mode: `ansi`, `rgb_array`, `human` or None.
        two_step: whether slot and placement are chosen in two steps, which is the default. If False, an action is a
            (slot, placement) pair, which cannot be masked exactly. A problem with one slot always takes one step.
        graph: whether to add the problem's `Graph` as `obs["graph"]`, and the parts of the reward as
            `info["item_rewards"]`, [S + 1]. Both steps of a decision share their graph, so do not change it in place.
        params: the problem's parameters, if it is given by name; `allocenv list PROBLEM --details` shows them.

    Raises:
        UserError: the problem or render mode is unknown, a parameter is invalid, or there is no graph to add.
    """
    if "autoreset_mode" in params:  # from the spec of a vector environment
        raise UserError(
            "autoreset_mode: a single environment has none. Give it to the vector environment, in vector_kwargs."
        )

    problem = as_problem(problem, params)
    env_class = TwoStepEnv if is_two_step(problem, two_step) else AllocEnv
    return env_class(problem, render_mode, graph=graph)


# `gym.make` reads the render modes from its entry point, and adds a mode `MODE_list` for each.
make.metadata = AllocEnv.metadata  # type: ignore[attr-defined]


def instance_option(options: dict[str, Any]) -> Instance | None:
    """Return the `instance` reset option, if given. Raises UserError for any other option."""
    unknown_options = sorted(options.keys() - {"instance"})
    if unknown_options:
        raise UserError(f"Expected only the reset option 'instance', got {', '.join(unknown_options)}.")
    return options.get("instance")
