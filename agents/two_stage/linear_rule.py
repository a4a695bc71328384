"""The linear network as a `LinearRule`, which takes the same most likely actions in compiled code."""

from functools import cache
from typing import Any, NamedTuple

import numpy as np
import torch

from allocenv.agents.nn.changes import is_unchanged
from allocenv.agents.nn.definitions import LINEAR_NETWORK
from allocenv.agents.nn.feature_inputs import inputs_of
from allocenv.agents.two_stage.decoding import Decodable, LogitScorer
from allocenv.core import Observation, Sizes
from allocenv.core.solving.linear_rule import LinearRule


class NetworkWithRule(NamedTuple):
    """A linear network with fixed weights. Its logits come from torch, and whole episodes from its rule."""

    in_torch: Decodable
    rule: LinearRule

    def scorer(self, obs: Observation) -> LogitScorer:
        """Return a scorer for observations of this shape."""
        return self.in_torch.scorer(obs)

    def compiled_network(self, sizes: Sizes) -> LinearRule | None:
        """Return the rule, if it suits these sizes. As in the network, its products count only for a single slot."""
        rule = self.rule
        n_weights = (len(rule.slot), len(rule.target), len(rule.placement))
        if n_weights != (sizes.slot_features, sizes.bin_features, sizes.placement_features):
            return None
        return rule if sizes.slots == 1 else rule._replace(products=rule.products[:0])


def with_rule(network: Any, in_torch: Decodable) -> Decodable:
    """Add the rule to a frozen `LinearNetwork`, unless its code has been changed or it scales a user's features."""
    widths = network.widths
    if inputs_of(network) is not None or not is_unchanged(network, LINEAR_NETWORK, lambda: _build_original(widths)):
        return in_torch

    weights = {name: network.scale * weight.cpu().numpy() for name, weight in network.state_dict().items()}
    slot, holder = np.split(weights["slot_weights"][0], [widths.slot_features])
    placement, target = np.split(weights["placement_weights"][0], [widths.placement_features])
    return NetworkWithRule(in_torch, LinearRule(slot, holder, placement, target, weights["product_weights"]))


@cache
def _build_original(widths: Any) -> Any:
    with torch.random.fork_rng(devices=[]):
        return LINEAR_NETWORK.original.LinearNetwork(widths)
