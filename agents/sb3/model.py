"""A trained Stable-Baselines3 model as an agent, from memory or from its .zip file."""

import copy
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.save_util import load_from_zip_file
from stable_baselines3.common.torch_layers import CombinedExtractor
from stable_baselines3.common.utils import ConstantSchedule
from stable_baselines3.common.vec_env import VecNormalize

from allocenv.agents.acting import Agent, Observations
from allocenv.agents.shapes import describe_shapes, shape_mismatch
from allocenv.core import Array, Problem, Sizes
from allocenv.utils.errors import InputError
from allocenv.wrappers.spaces import n_choices, observation_space, two_step_space


class SB3Model(Agent):
    """The policy of an SB3 model. If its weights allow that, it also acts on instances of other sizes.

    Args:
        network: the model's policy.
        arguments: the `policy_kwargs` that it was built with.
        normalizer: the statistics of observations, if it was trained under `VecNormalize`.

    Raises:
        ValueError: it was not trained on allocenv's observations.
    """

    def __init__(
        self, network: BasePolicy, arguments: Mapping[str, Any], name: str, normalizer: VecNormalize | None = None
    ) -> None:
        super().__init__(name)
        space = network.observation_space
        if not isinstance(space, spaces.Dict):
            advice = "If it was trained under a wrapper, pass a function that transforms the observation and calls it."
            raise shape_mismatch(name, f"one array {space.shape}", "a dictionary of arrays", advice)

        self.network = network
        self.arguments = arguments
        self.normalizer = normalizer
        self.space = space
        self._resized: dict[Sizes, BasePolicy] = {}

        if isinstance(network.action_space, spaces.MultiDiscrete):
            self.two_step = False
        elif "stage" in space.spaces:
            self.two_step = True

    @classmethod
    def of(cls, model: BaseAlgorithm, name: str) -> "SB3Model":
        """Return the agent of a model in memory."""
        return cls(model.policy, model.policy_kwargs, name, copy.copy(model.get_vec_normalize_env()))

    @classmethod
    def read(cls, file: Path) -> "SB3Model":
        """Read what `model.save` wrote. The file holds pickles, so reading it can run any code.

        Raises:
            InputError: the file is damaged, or names a class that cannot be imported.
        """
        try:
            data, parameters, _ = load_from_zip_file(file, device="cpu")
            if data is None:
                raise ValueError("no model in the archive")
            arguments = data["policy_kwargs"]
            network = _build(data["policy_class"], data["observation_space"], data["action_space"], arguments)
            network.load_state_dict(parameters["policy"])  # type: ignore[arg-type]
        except Exception as error:  # unpickling can raise anything
            expected = "a file of model.save() whose policy classes can be imported"
            raise InputError(str(file), "content", f"{type(error).__name__}: {error}", expected) from error

        # Only VecNormalize makes an on-policy model keep the original observation.
        if data.get("_last_original_obs") is not None and "buffer_size" not in data:
            raise ValueError(
                f"{file} was trained under VecNormalize, whose statistics it does not hold. Load it with that "
                "environment, as in PPO.load(FILE, VecNormalize.load(...)), and pass the model."
            )
        return cls(network, arguments, file.stem)

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        network = self._network_for(obs)
        inputs: Any = {key: obs[key] for key in self.space}
        if self.normalizer is not None:
            inputs = self.normalizer.normalize_obs(inputs)

        masks = {"action_masks": self._masks(obs)} if isinstance(network, MaskableActorCriticPolicy) else {}
        return network.predict(inputs, state, episode_start, deterministic, **masks)

    def has_fixed_sizes(self, problem: Problem) -> bool:
        return any(isinstance(module, CombinedExtractor) for module in self.network.modules())

    def _masks(self, obs: Observations) -> Array:
        """Return what the environment's `action_masks()` would."""
        if isinstance(self.network.action_space, spaces.MultiDiscrete):
            n_placements = int(self.network.action_space.nvec[1])
            return np.pad(obs["slot_mask"], ((0, 0), (0, n_placements)), constant_values=1).astype(bool)
        return obs["action_mask"].astype(bool)

    def _network_for(self, obs: Observations) -> BasePolicy:
        """Return the policy, built anew around the same weights if the numbers of slots or bins differ."""
        if all(key in obs and obs[key].shape[1:] == part.shape for key, part in self.space.items()):
            return self.network

        error = shape_mismatch(self.name, describe_shapes(self.space.spaces), describe_shapes(obs, batched=True))
        if set(obs) != set(self.space) or self.two_step is False:
            raise error
        if self.normalizer is not None and self.normalizer.norm_obs:
            raise error

        sizes = _sizes_of(obs)
        if sizes not in self._resized:
            space = two_step_space(sizes) if self.two_step else observation_space(sizes)
            network = _build(type(self.network), space, spaces.Discrete(n_choices(sizes)), self.arguments)
            try:
                network.load_state_dict(self.network.state_dict(), assign=True)
            except RuntimeError:
                raise error from None
            self._resized[sizes] = network
        return self._resized[sizes]


def _build(
    policy_class: Any, space: spaces.Space[Any], action_space: spaces.Space[Any], arguments: Mapping[str, Any]
) -> BasePolicy:
    with torch.random.fork_rng(devices=[]):  # the caller may be in the middle of a training
        network: BasePolicy = policy_class(space, action_space, ConstantSchedule(0.0), **arguments)
    return network


def _sizes_of(obs: Observations) -> Sizes:
    _, n_slots, slot_features = obs["slots"].shape
    _, n_bins, bin_features = obs["bins"].shape
    _, n_placements, placement_features = obs["placements"].shape
    _, context = obs["context"].shape
    return Sizes(n_slots, n_bins, n_placements // n_bins, slot_features, bin_features, context, placement_features)
