"""The softmax over all decisions of a graph, as two stages: its marginal over the slots, and its conditional.

A decision's score is that of its pick plus that of its option. So the sum over a menu is the same for all its picks,
apart from their exclusions, and hardly any pair has to be listed.

Shapes: B episodes, S slots, L placements.
"""

import math

import numpy as np
import torch
from torch import Tensor

from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.graph.pooling import as_indices
from allocenv.core import Array
from allocenv.core.graph.graph import MIN_MASS, Graph, rows_of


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
        self._pick_scores = _take(scores, graph.picks.nodes + 1)
        self._option_scores = _take(scores, graph.options.nodes + 1)

    def slots(self) -> Tensor:
        """Return each slot's logarithm of the sum of its decisions' exponentials, [B, S]; FORBIDDEN without any."""
        picks = self.graph.picks
        menus = self.graph.options.menus
        exclusions = self.graph.exclusions

        best_scores = _maxima(self._option_scores, menus)
        option_mass = (self._option_scores - _take(best_scores, menus)).double().exp()
        excluded_mass = _sums(_take(option_mass, exclusions.options), exclusions.picks, len(picks.slots))
        pick_mass = (_take(_sums(option_mass, menus, len(menus)), picks.menus) - excluded_mass).float()

        # A slot's sum has a term for each of its picks or, where the subtraction has left too little, for each pair.
        terms = _take(best_scores, picks.menus) + pick_mass.clamp(min=MIN_MASS).log()
        is_imprecise = (pick_mass < MIN_MASS).numpy()
        pick_of_term = np.flatnonzero(~is_imprecise)
        if is_imprecise.any():
            listed_picks, listed_options = self.graph.pairs(is_imprecise)
            terms = torch.cat([_take(terms, pick_of_term), _take(self._option_scores, listed_options)])
            pick_of_term = np.concatenate([pick_of_term, listed_picks])
        terms = terms + _take(self._pick_scores, pick_of_term)

        position_of_pick = self._pick_rows * self.n_slots + picks.slots
        positions, slot_of_term = np.unique(position_of_pick[pick_of_term], return_inverse=True)
        best_terms = _maxima(terms, slot_of_term)[: len(positions)]
        slot_mass = _sums((terms - _take(best_terms, slot_of_term)).exp(), slot_of_term, len(positions))
        return self._padded(best_terms + slot_mass.log(), positions, self.n_slots)

    def placements(self, slots: Array) -> Tensor:
        """Return the scores [B, L] of the decisions of each row's chosen slot, [B]; FORBIDDEN where there is none."""
        graph = self.graph
        picks, options = graph.pairs(graph.picks.slots == slots[self._pick_rows])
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
