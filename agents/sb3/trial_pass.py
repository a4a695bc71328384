"""Trial passes through a features extractor, which size its lazy layers and find the keys that it ignores."""

import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import torch
from gymnasium import spaces
from stable_baselines3.common.preprocessing import preprocess_obs
from torch import nn

from allocenv.agents.nn.initialisation import initialise_lazy_layers, trial_mode
from allocenv.core import Observation
from allocenv.wrappers.spaces import PLACEMENT

_OWN_KEYS = {*Observation._fields, "stage", "chosen", "placements", "action_mask"}


def build_extractor(extractor_class: Callable[..., nn.Module], space: spaces.Dict, **kwargs: Any) -> nn.Module:
    """Build an extractor whose weights all have their shapes, which SB3 needs to initialise and to copy them.

    Warns of each key that a wrapper has added to the observation, and that the extractor does not read.
    """
    extractor = extractor_class(space, **kwargs)
    initialise_lazy_layers(extractor, lambda: extractor(_blank_observations(space)))

    for key in sorted(space.keys() - _OWN_KEYS):
        obs = _blank_observations(space)
        del obs[key]
        with trial_mode(extractor), suppress(KeyError):
            extractor(obs)
            advice = "Append it to `context`, `slots` or `bins`, or read it in a subclass"
            warnings.warn(f"{type(extractor).__name__} ignores the observation's key {key!r}. {advice}.", stacklevel=2)
    return extractor


def _blank_observations(space: spaces.Dict) -> Any:
    """Return an observation of zeros for each stage, as SB3 passes them to an extractor."""
    obs = {key: torch.zeros(2, *(part.shape or ())) for key, part in space.items()}
    obs["stage"][1] = PLACEMENT
    obs["action_mask"][:, 0] = 1
    return preprocess_obs(obs, space)
