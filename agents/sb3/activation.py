"""Refusing `activation_fn` for the set policies, in which it would have no effect.

Stable-Baselines3 applies it only in the layers of `net_arch`, and these policies have none.
"""

import traceback
from collections.abc import Mapping
from typing import Any

from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BaseModel
from torch import nn

from allocenv.utils.errors import UserError

ACTIVATION = "activation_fn"

# These build a policy from saved arguments through its constructor, which has no other way to tell. A policy saves
# its `activation_fn` even if nobody has chosen one.
_LOADERS = {BaseAlgorithm.load.__code__, BaseModel.load.__code__}


def validate_activation(policy_name: str, policy_kwargs: Mapping[str, Any]) -> None:
    """Raise UserError if a new set policy is given another activation than its own. A saved one still loads."""
    if policy_kwargs.get(ACTIVATION, nn.ReLU) is nn.ReLU:
        return
    if any(frame.f_code in _LOADERS for frame, _ in traceback.walk_stack(None)):
        return

    raise UserError(
        f"{policy_name}: {ACTIVATION} in policy_kwargs would have no effect, since SetExtractor always uses ReLU. "
        "Leave it out. For another activation, subclass allocenv.SetExtractor, and pass that as "
        "features_extractor_class."
    )


def without_activation(policy_kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments with which a set policy that is already trained can be built again."""
    return {name: value for name, value in policy_kwargs.items() if name != ACTIVATION}
