"""Two-stage network: an encoder that follows which bin holds which slot, and a head for each stage.

The idea is VMR2L's (EuroSys 2025, section 4): attention within the tree of a bin and its slots, a global view, and
first a slot, then a placement under its mask. Here the cost is linear: a slot attends to its own bin, a bin to its own
slots, and a few learned queries to all bins. The weights do not depend on the number of slots or bins.

What depends on one tree only (`Trees`) is kept apart from the global view, which enters late and cheaply: after an
action, only the trees that it touched are encoded again. Slots are many, so linear layers that follow each other are
multiplied out before they are applied to slots; `tests/reference/two_stage_reference.py` has them one by one.

This is the form that learns, in imitation or in SB3's PPO. Trained weights act through the same network as kernels
(`inference.py`).

Shapes: B instances, S slots, N bins, L placements (N * V), D width, Q queries.
"""

import warnings
from collections.abc import Mapping
from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import linear, pad

from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, Widths
from allocenv.agents.two_stage.decoding import Decodable
from allocenv.agents.two_stage.inference import CLIP, FORBIDDEN, FrozenNetwork


class Trees(NamedTuple):
    """Encodings that depend only on a bin and its own slots."""

    embedded: Tensor  # [B, S, D]  hidden units of `embed_slot`
    updated: Tensor  # [B, S, D]  hidden units of `update_slot`
    bins: Tensor  # [B, N, D]


class Encoding(NamedTuple):
    """Input of the heads."""

    trees: Trees
    whole: Tensor  # [B, D]  the global view


class TwoStageNetwork(BaseTwoStageNetwork):
    """The built-in network of the two-stage agent: attention between each bin and its slots, and a global view.

    Args:
        widths: numbers of features in the observation.
        width: units of each hidden layer.
        n_queries: number of learned queries that summarise the bins.

    Source: Ding et al., "VMR2L", EuroSys 2025, section 4.
    """

    def __init__(self, widths: Widths, width: int = 64, n_queries: int = 8) -> None:
        super().__init__(widths)
        self.width = width
        self.n_queries = n_queries
        self.embed_slot = mlp(widths.slot_features, width, width)
        self.embed_bin = mlp(widths.bin_features, width, width)
        self.slot_key_value = nn.Linear(width, 2 * width)
        self.bin_query = nn.Linear(width, width)
        self.update_bin = mlp(2 * width, width, width)
        self.update_slot = mlp(2 * width, width, width)
        self.queries = nn.Parameter(torch.randn(n_queries, width) / width**0.5)
        self.bin_key_value = nn.Linear(width, 2 * width)
        self.view = mlp((n_queries + 1) * width + widths.context, width, width)
        self.slot_hidden = nn.Linear(width, width)
        self.slot_view = nn.Linear(width, width)
        self.slot_out = nn.Linear(width, 1)
        with warnings.catch_warnings():  # a problem need not have placement features
            warnings.filterwarnings("ignore", "Initializing zero-element")
            self.place_features = nn.Linear(widths.placement_features, width)
        self.place_bin = nn.Linear(width, width)
        self.place_slot = nn.Linear(width, width)
        self.place_view = nn.Linear(width, width)
        self.place_mix = nn.Linear(width, width)
        self.place_out = nn.Linear(width, 1)
        self.value_out = mlp(width, width, 1)

    def for_decoding(self) -> Decodable:
        if type(self) is not TwoStageNetwork:  # the kernels would ignore what a subclass changes
            return super().for_decoding()
        return FrozenNetwork.of({name: weight.cpu().numpy() for name, weight in self.state_dict().items()})

    def encode(self, obs: Mapping[str, Tensor]) -> Encoding:
        trees = self.encode_trees(obs["slots"], obs["bins"], obs["slot_bin"])
        return Encoding(trees, self.encode_whole(trees, real_bins(obs["bins"]), obs["context"]))

    def encode_trees(self, slots: Tensor, bins: Tensor, slot_bin: Tensor) -> Trees:
        """Encode slots [B, S, F] and bins [B, N, G]; slot_bin [B, S] is the bin that holds each slot, or -1."""
        (n, n_bins), d = bins.shape[:2], self.width
        rows = n_bins * torch.arange(n, device=bins.device)[:, None]
        owner = (slot_bin.long() + rows).where(slot_bin >= 0, n * n_bins).flatten()  # a spare row for those without

        def of_owner(x: Tensor) -> Tensor:
            return pad(x, (0, 0, 0, 1)).index_select(0, owner)

        def per_bin(x: Tensor) -> Tensor:
            return x.new_zeros(n * n_bins + 1, x.shape[1]).index_add_(0, owner, x)[:-1]

        (embed, embed_out), (update, _) = _layers(self.embed_slot), _layers(self.update_slot)
        slot, bin_ = embed(slots.flatten(0, 1)).relu_(), self.embed_bin(bins.flatten(0, 1))
        key, value = (self.slot_key_value.weight @ embed_out.weight).chunk(2)
        key_bias, value_bias = self.slot_key_value(embed_out.bias).chunk(2)
        query = self.bin_query(bin_) / d**0.5
        score = (of_owner(query @ key) * slot).sum(1, keepdim=True) + of_owner(query @ key_bias[:, None])
        weight = score.clamp(-CLIP, CLIP).exp()
        total = per_bin(weight)
        message = linear(per_bin(slot * weight) / total.clamp_min(1e-6), value, value_bias) * (total > 0)
        bin_ = bin_ + self.update_bin(torch.cat([bin_, message], 1))
        own, above = update.weight.chunk(2, 1)
        updated = of_owner(linear(bin_, above)).add_(own @ embed_out.bias + update.bias)
        updated = updated.addmm_(slot, (own @ embed_out.weight).T).relu_()
        return Trees(*(each.view(n, -1, d) for each in (slot, updated, bin_)))

    def encode_whole(self, trees: Trees, real: Tensor, context: Tensor) -> Tensor:
        """Return the global view [B, D] of the real bins [B, N] and the context [B, C]."""
        key, value = self.bin_key_value.weight.chunk(2)  # the keys' bias does not change the softmax
        score = linear(trees.bins, self.queries @ key / self.width**0.5).transpose(1, 2)
        weight = score.masked_fill(~real[:, None], FORBIDDEN).softmax(-1)
        views = linear(weight @ trees.bins, value, self.bin_key_value.bias[self.width :]).flatten(1)
        mean = (trees.bins * real[..., None]).sum(1) / real.sum(1, keepdim=True).clamp_min(1)
        whole: Tensor = self.view(torch.cat([views, mean, context], -1))
        return whole

    def slot_logits(self, encoding: Encoding) -> Tensor:
        trees, whole = encoding
        embed, update, layer = _layers(self.embed_slot)[1], _layers(self.update_slot)[1], self.slot_hidden
        hidden = linear(trees.embedded.flatten(0, 1), layer.weight @ embed.weight)
        hidden = hidden.addmm_(trees.updated.flatten(0, 1), (layer.weight @ update.weight).T).view_as(trees.updated)
        shared = self.slot_view(whole) + layer(embed.bias + update.bias)
        logits: Tensor = self.slot_out((hidden + shared[:, None]).relu_()).squeeze(-1)
        return logits

    def placement_logits(self, encoding: Encoding, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        trees, whole = encoding
        at = torch.arange(len(chosen), device=chosen.device), chosen
        slot = self.embed_slot[2](trees.embedded[at]) + self.update_slot[2](trees.updated[at])
        about_bin = self.place_bin(trees.bins) + (self.place_slot(slot) + self.place_view(whole))[:, None]  # [B, N, D]
        legal, variants = mask.flatten().nonzero()[:, 0], mask.shape[1] // about_bin.shape[1]
        about = self.place_features(features[mask]) + about_bin.flatten(0, 1).index_select(0, legal // variants)
        logits = self.place_out(self.place_mix(about.relu_()).relu_())
        return whole.new_full(mask.shape, FORBIDDEN).masked_scatter(mask, logits)

    def value(self, encoding: Encoding) -> Tensor:
        value: Tensor = self.value_out(encoding.whole).squeeze(-1)
        return value


def real_bins(bins: Tensor) -> Tensor:
    """Return the mask [B, N] of bins [B, N, G] that are not padding, i.e. have a feature other than zero."""
    return (bins != 0).any(-1)


def mlp(wide: int, hidden: int, out: int) -> nn.Sequential:
    """Return an MLP with two layers."""
    return nn.Sequential(nn.Linear(wide, hidden), nn.ReLU(), nn.Linear(hidden, out))


def _layers(mlp: nn.Sequential) -> list[nn.Linear]:
    return [layer for layer in mlp if isinstance(layer, nn.Linear)]
