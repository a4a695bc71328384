"""The network of `network.py` in a form whose gradients are faster to compute. To change the network, edit that file.

- A tree's encoding does not depend on the rest of the instance, so equal trees and slots are encoded only once per
  batch (`grouping.py`).
- Consecutive linear layers are multiplied together before being applied to the many slots.
- Only the legal placements are scored.

Shapes: B instances, S slots, N bins, L placements (N * V), D width, Q queries; T distinct trees, K slot groups.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import linear, pad

from allocenv.agents.two_stage.compiled.kernels import CLIP, FORBIDDEN
from allocenv.agents.two_stage.grouping import Grouping, find_groups


class Trees(NamedTuple):
    """Encodings that depend only on a bin and its own slots."""

    embedded: Tensor  # [K, D]  hidden units of `embed_slot`
    updated: Tensor  # [K, D]  hidden units of `update_slot`
    bins: Tensor  # [T, D]


class FusedEncoding(NamedTuple):
    """Input of the heads."""

    grouping: Grouping
    trees: Trees
    global_view: Tensor  # [B, D]


class FusedNetwork:
    """The four methods of an unchanged `TwoStageNetwork`, computed from that network's own weights."""

    def __init__(self, plain: Any) -> None:
        self.plain = plain

    def encode(self, obs: Mapping[str, Tensor]) -> FusedEncoding:
        grouping = find_groups(obs["slots"], obs["bins"], obs["slot_bin"])
        slots = obs["slots"].flatten(0, 1).index_select(0, grouping.first_slot)
        bins = obs["bins"].flatten(0, 1).index_select(0, grouping.first_bin)

        trees = self._encode_trees(slots, bins, grouping)
        is_real_bin = (bins != 0).any(1)[grouping.tree_of_bin]  # padding is all zeros
        global_view = self._encode_global_view(trees.bins, grouping.tree_of_bin, is_real_bin, obs["context"])
        return FusedEncoding(grouping, trees, global_view)

    def _encode_trees(self, slots: Tensor, bins: Tensor, grouping: Grouping) -> Trees:
        """Encode one slot of each group, [K, F], and the bin of each distinct tree, [T, G]."""
        embed_in, embed_out = _linear_layers(self.plain.embed_slot)
        update_in, _ = _linear_layers(self.plain.update_slot)

        embedded = embed_in(slots).relu_()
        bin_encodings = self.plain.embed_bin(bins)

        # Each bin attends to its own slots.
        message = self._attend_to_slots(bin_encodings, embedded, grouping)
        bin_encodings = bin_encodings + self.plain.update_bin(torch.cat([bin_encodings, message], 1))

        # Each slot reads its own bin. This is `update_in(cat([embed_out(embedded), its bin]))`.
        from_slot, from_bin = update_in.weight.chunk(2, 1)
        updated = _per_group(linear(bin_encodings, from_bin), grouping)
        updated = updated.add_(from_slot @ embed_out.bias + update_in.bias)
        updated = updated.addmm_(embedded, (from_slot @ embed_out.weight).T).relu_()
        return Trees(embedded, updated, bin_encodings)

    def _attend_to_slots(self, bins: Tensor, embedded: Tensor, grouping: Grouping) -> Tensor:
        """Return the message [T, D] that each bin gets from its slots' hidden units [K, D]; zero if it has none."""
        _, embed_out = _linear_layers(self.plain.embed_slot)
        key, value = (self.plain.slot_key_value.weight @ embed_out.weight).chunk(2)
        key_bias, value_bias = self.plain.slot_key_value(embed_out.bias).chunk(2)
        query = self.plain.bin_query(bins) / self.plain.width**0.5

        scores = (_per_group(query @ key, grouping) * embedded).sum(1, keepdim=True)
        scores = scores + _per_group(query @ key_bias[:, None], grouping)
        attention = scores.clamp(-CLIP, CLIP).exp() * grouping.group_size[:, None]

        total_attention = _sum_per_tree(attention, grouping)
        mean = _sum_per_tree(embedded * attention, grouping) / total_attention.clamp_min(1e-6)
        return linear(mean, value, value_bias) * (total_attention > 0)

    def _encode_global_view(self, trees: Tensor, tree_of_bin: Tensor, is_real_bin: Tensor, context: Tensor) -> Tensor:
        """Return the global view [B, D] of each instance's bins and its context.

        Args:
            trees: the encoded bin of each distinct tree, [T, D].
            tree_of_bin: the tree of each bin, [B, N].
            is_real_bin: False for padding, [B, N].
            context: the context features, [B, C].
        """
        key, value = self.plain.bin_key_value.weight.chunk(2)  # the keys' bias does not change the softmax
        scores = linear(trees, self.plain.queries @ key / self.plain.width**0.5)
        scores = _gather_rows(scores, tree_of_bin).transpose(1, 2)  # [B, Q, N]
        attention = scores.masked_fill(~is_real_bin[:, None], FORBIDDEN).softmax(-1)

        # The mean of the bins is one more weighted sum.
        uniform = is_real_bin / is_real_bin.sum(1, keepdim=True).clamp_min(1)
        weighted_sums = torch.cat([attention, uniform[:, None]], 1) @ _gather_rows(trees, tree_of_bin)
        attended = weighted_sums[:, :-1]
        mean = weighted_sums[:, -1]

        summaries = linear(attended, value, self.plain.bin_key_value.bias[self.plain.width :])
        global_view: Tensor = self.plain.view(torch.cat([summaries.flatten(1), mean, context], -1))
        return global_view

    def slot_logits(self, encoding: FusedEncoding) -> Tensor:
        grouping, trees, global_view = encoding
        _, embed_out = _linear_layers(self.plain.embed_slot)
        _, update_out = _linear_layers(self.plain.update_slot)

        # This is `slot_hidden(embed_out(embedded) + update_out(updated))`, with the biases left to `per_row`.
        per_group = linear(trees.embedded, self.plain.slot_hidden.weight @ embed_out.weight)
        per_group = per_group.addmm_(trees.updated, (self.plain.slot_hidden.weight @ update_out.weight).T)
        per_row = self.plain.slot_view(global_view) + self.plain.slot_hidden(embed_out.bias + update_out.bias)

        # Each action is scored once, and its logit is copied to all its slots.
        hidden = per_group.index_select(0, grouping.group_of_action)
        hidden = hidden.add_(per_row.index_select(0, grouping.row_of_action))
        logits = self.plain.slot_out(hidden.relu_()).squeeze(-1)
        return _gather_rows(logits, grouping.action_of_slot)

    def placement_logits(self, encoding: FusedEncoding, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        grouping, trees, global_view = encoding
        _, embed_out = _linear_layers(self.plain.embed_slot)
        _, update_out = _linear_layers(self.plain.update_slot)

        groups = grouping.group_of_slot.gather(1, chosen[:, None])[:, 0]
        slot = embed_out(trees.embedded.index_select(0, groups)) + update_out(trees.updated.index_select(0, groups))
        per_row = self.plain.place_slot(slot) + self.plain.place_view(global_view)

        # Only the legal placements are scored.
        rows, placements = mask.nonzero(as_tuple=True)
        n_variants = mask.shape[1] // grouping.tree_of_bin.shape[1]
        target_trees = grouping.tree_of_bin[rows, placements // n_variants]

        inputs = self.plain.place_features(features[rows, placements])
        inputs = inputs.add_(self.plain.place_bin(trees.bins).index_select(0, target_trees))
        inputs = inputs.add_(per_row.index_select(0, rows))
        logits = self.plain.place_out(self.plain.place_mix(inputs.relu_()).relu_()).squeeze(-1)
        return global_view.new_full(mask.shape, FORBIDDEN).index_put_((rows, placements), logits)

    def value(self, encoding: FusedEncoding) -> Tensor:
        value: Tensor = self.plain.value_out(encoding.global_view).squeeze(-1)
        return value


def _gather_rows(table: Tensor, indices: Tensor) -> Tensor:
    """Return `table[indices]`. The gradient of `index_select` is much faster to compute."""
    return table.index_select(0, indices.flatten()).view(*indices.shape, *table.shape[1:])


def _per_group(trees: Tensor, grouping: Grouping) -> Tensor:
    """Return each group's row [K, D] of `trees` [T, D], with zeros for slots that no bin holds."""
    return pad(trees, (0, 0, 0, 1)).index_select(0, grouping.tree_of_group)


def _sum_per_tree(groups: Tensor, grouping: Grouping) -> Tensor:
    """Sum the rows of `groups` [K, D] by tree: [T, D]."""
    sums = groups.new_zeros(len(grouping.first_bin) + 1, groups.shape[1])
    return sums.index_add_(0, grouping.tree_of_group, groups)[:-1]


def _linear_layers(mlp: nn.Sequential) -> list[nn.Linear]:
    return [layer for layer in mlp if isinstance(layer, nn.Linear)]
