"""The two-stage network: an encoder that follows the slot-to-bin assignment, and a head for each stage.

The design follows VMR2L (EuroSys 2025, section 4): attention within each tree (a bin and its slots), a global view, and
a slot choice followed by a masked placement choice. The weights do not depend on the number of slots or bins, and the
cost is linear in both.

Change anything here. allocenv has faster forms of this network, but uses them only while it is unchanged. Linear
layers start with orthogonal weights, unless you initialise them yourself.

Shapes: B instances, S slots, N bins, L placements, D width, Q queries, C features of the context.
"""

import warnings
from collections.abc import Mapping
from typing import NamedTuple

import torch
from torch import Tensor, nn

from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, Widths
from allocenv.agents.two_stage.params import DEFAULT_N_QUERIES

CLIP = 8.0  # the largest attention score within a tree, so that `exp` cannot overflow
PADDING_SCORE = -1e9


class Encoding(NamedTuple):
    """Input of the heads."""

    slots: Tensor  # [B, S, D]
    bins: Tensor  # [B, N, D]
    global_view: Tensor  # [B, D]


class TwoStageNetwork(BaseTwoStageNetwork):
    """The built-in network of the two-stage agent: attention between each bin and its slots, and a global view.

    To change it, replace a layer or override a method in a subclass, or edit the copy that
    `allocenv export example network` writes. `encode` returns a named tuple of `slots` [B, S, D], `bins` [B, N, D] and
    `global_view` [B, D], where D is `width`.

    Args:
        widths: the observation's feature counts.
        width: the number of units per hidden layer.
        n_queries: the number of learned queries that summarise the bins.

    Source: Ding et al., "VMR2L", EuroSys 2025, section 4.
    """

    has_fast_forms = True  # the fast forms are disabled if the network is modified

    def __init__(self, widths: Widths, width: int = DEFAULT_WIDTH, n_queries: int = DEFAULT_N_QUERIES) -> None:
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

    def encode(self, obs: Mapping[str, Tensor]) -> Encoding:
        slots = self.embed_slot(obs["slots"])  # [B, S, D]
        bins = self.embed_bin(obs["bins"])  # [B, N, D]

        # Each bin attends to its own slots.
        messages = self.attend_to_slots(bins, slots, obs["slot_bin"])
        bins = bins + self.update_bin(torch.cat([bins, messages], -1))

        # Each slot reads its own bin.
        holders = bin_of_each_slot(bins, obs["slot_bin"])
        slots = slots + self.update_slot(torch.cat([slots, holders], -1))

        is_real_bin = (obs["bins"] != 0).any(-1)  # padding is all zeros
        global_view = self.summarise(bins, is_real_bin, obs["context"])
        return Encoding(slots, bins, global_view)

    def attend_to_slots(self, bins: Tensor, slots: Tensor, slot_bin: Tensor) -> Tensor:
        """Return the message [B, N, D] that each bin gets from its slots; zero if it has none."""
        keys, values = self.slot_key_value(slots).chunk(2, -1)
        queries = bin_of_each_slot(self.bin_query(bins), slot_bin)
        scores = (queries * keys).sum(-1, keepdim=True) / self.width**0.5  # [B, S, 1]

        # A softmax over the slots of each bin
        n_bins = bins.shape[1]
        attention = scores.clamp(-CLIP, CLIP).exp()
        total_attention = sum_per_bin(attention, slot_bin, n_bins)
        return sum_per_bin(attention * values, slot_bin, n_bins) / total_attention.clamp_min(1e-6)

    def summarise(self, bins: Tensor, is_real_bin: Tensor, context: Tensor) -> Tensor:
        """Return the global view [B, D] of the bins that are real, [B, N], and of the context [B, C]."""
        keys, values = self.bin_key_value(bins).chunk(2, -1)
        scores = self.queries @ keys.transpose(1, 2) / self.width**0.5  # [B, Q, N]
        attention = scores.masked_fill(~is_real_bin[:, None], PADDING_SCORE).softmax(-1)
        summaries = attention @ values  # [B, Q, D]

        n_real_bins = is_real_bin.sum(1, keepdim=True).clamp_min(1)
        mean = (bins * is_real_bin[..., None]).sum(1) / n_real_bins

        global_view: Tensor = self.view(torch.cat([summaries.flatten(1), mean, context], -1))
        return global_view

    def slot_logits(self, encoding: Encoding) -> Tensor:
        hidden = self.slot_hidden(encoding.slots)  # [B, S, D]
        hidden = hidden + self.slot_view(encoding.global_view)[:, None]

        logits: Tensor = self.slot_out(hidden.relu())
        return logits.squeeze(-1)

    def placement_logits(self, encoding: Encoding, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        chosen_slot = encoding.slots[torch.arange(len(chosen)), chosen]  # [B, D]
        placements_per_bin = features.shape[1] // encoding.bins.shape[1]

        hidden = self.place_features(features)  # [B, L, D]
        hidden = hidden + self.place_bin(encoding.bins).repeat_interleave(placements_per_bin, 1)
        hidden = hidden + self.place_slot(chosen_slot)[:, None]
        hidden = hidden + self.place_view(encoding.global_view)[:, None]
        hidden = self.place_mix(hidden.relu())

        logits: Tensor = self.place_out(hidden.relu())
        return logits.squeeze(-1)

    def value(self, encoding: Encoding) -> Tensor:
        value: Tensor = self.value_out(encoding.global_view)
        return value.squeeze(-1)


def mlp(n_inputs: int, n_hidden: int, n_outputs: int) -> nn.Sequential:
    """Return an MLP with two layers."""
    return nn.Sequential(nn.Linear(n_inputs, n_hidden), nn.ReLU(), nn.Linear(n_hidden, n_outputs))


def bin_of_each_slot(bins: Tensor, slot_bin: Tensor) -> Tensor:
    """Return each slot's row [B, S, D] of `bins` [B, N, D], with zeros where `slot_bin` [B, S] is -1."""
    is_held = slot_bin[..., None] >= 0
    indices = slot_bin[..., None].clamp_min(0).expand(-1, -1, bins.shape[2])
    return bins.gather(1, indices) * is_held


def sum_per_bin(slots: Tensor, slot_bin: Tensor, n_bins: int) -> Tensor:
    """Sum the rows of `slots` [B, S, D] by the bin that holds them: [B, N, D]."""
    is_held = slot_bin[..., None] >= 0
    indices = slot_bin[..., None].clamp_min(0).expand_as(slots)
    sums = slots.new_zeros(len(slots), n_bins, slots.shape[2])
    return sums.scatter_add(1, indices, slots * is_held)
