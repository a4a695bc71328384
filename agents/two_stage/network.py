"""The two-stage network: an encoder that follows the slot-to-bin assignment, and a head for each stage.

The design follows VMR2L (EuroSys 2025, section 4): attention within each tree (a bin and its slots), a global view, and
a slot choice followed by a masked placement choice. The weights do not depend on the number of slots or bins.

Three things keep it fast:

- The cost is linear. A slot attends to its own bin, a bin to its own slots, and a few learned queries to all bins.
- Per-tree encodings (`Trees`) are separate from the global view, so an action only invalidates the trees it touched.
- Consecutive linear layers are multiplied together before being applied to the many slots. See
  `tests/reference/two_stage_reference.py` for the unfused version.

This torch module is used for imitation and PPO. Inference runs the same network as compiled kernels (`inference.py`).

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
from allocenv.agents.two_stage.inference import FrozenNetwork
from allocenv.agents.two_stage.kernels import CLIP, FORBIDDEN


class Trees(NamedTuple):
    """Encodings that depend only on a bin and its own slots."""

    embedded: Tensor  # [B, S, D]  hidden units of `embed_slot`
    updated: Tensor  # [B, S, D]  hidden units of `update_slot`
    bins: Tensor  # [B, N, D]


class Encoding(NamedTuple):
    """Input of the heads."""

    trees: Trees
    global_view: Tensor  # [B, D]


class TwoStageNetwork(BaseTwoStageNetwork):
    """The built-in network of the two-stage agent: attention between each bin and its slots, and a global view.

    Args:
        widths: the observation's feature counts.
        width: the number of units per hidden layer.
        n_queries: the number of learned queries that summarise the bins.

    Source: Ding et al., "VMR2L", EuroSys 2025, section 4.
    """

    def __init__(self, widths: Widths, width: int = 64, n_queries: int = 8) -> None:
        super().__init__(widths)
        self.width = width
        self.n_queries = n_queries

        # Trees
        self.embed_slot = mlp(widths.slot_features, width, width)
        self.embed_bin = mlp(widths.bin_features, width, width)
        self.slot_key_value = nn.Linear(width, 2 * width)
        self.bin_query = nn.Linear(width, width)
        self.update_bin = mlp(2 * width, width, width)
        self.update_slot = mlp(2 * width, width, width)

        # Global view
        self.queries = nn.Parameter(torch.randn(n_queries, width) / width**0.5)
        self.bin_key_value = nn.Linear(width, 2 * width)
        self.view = mlp((n_queries + 1) * width + widths.context, width, width)

        # Stage one: the slot
        self.slot_hidden = nn.Linear(width, width)
        self.slot_view = nn.Linear(width, width)
        self.slot_out = nn.Linear(width, 1)

        # Stage two: its placement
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
        return Encoding(trees, self.encode_global_view(trees, real_bin_mask(obs["bins"]), obs["context"]))

    def encode_trees(self, slots: Tensor, bins: Tensor, slot_bin: Tensor) -> Trees:
        """Encode slots [B, S, F] and bins [B, N, G]; `slot_bin` [B, S] is the bin that holds each slot, or -1."""
        n_rows, n_bins = bins.shape[:2]
        membership = _Membership(slot_bin, n_bins)
        embed_in, embed_out = _linear_layers(self.embed_slot)
        update_in, _ = _linear_layers(self.update_slot)

        embedded = embed_in(slots.flatten(0, 1)).relu_()  # [B S, D]
        bin_encodings = self.embed_bin(bins.flatten(0, 1))  # [B N, D]

        # Each bin attends to its own slots.
        message = self._attend_to_slots(bin_encodings, embedded, membership)
        bin_encodings = bin_encodings + self.update_bin(torch.cat([bin_encodings, message], 1))

        # Each slot reads its own bin. This is `update_in(cat([embed_out(embedded), its bin]))`.
        from_slot, from_bin = update_in.weight.chunk(2, 1)
        updated = membership.bin_of_each_slot(linear(bin_encodings, from_bin))
        updated = updated.add_(from_slot @ embed_out.bias + update_in.bias)
        updated = updated.addmm_(embedded, (from_slot @ embed_out.weight).T).relu_()

        shape = (n_rows, -1, self.width)
        return Trees(embedded.view(shape), updated.view(shape), bin_encodings.view(shape))

    def _attend_to_slots(self, bins: Tensor, embedded: Tensor, membership: "_Membership") -> Tensor:
        """Return the message [B N, D] that each bin gets from its slots' hidden units [B S, D]; zero if it has none."""
        _, embed_out = _linear_layers(self.embed_slot)
        key, value = (self.slot_key_value.weight @ embed_out.weight).chunk(2)
        key_bias, value_bias = self.slot_key_value(embed_out.bias).chunk(2)
        query = self.bin_query(bins) / self.width**0.5

        scores = (membership.bin_of_each_slot(query @ key) * embedded).sum(1, keepdim=True)
        scores = scores + membership.bin_of_each_slot(query @ key_bias[:, None])
        attention = scores.clamp(-CLIP, CLIP).exp()

        total_attention = membership.sum_per_bin(attention)
        mean = membership.sum_per_bin(embedded * attention) / total_attention.clamp_min(1e-6)
        return linear(mean, value, value_bias) * (total_attention > 0)

    def encode_global_view(self, trees: Trees, is_real_bin: Tensor, context: Tensor) -> Tensor:
        """Return the global view [B, D] of the bins and the context [B, C]. `is_real_bin` [B, N] masks out padding."""
        key, value = self.bin_key_value.weight.chunk(2)  # the keys' bias does not change the softmax
        scores = linear(trees.bins, self.queries @ key / self.width**0.5).transpose(1, 2)  # [B, Q, N]
        attention = scores.masked_fill(~is_real_bin[:, None], FORBIDDEN).softmax(-1)
        summaries = linear(attention @ trees.bins, value, self.bin_key_value.bias[self.width :]).flatten(1)

        mean = (trees.bins * is_real_bin[..., None]).sum(1) / is_real_bin.sum(1, keepdim=True).clamp_min(1)
        global_view: Tensor = self.view(torch.cat([summaries, mean, context], -1))
        return global_view

    def slot_logits(self, encoding: Encoding) -> Tensor:
        trees, global_view = encoding
        _, embed_out = _linear_layers(self.embed_slot)
        _, update_out = _linear_layers(self.update_slot)

        # This is `slot_hidden(embed_out(embedded) + update_out(updated))`, with the biases left to `shared`.
        hidden = linear(trees.embedded.flatten(0, 1), self.slot_hidden.weight @ embed_out.weight)
        hidden = hidden.addmm_(trees.updated.flatten(0, 1), (self.slot_hidden.weight @ update_out.weight).T)
        hidden = hidden.view_as(trees.updated)
        shared = self.slot_view(global_view) + self.slot_hidden(embed_out.bias + update_out.bias)

        logits: Tensor = self.slot_out((hidden + shared[:, None]).relu_()).squeeze(-1)
        return logits

    def placement_logits(self, encoding: Encoding, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        trees, global_view = encoding
        _, embed_out = _linear_layers(self.embed_slot)
        _, update_out = _linear_layers(self.update_slot)

        rows = torch.arange(len(chosen), device=chosen.device)
        slot = embed_out(trees.embedded[rows, chosen]) + update_out(trees.updated[rows, chosen])
        per_bin = self.place_bin(trees.bins) + (self.place_slot(slot) + self.place_view(global_view))[:, None]

        # Only the legal placements are scored.
        n_variants = mask.shape[1] // per_bin.shape[1]
        bin_of_legal = mask.flatten().nonzero()[:, 0] // n_variants
        inputs = self.place_features(features[mask]) + per_bin.flatten(0, 1).index_select(0, bin_of_legal)
        logits = self.place_out(self.place_mix(inputs.relu_()).relu_())
        return global_view.new_full(mask.shape, FORBIDDEN).masked_scatter(mask, logits)

    def value(self, encoding: Encoding) -> Tensor:
        value: Tensor = self.value_out(encoding.global_view).squeeze(-1)
        return value


class _Membership:
    """The slot-to-bin assignment, for tensors whose first two axes are flattened: [B S, ...] and [B N, ...]."""

    def __init__(self, slot_bin: Tensor, n_bins: int) -> None:
        n_rows = len(slot_bin)
        self.total_bins = n_rows * n_bins

        # Unassigned slots point to an extra bin at the end.
        row_offsets = n_bins * torch.arange(n_rows, device=slot_bin.device)[:, None]
        self.bin_index = (slot_bin.long() + row_offsets).where(slot_bin >= 0, self.total_bins).flatten()

    def bin_of_each_slot(self, bins: Tensor) -> Tensor:
        """Gather each slot's bin row from `bins` [B N, D], with zeros for unassigned slots: [B S, D]."""
        return pad(bins, (0, 0, 0, 1)).index_select(0, self.bin_index)

    def sum_per_bin(self, slots: Tensor) -> Tensor:
        """Sum the rows of `slots` [B S, D] by bin: [B N, D]."""
        sums = slots.new_zeros(self.total_bins + 1, slots.shape[1])
        return sums.index_add_(0, self.bin_index, slots)[:-1]


def real_bin_mask(bins: Tensor) -> Tensor:
    """Return the mask [B, N] of bins [B, N, G] that are not padding, i.e. have a feature other than zero."""
    return (bins != 0).any(-1)


def mlp(n_inputs: int, n_hidden: int, n_outputs: int) -> nn.Sequential:
    """Return an MLP with two layers."""
    return nn.Sequential(nn.Linear(n_inputs, n_hidden), nn.ReLU(), nn.Linear(n_hidden, n_outputs))


def _linear_layers(mlp: nn.Sequential) -> list[nn.Linear]:
    return [layer for layer in mlp if isinstance(layer, nn.Linear)]
