"""`FeatureInputs` in front of the features extractors of any Stable-Baselines3 policy."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from stable_baselines3.common.policies import BaseModel, BasePolicy
from torch import nn

from allocenv.agents.nn.feature_inputs import FeatureInputs, attach_inputs, inputs_of


@dataclass(frozen=True)
class PolicyWithInputs:
    """It takes the place of a policy's class. So a model that a callback saves keeps the layer too."""

    policy_class: Callable[..., BasePolicy]
    inputs: FeatureInputs

    @property
    def __name__(self) -> str:
        """The name of the class, by which SB3's on-policy algorithms recommend a device."""
        return getattr(self.policy_class, "__name__", type(self.policy_class).__name__)

    def __call__(self, *arguments: Any, **keywords: Any) -> BasePolicy:
        policy = self.policy_class(*arguments, **keywords)
        inputs = deepcopy(self.inputs)
        for extractor in _extractors(policy):
            attach_inputs(extractor, inputs)
            extractor.register_forward_pre_hook(_read_features)
        return policy


def policy_inputs(policy: BasePolicy) -> FeatureInputs | None:
    """Return the layer of a policy that `PolicyWithInputs` has built; None for any other."""
    return next(map(inputs_of, _extractors(policy)), None)


def _extractors(policy: BasePolicy) -> list[nn.Module]:
    """Return each extractor once: those of the actor and the critic, or those of a Q-network and its target."""
    models = [module for module in policy.modules() if isinstance(module, BaseModel)]
    children = (child for model in models for name, child in model.named_children() if "features_extractor" in name)
    return list(dict.fromkeys(children))


def _read_features(extractor: nn.Module, arguments: tuple[Any, ...]) -> tuple[Any, ...]:
    inputs = inputs_of(extractor)
    assert inputs is not None

    obs, *others = arguments
    return inputs.on_arrays(obs), *others
