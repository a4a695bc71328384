"""A network for any number of slots and bins: Deep Sets (Zaheer et al., NeurIPS 2017, section 3.1).

One small MLP embeds each slot, and another each bin. The embeddings are pooled (mean and maximum) and combined with the
context into a summary. Each slot and each placement is then scored from its own embedding and the summary, so the
scores are equivariant to permutations of the slots and of the bins.

Shapes: B environments, S slots, N bins, V variants, A actions, W width, P placement features.
"""

import warnings

import torch
from gymnasium import spaces
from stable_baselines3.common.torch_layers import BaseFeaturesExtractor
from torch import Tensor, nn
from torch.nn.functional import pad

from allocenv.agents.shapes import validate_indices
from allocenv.utils.errors import UserError
from allocenv.wrappers.spaces import PLACEMENT, SLOT

FORBIDDEN = -1e8  # the score of an illegal action
DEFAULT_WIDTH = 32


class SetExtractor(BaseFeaturesExtractor):
    """A features extractor that returns a summary, [B, W], followed by a score for each action, [B, A].

    Illegal actions score `FORBIDDEN`, so even algorithms that ignore action masks avoid them.

    Args:
        observation_space: the observation space of an `allocenv.make` environment.
        width: the number of units per hidden layer, W.

    Raises:
        UserError: the observation has no `action_mask`.
    """

    def __init__(self, observation_space: spaces.Dict, width: int = DEFAULT_WIDTH) -> None:
        if not isinstance(observation_space, spaces.Dict) or "action_mask" not in observation_space.spaces:
            raise UserError(
                "SetPolicy: expected an observation with `action_mask`. Create the environment without two_step=False."
            )

        shapes = {key: space.shape or () for key, space in observation_space.items()}
        _, n_slot_features = shapes["slots"]
        n_bins, n_bin_features = shapes["bins"]
        n_placements, n_placement_features = shapes["placements"]
        (n_context_features,) = shapes["context"]
        (n_actions,) = shapes["action_mask"]

        super().__init__(observation_space, features_dim=width + n_actions)
        self.width = width

        # Saved weights use these names: `of_x` returns the embedding of x, and `of_all` the summary.
        n_pooled_features = 4 * width  # the mean and the maximum, of the slots and of the bins
        self.of_slot = _make_mlp(n_slot_features, width)
        self.of_bin = _make_mlp(n_bin_features, width)
        self.of_all = _make_mlp(n_pooled_features + n_context_features, width)

        self.slot_score = ScoreHead(width, n_inputs=3)
        self.placement_score = ScoreHead(width, n_inputs=3)

        self.of_variant = nn.Embedding(n_placements // n_bins, width)
        with warnings.catch_warnings():  # a problem need not have placement features
            warnings.filterwarnings("ignore", "Initializing zero-element")
            self.of_placement = nn.Linear(n_placement_features, width)

    def forward(self, obs: dict[str, Tensor]) -> Tensor:
        slots = self.of_slot(obs["slots"])  # [B, S, W]
        bins = self.of_bin(obs["bins"])  # [B, N, W]

        slot_mean, slot_max = _pool(slots, obs["slots"])
        bin_mean, bin_max = _pool(bins, obs["bins"])
        summary = self.of_all(torch.cat([slot_mean, slot_max, bin_mean, bin_max, obs["context"]], dim=1))  # [B, W]

        if slots.shape[1] > 1:
            scores = self._score_stages(obs, slots, bins, summary)
        else:  # there is only one slot, and the summary already describes it
            scores = self._score_placements(bins, summary, torch.zeros_like(summary), obs["placements"])

        # A row without legal actions keeps its scores: Q-learning bootstraps from them at the end of a window.
        is_legal = obs["action_mask"].bool()
        has_legal_action = is_legal.any(dim=1, keepdim=True)
        scores = scores.masked_fill(~is_legal & has_legal_action, FORBIDDEN)

        return torch.cat([summary, scores], dim=1)

    def _score_stages(self, obs: dict[str, Tensor], slots: Tensor, bins: Tensor, summary: Tensor) -> Tensor:
        """Return action scores [B, A]: slot scores for first-stage rows, and placement scores for second-stage rows."""
        validate_indices("SetPolicy", obs)
        scores = slots.new_zeros(obs["action_mask"].shape)
        stage = obs["stage"][:, 0]

        (rows,) = torch.where(stage == SLOT)
        slot_scores = self._score_slots(slots[rows], bins[rows], summary[rows], obs["slot_bin"][rows].long())
        scores[rows, : slot_scores.shape[1]] = slot_scores

        (rows,) = torch.where(stage == PLACEMENT)
        chosen_index = obs["chosen"][rows, 0].long().clamp(min=0)
        chosen_slot = slots[rows, chosen_index]
        placement_scores = self._score_placements(bins[rows], summary[rows], chosen_slot, obs["placements"][rows])
        scores[rows, : placement_scores.shape[1]] = placement_scores

        return scores

    def _score_slots(self, slots: Tensor, bins: Tensor, summary: Tensor, slot_bin: Tensor) -> Tensor:
        """Score each slot, [B, S], from its own embedding, its bin's embedding and the summary.

        Args:
            slots: the slot embeddings, [B, S, W].
            bins: the bin embeddings, [B, N, W].
            summary: the pooled summary, [B, W].
            slot_bin: the index of each slot's bin, negative if the slot is unassigned, [B, S].
        """
        slot_layer, bin_layer, summary_layer = self.slot_score.first

        # Unassigned slots point to an extra all-zero bin.
        n_bins = bins.shape[1]
        padded_bins = pad(bins, (0, 0, 0, 1))
        bin_index = torch.where(slot_bin >= 0, slot_bin, n_bins)
        bin_term = _gather_rows(bin_layer(padded_bins), bin_index)  # [B, S, W]

        hidden = slot_layer(slots) + bin_term + summary_layer(summary).unsqueeze(1)
        scores: Tensor = self.slot_score(hidden)
        return scores

    def _score_placements(self, bins: Tensor, summary: Tensor, chosen_slot: Tensor, features: Tensor) -> Tensor:
        """Return the score of each placement of the chosen slot, [B, N * V].

        Args:
            bins: the bin embeddings, [B, N, W].
            summary: the pooled summary, [B, W].
            chosen_slot: the chosen slot's embedding, [B, W].
            features: the placement features, [B, N * V, P].
        """
        placement_layer, slot_layer, summary_layer = self.placement_score.first

        bins_by_variant = bins.unsqueeze(2) + self.of_variant.weight  # [B, N, V, W]
        placements = bins_by_variant.flatten(1, 2) + self.of_placement(features)  # [B, N * V, W]

        placement_term = placement_layer(placements)
        shared_term = slot_layer(chosen_slot) + summary_layer(summary)  # [B, W]
        scores: Tensor = self.placement_score(placement_term + shared_term.unsqueeze(1))
        return scores


class ScoreHead(nn.Module):
    """An MLP with one hidden layer that computes a score from several embeddings.

    Its first layer is split into one part per embedding, `first`. The caller applies these and adds the results, so
    that an embedding shared by many actions is transformed only once.
    """

    def __init__(self, width: int, n_inputs: int) -> None:
        super().__init__()
        self.first = nn.ModuleList(nn.Linear(width, width) for _ in range(n_inputs))
        self.last = nn.Linear(width, 1)

    def forward(self, hidden: Tensor) -> Tensor:
        """Return the scores [...] from the summed outputs of `first`, [..., W]."""
        scores: Tensor = self.last(torch.relu(hidden))
        return scores.squeeze(-1)


def _make_mlp(n_inputs: int, width: int) -> nn.Sequential:
    return nn.Sequential(nn.Linear(n_inputs, width), nn.ReLU(), nn.Linear(width, width), nn.ReLU())


def _pool(embeddings: Tensor, features: Tensor) -> tuple[Tensor, Tensor]:
    """Return the mean and the maximum, [B, W], of embeddings [B, K, W]. Rows whose features are all 0 are padding."""
    is_present = (features != 0).any(dim=2, keepdim=True)  # [B, K, 1]
    masked_embeddings = embeddings * is_present

    mean = masked_embeddings.sum(dim=1) / is_present.sum(dim=1).clamp(min=1)
    maximum = masked_embeddings.amax(dim=1)  # embeddings are not negative, so the zeros of padding never win
    return mean, maximum


def _gather_rows(table: Tensor, index: Tensor) -> Tensor:
    """Return the rows [B, K, W] of a table [B, M, W] that an index [B, K] selects."""
    width = table.shape[2]
    return table.gather(1, index.unsqueeze(2).expand(-1, -1, width))
