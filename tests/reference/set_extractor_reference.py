"""`SetExtractor` in the obvious way: one environment and one action at a time, with nothing shared."""

import torch
from torch import Tensor

from allocenv.agents.sb3.extractor import FORBIDDEN, ScoreHead, SetExtractor
from allocenv.wrappers.spaces import SLOT


def extract(extractor: SetExtractor, obs: dict[str, Tensor]) -> Tensor:
    """Return the summary and the scores of each environment, [B, W + A]."""
    rows = [{key: tensor[row] for key, tensor in obs.items()} for row in range(len(obs["context"]))]
    return torch.stack([_extract_row(extractor, row) for row in rows])


def _extract_row(extractor: SetExtractor, obs: dict[str, Tensor]) -> Tensor:
    slots = extractor.of_slot(obs["slots"])
    bins = extractor.of_bin(obs["bins"])
    summary = extractor.of_all(torch.cat([_pool(slots, obs["slots"]), _pool(bins, obs["bins"]), obs["context"]]))
    nothing = torch.zeros_like(summary)

    scores = torch.zeros(len(obs["action_mask"]))
    if len(slots) > 1 and obs["stage"] == SLOT:
        for slot, holder in enumerate(obs["slot_bin"].long()):
            holding_bin = bins[holder] if holder >= 0 else nothing
            scores[slot] = _score(extractor.slot_score, slots[slot], holding_bin, summary)
    else:
        chosen_slot = slots[max(int(obs["chosen"]), 0)] if len(slots) > 1 else nothing
        n_variants = len(obs["placements"]) // len(bins)
        for placement, features in enumerate(obs["placements"]):
            embedding = bins[placement // n_variants] + extractor.of_placement(features)
            scores[placement] = _score(extractor.placement_score, embedding, chosen_slot, summary)

    if obs["action_mask"].any():
        scores = scores.masked_fill(obs["action_mask"] == 0, FORBIDDEN)
    return torch.cat([summary, scores])


def _pool(embeddings: Tensor, features: Tensor) -> Tensor:
    present = embeddings[(features != 0).any(dim=1)]
    if len(present) == 0:
        return torch.zeros(2 * embeddings.shape[1])
    return torch.cat([present.mean(dim=0), present.amax(dim=0)])


def _score(head: ScoreHead, *embeddings: Tensor) -> Tensor:
    return head(sum(layer(embedding) for layer, embedding in zip(head.first, embeddings, strict=True)))
