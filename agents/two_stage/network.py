"""Two-stage network: an encoder that follows which bin holds which slot, and a head for each stage.

The idea is VMR2L's (EuroSys 2025, section 4): attention within the tree of a bin and its slots, a global view, and
first a slot, then a placement under its mask. Here the cost is linear: a slot attends to its own bin, a bin to its own
slots, and a few learnt queries to all bins. The weights do not depend on the number of slots or bins.

What depends on one tree only (`Trees`) is kept apart from the global view, which enters late and cheaply: after an
action, only the trees that it touched are encoded again. Slots are many, so linear layers that follow each other are
multiplied out before they are applied to slots; `tests/reference/two_stage_reference.py` has them one by one.

This is the form that learns, in imitation or in SB3's PPO. Trained weights act through the same network as kernels
(`__init__.py`). The mask and the features of the second stage depend on the slot chosen in the first: PPO's policy gets
them from the batch when it acts, the buffer stores them beside the observation, and the update reads them there.

Shapes: B instances, S slots, N bins, L placements (N * V), D width, Q queries.
"""

import warnings
from typing import Any, NamedTuple

import numpy as np
import torch
from gymnasium import spaces
from stable_baselines3.common.buffers import DictRolloutBuffer
from stable_baselines3.common.policies import ActorCriticPolicy
from stable_baselines3.common.type_aliases import PyTorchObs, Schedule
from torch import Tensor, nn
from torch.nn.functional import linear, pad

from allocenv.agents.two_stage import CLIP, FORBIDDEN, FrozenNetwork, placements_of
from allocenv.core import Array, BoolArray, FloatArray, Sizes
from allocenv.core.rollout import Batch


class Widths(NamedTuple):
    """Sizes of a problem that determine the shapes of the weights."""

    slot_features: int
    bin_features: int
    context: int
    placement_features: int

    @classmethod
    def of(cls, sizes: Sizes) -> "Widths":
        return cls(sizes.slot_features, sizes.bin_features, sizes.context, sizes.placement_features)


class Trees(NamedTuple):
    """Encodings that depend only on a bin and its own slots."""

    embedded: Tensor  # [B, S, D]  hidden units of `embed_slot`
    updated: Tensor  # [B, S, D]  hidden units of `update_slot`
    bins: Tensor  # [B, N, D]


class TwoStageNetwork(nn.Module):
    """Encoder and heads; `width` is D, `n_queries` is Q."""

    def __init__(self, widths: Widths, width: int = 64, n_queries: int = 8) -> None:
        super().__init__()
        self.widths, self.width, self.n_queries = widths, width, n_queries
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

    def for_decoding(self) -> FrozenNetwork:
        """Return a copy of the present weights for acting."""
        return FrozenNetwork.of({name: weight.cpu().numpy() for name, weight in self.state_dict().items()})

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

    def slot_logits(self, trees: Trees, whole: Tensor, mask: Tensor) -> Tensor:
        """Return stage-one logits [B, S] under the mask [B, S]."""
        embed, update, layer = _layers(self.embed_slot)[1], _layers(self.update_slot)[1], self.slot_hidden
        hidden = linear(trees.embedded.flatten(0, 1), layer.weight @ embed.weight)
        hidden = hidden.addmm_(trees.updated.flatten(0, 1), (layer.weight @ update.weight).T).view_as(trees.updated)
        shared = self.slot_view(whole) + layer(embed.bias + update.bias)
        logits: Tensor = self.slot_out((hidden + shared[:, None]).relu_()).squeeze(-1)
        return logits.masked_fill(~mask, FORBIDDEN)

    def placement_logits(self, trees: Trees, whole: Tensor, chosen: Tensor, features: Tensor, mask: Tensor) -> Tensor:
        """Return stage-two logits [B, L] of the chosen slots [B], from placement features [B, L, P] and mask [B, L]."""
        at = torch.arange(len(chosen), device=chosen.device), chosen
        slot = self.embed_slot[2](trees.embedded[at]) + self.update_slot[2](trees.updated[at])
        about_bin = self.place_bin(trees.bins) + (self.place_slot(slot) + self.place_view(whole))[:, None]  # [B, N, D]
        legal, variants = mask.flatten().nonzero()[:, 0], mask.shape[1] // about_bin.shape[1]
        about = self.place_features(features[mask]) + about_bin.flatten(0, 1).index_select(0, legal // variants)
        logits = self.place_out(self.place_mix(about.relu_()).relu_())
        return whole.new_full(mask.shape, FORBIDDEN).masked_scatter(mask, logits)

    def value(self, whole: Tensor) -> Tensor:
        """Return the predicted returns: [B]."""
        value: Tensor = self.value_out(whole).squeeze(-1)
        return value


def real_bins(bins: Tensor) -> Tensor:
    """Return the mask [B, N] of bins [B, N, G] that are not padding, i.e. have a feature other than zero."""
    return (bins != 0).any(-1)


def mlp(wide: int, hidden: int, out: int) -> nn.Sequential:
    """Return an MLP with two layers."""
    return nn.Sequential(nn.Linear(wide, hidden), nn.ReLU(), nn.Linear(hidden, out))


def _layers(mlp: nn.Sequential) -> list[nn.Linear]:
    return [layer for layer in mlp if isinstance(layer, nn.Linear)]


MASK, FEATURES = "placement_mask", "placement_features"


class StageTwo:
    """Stage-two inputs in the last step of every row; written by the policy, stored by the buffer."""

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        sizes = batch.problem.sizes
        self.mask: BoolArray = np.zeros((batch.n, sizes.placements), np.bool_)
        self.features: FloatArray = np.zeros((batch.n, sizes.placements, sizes.placement_features), np.float32)

    def look(self, slots: Tensor) -> tuple[Tensor, Tensor]:
        """Return features [B, L, P] and mask [B, L] of the placements for the chosen slots [B]."""
        chosen = slots.cpu().numpy().astype(np.int32)
        self.mask = placements_of(self.batch, chosen)
        self.features = self.batch.placement_features(chosen)
        return torch.from_numpy(self.features).to(slots.device), torch.from_numpy(self.mask).to(slots.device)

    def spaces(self) -> dict[str, spaces.Space[Any]]:
        """Return the spaces of the stored inputs."""
        shape = self.features.shape[1:]
        return {
            MASK: spaces.MultiBinary(shape[0]),
            FEATURES: spaces.Box(-np.inf, np.inf, shape, np.float32),
        }


class TwoStageActorCritic(ActorCriticPolicy):
    """Policy with one log-probability over both stages: log p(slot) + log p(placement | slot)."""

    def __init__(
        self,
        observation_space: spaces.Space[Any],
        action_space: spaces.Space[Any],
        lr_schedule: Schedule,
        stage_two: StageTwo,
        network: TwoStageNetwork,
        **kwargs: Any,
    ) -> None:
        self._given = (stage_two, network)
        super().__init__(observation_space, action_space, lr_schedule, net_arch=[], **kwargs)

    def _build(self, lr_schedule: Schedule) -> None:
        self.stage_two, self.network = self._given
        self.features_extractor = torch.nn.Identity()  # type: ignore[assignment]
        optimizer: Any = self.optimizer_class
        self.optimizer = optimizer(self.network.parameters(), lr=lr_schedule(1), **self.optimizer_kwargs)

    def forward(self, obs: PyTorchObs, deterministic: bool = False) -> tuple[Tensor, Tensor, Tensor]:
        """Choose both stages: actions [B, 2] ([B] if there is one slot), values [B], log-probabilities [B]."""
        trees, whole, slot_logits = self._stage_one(obs)
        slots = _choose(slot_logits, deterministic)
        features, mask = self.stage_two.look(slots)
        logits = self.network.placement_logits(trees, whole, slots, features, mask)
        placements = _choose(logits, deterministic)
        log_prob = _log_prob(slot_logits, slots) + _log_prob(logits, placements)
        actions = placements if isinstance(self.action_space, spaces.Discrete) else torch.stack([slots, placements], -1)
        return actions, self.network.value(whole), log_prob

    def evaluate_actions(self, obs: PyTorchObs, actions: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Return values, log-probabilities and entropies [B] of past actions, with their stored stage-two inputs."""
        assert isinstance(obs, dict)
        trees, whole, slot_logits = self._stage_one(obs)
        actions = actions.long()
        slots, placements = actions.unbind(-1) if actions.ndim == 2 else (torch.zeros_like(actions), actions)
        logits = self.network.placement_logits(trees, whole, slots, obs[FEATURES], obs[MASK].bool())
        log_prob = _log_prob(slot_logits, slots) + _log_prob(logits, placements)
        return self.network.value(whole), log_prob, _entropy(slot_logits) + _entropy(logits)

    def predict_values(self, obs: PyTorchObs) -> Tensor:
        """Return the predicted returns: [B]."""
        return self.network.value(self._stage_one(obs)[1])

    def _predict(self, observation: PyTorchObs, deterministic: bool = False) -> Tensor:
        return self.forward(observation, deterministic)[0]

    def _stage_one(self, obs: PyTorchObs) -> tuple[Trees, Tensor, Tensor]:
        assert isinstance(obs, dict)
        trees = self.network.encode_trees(obs["slots"], obs["bins"], obs["slot_bin"])
        whole = self.network.encode_whole(trees, real_bins(obs["bins"]), obs["context"])
        return trees, whole, self.network.slot_logits(trees, whole, obs["slot_mask"].bool())


class TwoStageBuffer(DictRolloutBuffer):
    """Rollout buffer that stores stage-two inputs and shares the reward of a macro-move among its steps.

    Several slots often have to leave one bin before anything is gained. With `macro_credit`, a positive reward is
    shared equally with the unrewarded steps of the same episode that took from the same bin since its last reward. The
    sum over an episode stays the same.
    """

    def __init__(self, *args: Any, stage_two: StageTwo, macro_credit: bool = True, **kwargs: Any) -> None:
        self.stage_two, self.macro_credit = stage_two, macro_credit
        size, space, *others = args
        extended = spaces.Dict({**space.spaces, **stage_two.spaces()})
        super().__init__(size, extended, *others, **kwargs)

    def add(self, obs: dict[str, Array], *args: Any, **kwargs: Any) -> None:  # type: ignore[override]
        super().add({**obs, MASK: self.stage_two.mask, FEATURES: self.stage_two.features}, *args, **kwargs)

    def compute_returns_and_advantage(self, last_values: Tensor, dones: Array) -> None:
        if self.macro_credit:
            slots = self.actions[:, :, 0].astype(np.int64) * (self.action_dim == 2)  # else they are placements
            sources = np.take_along_axis(self.observations["slot_bin"], slots[..., None], axis=2)[..., 0]
            share_credit(self.rewards, sources, self.episode_starts.astype(bool))
        super().compute_returns_and_advantage(last_values, dones)


def share_credit(rewards: Array, sources: Array, starts: Array) -> None:
    """Share each positive reward with the unrewarded steps from the same source before it, in place.

    Args:
        rewards: [T, B]
        sources: [T, B] the bin that held the chosen slot's item, or -1
        starts: [T, B] whether the step is the first of an episode
    """
    for b in range(rewards.shape[1]):
        waiting: dict[int, list[int]] = {}
        for t in range(len(rewards)):
            if starts[t, b]:
                waiting = {}
            source = int(sources[t, b])
            if source < 0 or rewards[t, b] < 0:
                continue
            steps = waiting.setdefault(source, [])
            steps.append(t)
            if rewards[t, b] > 0:
                rewards[steps, b] = rewards[t, b] / len(steps)
                waiting[source] = []


def _choose(logits: Tensor, deterministic: bool) -> Tensor:
    if deterministic:
        return logits.argmax(-1)
    return torch.multinomial(logits.softmax(-1), 1).squeeze(-1)


def _log_prob(logits: Tensor, chosen: Tensor) -> Tensor:
    return logits.log_softmax(-1).gather(-1, chosen[:, None]).squeeze(-1)


def _entropy(logits: Tensor) -> Tensor:
    log_p = logits.log_softmax(-1)
    return -(log_p.exp() * log_p).sum(-1)
