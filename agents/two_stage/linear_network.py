"""A two-stage policy without hidden layers, which shows what a network adds to a problem's features.

Shapes: B instances, S slots, N bins, L placements; F, G, C and P features of a slot, a bin, the context and a
placement.
"""

from collections.abc import Mapping

import torch
from torch import Tensor, nn

from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, Widths
from allocenv.agents.two_stage.decoding import Decodable
from allocenv.agents.two_stage.linear_rule import with_rule

DEFAULT_SCALE = 15.0  # from 5 to 25, the validation scores of three tasks were much the same

type _Observation = Mapping[str, Tensor]


class LinearNetwork(BaseTwoStageNetwork):
    """A policy whose logit of a slot or a placement is a weighted sum of its own features and those of its bin.

    If there is only one slot, as in storage placement, its features have no part in the first stage. Added to the logit
    of every placement, they would cancel in the second too. They then enter as products with the features of each bin.

    It starts as uniformly random play. The critic has a hidden layer, but no part in choosing an action.

    Args:
        widths: the feature counts.
        scale: a factor on the logits. A step of the optimiser moves a weight by about the learning rate, and without
            hidden layers to multiply that, the policy would still be nearly random after a short training.
    """

    def __init__(self, widths: Widths, scale: float = DEFAULT_SCALE) -> None:
        super().__init__(widths)
        self.scale = scale

        # These are matrices of one row, because SOAP preconditions only matrices.
        self.slot_weights = nn.Parameter(torch.zeros(1, widths.slot_features + widths.bin_features))
        self.placement_weights = nn.Parameter(torch.zeros(1, widths.placement_features + widths.bin_features))

        self.product_weights = nn.Parameter(torch.zeros(widths.slot_features, widths.bin_features))

        n_critic_inputs = widths.slot_features + widths.bin_features + widths.context
        self.critic = nn.Sequential(nn.Linear(n_critic_inputs, DEFAULT_WIDTH), nn.ReLU(), nn.Linear(DEFAULT_WIDTH, 1))

    def encode(self, obs: _Observation) -> _Observation:
        return obs

    def slot_logits(self, encoding: _Observation) -> Tensor:
        own_weights, bin_weights = self.slot_weights[0].tensor_split([self.widths.slot_features])
        holders = encoding["slot_bin"]

        holder_terms = (encoding["bins"] @ bin_weights).gather(1, holders.clamp(min=0)) * (holders >= 0)
        return self.scale * (encoding["slots"] @ own_weights + holder_terms)

    def placement_logits(self, encoding: _Observation, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        own_weights, bin_weights = self.placement_weights[0].tensor_split([self.widths.placement_features])
        slots = encoding["slots"]
        bins = encoding["bins"]

        bin_terms = bins @ bin_weights
        if slots.shape[1] == 1:
            bin_terms = bin_terms + (slots @ self.product_weights * bins).sum(dim=2)

        n_variants = features.shape[1] // bins.shape[1]
        return self.scale * (features @ own_weights + bin_terms.repeat_interleave(n_variants, dim=1))

    def value(self, encoding: _Observation) -> Tensor:
        summary = [_mean_of_rows(encoding["slots"]), _mean_of_rows(encoding["bins"]), encoding["context"]]
        values: Tensor = self.critic(torch.cat(summary, dim=1))[:, 0]
        return values

    def for_decoding(self) -> Decodable:
        return with_rule(self, super().for_decoding())


def _mean_of_rows(features: Tensor) -> Tensor:
    """Return the mean [B, F] of features [B, n, F]. Rows of zeros are padding, and do not count."""
    n_rows = features.any(dim=2).sum(dim=1, keepdim=True)
    return features.sum(dim=1) / n_rows.clamp(min=1)
