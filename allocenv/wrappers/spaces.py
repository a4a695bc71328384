"""Thin adapters over one `Batch`: Gymnasium (`single`, `vector`), SB3 and PettingZoo; they hold no problem rules.

Here is what all of them share: spaces, which depend only on the sizes of a problem, masks, `info` dictionaries, seeds,
and actions in two steps.

Infos are flat, with NumPy values, so that every tool can stack them: Gymnasium's vector environments make an array of
each key, TorchRL a tensor. A flag is an array of shape (), since Gymnasium would store other NumPy booleans as objects.
"""

from typing import Any

import numpy as np
from gymnasium import spaces

from allocenv.core import Sizes

# Features are scaled to about [-1, 1]. The bound is finite because environment checkers reject infinity.
FEATURE_BOUND = 1000.0


def observation_space(sizes: Sizes) -> spaces.Dict:
    """Return the space of one instance's observation; with one slot, it also describes that slot's placements."""
    if sizes.slots > 1:
        return state_space(sizes)
    return spaces.Dict({**state_space(sizes), **_choice_spaces(sizes)})


def _choice_spaces(sizes: Sizes) -> dict[str, spaces.Space[Any]]:
    return {
        "placements": features(sizes.placements, sizes.placement_features),
        "action_mask": spaces.MultiBinary(n_choices(sizes)),
    }


def state_space(sizes: Sizes) -> spaces.Dict:
    """Return the space of the arrays of `Observation`, for one instance."""
    return spaces.Dict(
        {
            "slots": features(sizes.slots, sizes.slot_features),
            "bins": features(sizes.bins, sizes.bin_features),
            "context": features(sizes.context),
            "slot_mask": spaces.MultiBinary(sizes.slots),
            "slot_bin": spaces.Box(-1, sizes.bins - 1, (sizes.slots,), np.int32),
        }
    )


def features(*shape: int) -> spaces.Box:
    """Return a space of float32 features."""
    return spaces.Box(-FEATURE_BOUND, FEATURE_BOUND, shape, np.float32)


def action_space(sizes: Sizes) -> spaces.MultiDiscrete | spaces.Discrete:
    """Return the space of pairs (slot, placement), or of placements alone if there is one slot."""
    if sizes.slots == 1:
        return spaces.Discrete(sizes.placements)
    return spaces.MultiDiscrete([sizes.slots, sizes.placements])


def n_choices(sizes: Sizes) -> int:
    """Return the number of actions; at either stage only the first S or N * V can be legal."""
    return max(sizes.slots, sizes.placements)


def two_step_space(sizes: Sizes) -> spaces.Dict:
    """Return the observation space of one instance, with the progress of its two-step action."""
    return spaces.Dict(
        {
            **state_space(sizes),
            "stage": spaces.MultiBinary(1),
            "chosen": spaces.Box(-1, sizes.slots - 1, (1,), np.int32),
            **_choice_spaces(sizes),
        }
    )
