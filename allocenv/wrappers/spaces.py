"""The observation and action spaces of an environment, derived from the problem's `Sizes`.

S is the number of slots, N of bins, V of variants, and P of features per placement.
"""

from typing import Any

import numpy as np
from gymnasium import spaces

from allocenv.core import Problem, Sizes
from allocenv.core.problem.interface import view_number_of

# A user's features may have any unit. The bound is finite because environment checkers reject infinity.
FEATURE_BOUND = 1e12

_VIEW_ATTRIBUTE = "allocenv_view"

# The values of `stage`: what is chosen next
SLOT = 0
PLACEMENT = 1

#: The slot that stops or waits (-1 for the last, at any size), and the probability that it must exceed to be taken.
#: It is a plain tuple, so that a model that Stable-Baselines3 has stored needs no class of ours.
type StopRule = tuple[int, float]
NO_STOP_RULE: StopRule = (-1, 0.0)


def state_space(sizes: Sizes) -> spaces.Dict:
    """Return the space that describes one row of an `Observation`."""
    return spaces.Dict(
        {
            "slots": _feature_space(sizes.slots, sizes.slot_features),
            "bins": _feature_space(sizes.bins, sizes.bin_features),
            "context": _feature_space(sizes.context),
            "slot_mask": spaces.MultiBinary(sizes.slots),
            "slot_bin": spaces.Box(-1, sizes.bins - 1, (sizes.slots,), np.int32),
        }
    )


def observation_space(sizes: Sizes) -> spaces.Dict:
    """Return the observation space of one instance, if an action takes one step.

    With one slot, the action is its placement, and the observation is that of the second stage of the two-step form.
    """
    return state_space(sizes) if sizes.slots > 1 else two_step_space(sizes)


def record_view_number(space: spaces.Space[Any], problem: Problem) -> None:
    """Note the problem's `view` in its observation space, which Stable-Baselines3 stores with a model."""
    vars(space)[_VIEW_ATTRIBUTE] = view_number_of(problem)


def recorded_view_number(space: spaces.Space[Any]) -> int | None:
    """Return the view that `record_view_number` has noted, if any."""
    view: int | None = getattr(space, _VIEW_ATTRIBUTE, None)
    return view


def action_space(sizes: Sizes) -> spaces.MultiDiscrete | spaces.Discrete:
    """Return the space of (slot, placement) pairs, or of placements alone if there is one slot."""
    if sizes.slots == 1:
        return spaces.Discrete(sizes.placements)
    return spaces.MultiDiscrete([sizes.slots, sizes.placements])


def two_step_space(sizes: Sizes) -> spaces.Dict:
    """Return the observation space of one instance in the two-step form."""
    return spaces.Dict(
        {
            **state_space(sizes),
            "stage": spaces.MultiBinary(1),
            "chosen": spaces.Box(-1, sizes.slots - 1, (1,), np.int32),
            "placements": _feature_space(sizes.placements, sizes.placement_features),
            "action_mask": spaces.MultiBinary(n_choices(sizes)),
        }
    )


def two_step_actions(sizes: Sizes, stop_rule: StopRule) -> spaces.Discrete:
    """Return the action space of the two-step form. A policy finds the problem's `stop_rule` in it."""
    space: spaces.Discrete = spaces.Discrete(n_choices(sizes))
    space.stop_rule = stop_rule  # type: ignore[attr-defined]
    return space


def stop_rule_of(problem: Problem) -> StopRule:
    """Return the rule by which a policy's most likely actions include the problem's `noop_action`."""
    slot, _ = problem.noop_action
    return -1 if slot == problem.sizes.slots - 1 else int(slot), float(problem.min_stop_probability)


def n_choices(sizes: Sizes) -> int:
    """Return the size of the two-step action space. Depending on the stage, the first S or N * V can be legal."""
    return max(sizes.slots, sizes.placements)


def _feature_space(*shape: int) -> spaces.Box:
    return spaces.Box(-FEATURE_BOUND, FEATURE_BOUND, shape, np.float32)
