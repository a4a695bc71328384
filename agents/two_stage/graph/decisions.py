"""The softmax over all decisions of a graph, as two stages: its marginal over the slots, and its conditional.

A decision's score is that of its pick plus that of its option. So the sum over a menu is the same for all its picks,
apart from their exclusions, and no pair has to be listed.

Shapes: B episodes, S slots, L placements.
"""

import math

import numpy as np
import torch
from torch import Tensor

from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.graph.pooling import as_indices
from allocenv.core import Array
from allocenv.core.graph import Graph, rows_of

# An option counts as at most this far below the best of its menu. Excluded options are subtracted from their menu's
# sum, and the rest would otherwise be lost in rounding, even in double precision.
SCORE_RANGE = 20.0
MIN_MASS = 0.5 * math.exp(-SCORE_RANGE)  # a pick with less has no option left

NO_PICK = -1


class DecisionLogits:
    """The logits of both stages, with gradients. They are on the CPU, since not every device has double precision.

    Args:
        graph: the graph.
        scores: the score of each of its choices, [n].
        n_slots: S.
        n_placements: L.
    """

    def __init__(self, graph: Graph, scores: Tensor, n_slots: int, n_placements: int) -> None:
        self.graph = graph
        self.n_slots = n_slots
        self.n_placements = n_placements
        self._pick_rows = rows_of(graph.picks)

        scores = torch.nn.functional.pad(scores.cpu(), (1, 0))  # NO_NODE scores zero
        option_scores = _take(scores, graph.options.nodes + 1)
        menu_scores = _maxima(option_scores, graph.options.menus)

        # Each pick is credited with the best option of its menu, and the options are measured against that.
        self._pick_scores = _take(scores, graph.picks.nodes + 1) + _take(menu_scores, graph.picks.menus)
        self._option_scores = (option_scores - _take(menu_scores, graph.options.menus)).clamp(min=-SCORE_RANGE)

    def slots(self) -> Tensor:
        """Return each slot's logarithm of the sum of its decisions' exponentials, [B, S]; FORBIDDEN without any."""
        picks = self.graph.picks
        exclusions = self.graph.exclusions

        option_mass = self._option_scores.double().exp()
        menu_mass = _sums(option_mass, self.graph.options.menus, len(option_mass))
        excluded_mass = _sums(_take(option_mass, exclusions.options), exclusions.picks, len(picks.slots))
        pick_mass = (_take(menu_mass, picks.menus) - excluded_mass).float()

        is_empty = pick_mass < MIN_MASS
        pick_logits = (self._pick_scores + pick_mass.clamp(min=MIN_MASS).log()).masked_fill(is_empty, FORBIDDEN)

        positions, slot_of_pick = np.unique(self._pick_rows * self.n_slots + picks.slots, return_inverse=True)
        best_logits = _maxima(pick_logits, slot_of_pick)[: len(positions)]
        slot_mass = _sums((pick_logits - _take(best_logits, slot_of_pick)).exp(), slot_of_pick, len(positions))
        return self._padded(best_logits + slot_mass.log(), positions, self.n_slots)

    def placements(self, slots: Array) -> Tensor:
        """Return the scores [B, L] of the decisions of each row's chosen slot, [B]; FORBIDDEN where there is none."""
        graph = self.graph
        is_chosen = graph.picks.slots == slots[self._pick_rows]

        pick_of_menu = np.full(len(graph.options.menus), NO_PICK)
        pick_of_menu[graph.picks.menus[is_chosen]] = np.flatnonzero(is_chosen)
        pick_of_option = pick_of_menu[graph.options.menus]
        pick_of_option[graph.exclusions.options[is_chosen[graph.exclusions.picks]]] = NO_PICK

        options = np.flatnonzero(pick_of_option != NO_PICK)
        picks = pick_of_option[options]
        scores = _take(self._pick_scores, picks) + _take(self._option_scores, options)
        positions = self._pick_rows[picks] * self.n_placements + graph.options.placements[options]
        return self._padded(scores, positions, self.n_placements)

    def _padded(self, logits: Tensor, positions: Array, n_columns: int) -> Tensor:
        padded = logits.new_full((self.graph.n_rows * n_columns,), FORBIDDEN)
        return padded.scatter(0, as_indices(positions, logits), logits).view(-1, n_columns)


def _take(values: Tensor, indices: Array) -> Tensor:
    return values.gather(0, as_indices(indices, values))


def _sums(values: Tensor, groups: Array, n_groups: int) -> Tensor:
    return values.new_zeros(n_groups).scatter_add(0, as_indices(groups, values), values)


def _maxima(values: Tensor, groups: Array) -> Tensor:
    """Return the maximum of each group, without a gradient. There is room for as many groups as values."""
    return torch.full_like(values, -math.inf).scatter_reduce(0, as_indices(groups, values), values.detach(), "amax")
