"""The observation and action spaces of an environment, derived from the problem's `Sizes`.

S is the number of slots, N of bins, V of variants, and P of features per placement.
"""

from typing import Any

import numpy as np
from gymnasium import spaces

from allocenv.core import Sizes

# Features are scaled to about [-1, 1]. The bound is finite because environment checkers reject infinity.
FEATURE_BOUND = 1000.0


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
    """Return the observation space of one instance. With one slot, it also describes that slot's placements."""
    if sizes.slots > 1:
        return state_space(sizes)
    return spaces.Dict({**state_space(sizes), **_placement_spaces(sizes)})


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
            **_placement_spaces(sizes),
        }
    )


def n_choices(sizes: Sizes) -> int:
    """Return the size of the two-step action space. Depending on the stage, the first S or N * V can be legal."""
    return max(sizes.slots, sizes.placements)


def _placement_spaces(sizes: Sizes) -> dict[str, spaces.Space[Any]]:
    return {
        "placements": _feature_space(sizes.placements, sizes.placement_features),
        "action_mask": spaces.MultiBinary(n_choices(sizes)),
    }


def _feature_space(*shape: int) -> spaces.Box:
    return spaces.Box(-FEATURE_BOUND, FEATURE_BOUND, shape, np.float32)
