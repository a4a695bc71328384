"""Network for any number of slots and bins: Deep Sets (Zaheer et al., NeurIPS 2017, section 3.1).

One small MLP embeds each slot, another each bin. The embeddings are pooled (mean and maximum) and joined with the
context to a summary. Each slot and each placement is then scored from its own embedding and the summary, so scores are
equivariant to permutations of slots or bins.

Shapes: B instances, S slots, N bins, V variants, A actions, W width.
"""

import warnings

import torch
from gymnasium import spaces
from stable_baselines3.common.torch_layers import BaseFeaturesExtractor
from torch import Tensor, nn
from torch.nn.functional import pad

from allocenv.wrappers.two_step import PLACEMENT, SLOT

FORBIDDEN = -1e8  # the score of an illegal action
DEFAULT_WIDTH = 32


class SetExtractor(BaseFeaturesExtractor):
    """Features extractor that returns a summary [B, W] followed by a score for each action [B, A].

    Illegal actions score `FORBIDDEN`, so even algorithms that know nothing of masks avoid them.

    Raises:
        ValueError: the observation has no `action_mask`.
    """

    def __init__(self, observation_space: spaces.Dict, width: int = DEFAULT_WIDTH) -> None:
        if not isinstance(observation_space, spaces.Dict) or "action_mask" not in observation_space.spaces:
            raise ValueError(
                "SetPolicy: expected an observation with `action_mask`. "
                "Use allocenv.make(PROBLEM), allocenv.make_sb3(PROBLEM), or the Gymnasium id with -TwoStep."
            )
        shapes = {name: space.shape or () for name, space in observation_space.items()}
        n_bins, bin_features = shapes["bins"]
        n_placements, placement_features = shapes["placements"]
        super().__init__(observation_space, width + shapes["action_mask"][0])

        self.width = width
        self.of_slot = _mlp(shapes["slots"][1], width)
        self.of_bin = _mlp(bin_features, width)
        self.of_all = _mlp(4 * width + shapes["context"][0], width)
        self.slot_score = Score(width, parts=3)
        self.placement_score = Score(width, parts=3)
        self.of_variant = nn.Embedding(n_placements // n_bins, width)
        with warnings.catch_warnings():  # a problem need not have placement features
            warnings.filterwarnings("ignore", "Initializing zero-element")
            self.of_placement = nn.Linear(placement_features, width)

    def forward(self, obs: dict[str, Tensor]) -> Tensor:
        slots = self.of_slot(obs["slots"])  # [B, S, W]
        bins = self.of_bin(obs["bins"])  # [B, N, W]
        pooled = [*_pool(slots, obs["slots"]), *_pool(bins, obs["bins"]), obs["context"]]
        summary = self.of_all(torch.cat(pooled, dim=1))  # [B, W]

        if "stage" in obs:
            scores = self._score_stages(obs, slots, bins, summary)
        else:  # the only slot is part of the summary
            scores = self._score_placements(bins, summary, torch.zeros_like(summary), obs["placements"])

        # A row without legal actions keeps its scores: Q-learning bootstraps from them at the end of a window.
        legal = obs["action_mask"].bool()
        scores = scores.masked_fill(~legal & legal.any(dim=1, keepdim=True), FORBIDDEN)
        return torch.cat([summary, scores], dim=1)

    def _score_stages(self, obs: dict[str, Tensor], slots: Tensor, bins: Tensor, summary: Tensor) -> Tensor:
        """Return slot scores in rows at the first stage, placement scores in rows at the second: [B, A]."""
        scores = slots.new_zeros(obs["action_mask"].shape)

        rows = (obs["stage"][:, 0] == SLOT).nonzero()[:, 0]
        slot_scores = self._score_slots(slots[rows], bins[rows], summary[rows], obs["slot_bin"][rows].long())
        scores[rows, : slot_scores.shape[1]] = slot_scores

        rows = (obs["stage"][:, 0] == PLACEMENT).nonzero()[:, 0]
        item = slots[rows, obs["chosen"][rows, 0].long().clamp(min=0)]
        placement_scores = self._score_placements(bins[rows], summary[rows], item, obs["placements"][rows])
        scores[rows, : placement_scores.shape[1]] = placement_scores

        return scores

    def _score_slots(self, slots: Tensor, bins: Tensor, summary: Tensor, slot_bin: Tensor) -> Tensor:
        """Return the scores [B, S]."""
        of_slot, of_bin, of_all = self.slot_score.first
        holder = slot_bin.where(slot_bin >= 0, bins.shape[1])  # a bin of zeros after the others stands for none
        held_by = _pick(of_bin(pad(bins, (0, 0, 0, 1))), holder)  # [B, S, W]
        scores: Tensor = self.slot_score(of_slot(slots) + held_by + of_all(summary).unsqueeze(1))
        return scores

    def _score_placements(self, bins: Tensor, summary: Tensor, item: Tensor, features: Tensor) -> Tensor:
        """Return the scores [B, N * V] for the item [B, W]."""
        of_place, of_item, of_all = self.placement_score.first
        places = (bins.unsqueeze(2) + self.of_variant.weight).flatten(1, 2) + self.of_placement(features)
        scores: Tensor = self.placement_score(of_place(places) + (of_item(item) + of_all(summary)).unsqueeze(1))
        return scores


class Score(nn.Module):
    """Scoring head: one number from several embeddings, each with its own first layer."""

    def __init__(self, width: int, parts: int) -> None:
        super().__init__()
        self.first = nn.ModuleList(nn.Linear(width, width) for _ in range(parts))
        self.last = nn.Linear(width, 1)

    def forward(self, hidden: Tensor) -> Tensor:
        """Return the scores from the sum of what the first layers return."""
        scores: Tensor = self.last(torch.relu(hidden))
        return scores.squeeze(-1)


def _mlp(inputs: int, width: int) -> nn.Sequential:
    return nn.Sequential(nn.Linear(inputs, width), nn.ReLU(), nn.Linear(width, width), nn.ReLU())


def _pool(embedded: Tensor, features: Tensor) -> tuple[Tensor, Tensor]:
    """Return mean and maximum over the existing rows; padding rows are all zero."""
    exists = (features != 0).any(dim=2, keepdim=True)  # [B, S, 1]
    existing = embedded * exists
    mean = existing.sum(dim=1) / exists.sum(dim=1).clamp(min=1)
    largest = existing.amax(dim=1)  # embeddings are not negative
    return mean, largest


def _pick(rows: Tensor, index: Tensor) -> Tensor:
    """Return the rows [B, K, W] selected by the index [B, K]."""
    return rows.gather(1, index.unsqueeze(2).expand(-1, -1, rows.shape[2]))
