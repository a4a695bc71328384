"""A two-stage network in Stable-Baselines3's PPO: one step chooses both the slot and its placement.

The mask and the features of the second stage depend on the slot chosen in the first. The policy gets them from the
training batch, the buffer stores them beside the observation, and the update reads them there.

Shapes: B instances, L placements, P features of a placement.
"""

from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from stable_baselines3.common.buffers import DictRolloutBuffer
from stable_baselines3.common.policies import ActorCriticPolicy
from stable_baselines3.common.type_aliases import PyTorchObs, Schedule
from torch import Tensor

from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, ForwardPass
from allocenv.agents.two_stage.decoding import allowed_placements
from allocenv.core import Array, BoolArray, FloatArray
from allocenv.core.batch import Batch

# The keys under which the buffer stores the inputs of stage two.
MASK = "placement_mask"
FEATURES = "placement_features"


class StageTwoInputs:
    """The stage-two inputs from each row's latest step. The policy writes them, and the buffer stores them."""

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        sizes = batch.problem.sizes
        self.mask: BoolArray = np.zeros((batch.n, sizes.placements), np.bool_)
        self.features: FloatArray = np.zeros((batch.n, sizes.placements, sizes.placement_features), np.float32)

    def observe(self, slots: Tensor) -> tuple[Tensor, Tensor]:
        """Return features [B, L, P] and mask [B, L] of the placements for the chosen slots [B]."""
        chosen_slots = slots.cpu().numpy().astype(np.int32)
        self.mask = allowed_placements(self.batch, chosen_slots)
        self.features = self.batch.placement_features(chosen_slots)
        return torch.from_numpy(self.features).to(slots.device), torch.from_numpy(self.mask).to(slots.device)

    def spaces(self) -> dict[str, spaces.Space[Any]]:
        """Return the spaces of the stored inputs."""
        shape = self.features.shape[1:]
        return {
            MASK: spaces.MultiBinary(shape[0]),
            FEATURES: spaces.Box(-np.inf, np.inf, shape, np.float32),
        }


class TwoStageActorCritic(ActorCriticPolicy):
    """A policy with one log-probability over both stages: log p(slot) + log p(placement | slot)."""

    def __init__(
        self,
        observation_space: spaces.Space[Any],
        action_space: spaces.Space[Any],
        lr_schedule: Schedule,
        stage_two: StageTwoInputs,
        network: BaseTwoStageNetwork,
        **kwargs: Any,
    ) -> None:
        # A tuple, since torch refuses to set a module as an attribute before `Module.__init__` has run.
        self._build_arguments = (stage_two, network)
        super().__init__(observation_space, action_space, lr_schedule, net_arch=[], **kwargs)

    def _build(self, lr_schedule: Schedule) -> None:
        self.stage_two, self.network = self._build_arguments
        self.features_extractor = torch.nn.Identity()  # type: ignore[assignment]
        optimizer_kwargs = {"lr": lr_schedule(1), **self.optimizer_kwargs}
        self.optimizer = self.optimizer_class(self.network.parameters(), **optimizer_kwargs)

    def forward(self, obs: PyTorchObs, deterministic: bool = False) -> tuple[Tensor, Tensor, Tensor]:
        """Choose both stages: actions [B, 2] ([B] if there is one slot), values [B], log-probabilities [B]."""
        outputs = self._outputs(obs)
        slot_logits = outputs.slot_logits()
        slots = _choose(slot_logits, deterministic)

        features, mask = self.stage_two.observe(slots)
        placement_logits = outputs.placement_logits(slots, features, mask)
        placements = _choose(placement_logits, deterministic)

        log_prob = _log_prob(slot_logits, slots) + _log_prob(placement_logits, placements)
        actions = placements if isinstance(self.action_space, spaces.Discrete) else torch.stack([slots, placements], -1)
        return actions, outputs.value(), log_prob

    def evaluate_actions(self, obs: PyTorchObs, actions: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Return values, log-probabilities and entropies [B] of past actions, with their stored stage-two inputs."""
        assert isinstance(obs, dict)
        outputs = self._outputs(obs)
        slot_logits = outputs.slot_logits()

        if actions.ndim == 2:
            slots, placements = actions.long().unbind(-1)
        else:
            placements = actions.long()
            slots = torch.zeros_like(placements)

        placement_logits = outputs.placement_logits(slots, obs[FEATURES], obs[MASK].bool())
        log_prob = _log_prob(slot_logits, slots) + _log_prob(placement_logits, placements)
        return outputs.value(), log_prob, _entropy(slot_logits) + _entropy(placement_logits)

    def predict_values(self, obs: PyTorchObs) -> Tensor:
        """Return the predicted returns: [B]."""
        return self._outputs(obs).value()

    def _predict(self, observation: PyTorchObs, deterministic: bool = False) -> Tensor:
        raise NotImplementedError("This policy sees only its training batch. To act, use allocenv.load(RUN).predict.")

    def _outputs(self, obs: PyTorchObs) -> ForwardPass:
        assert isinstance(obs, dict)
        return ForwardPass(self.network, obs)


class TwoStageBuffer(DictRolloutBuffer):
    """A rollout buffer that stores stage-two inputs and shares the reward of a macro-move among its steps.

    Several slots often have to leave one bin before anything is gained. With `macro_credit`, a positive reward is
    shared equally with the unrewarded steps of the same episode that took from the same bin since its last reward. The
    sum over an episode stays the same.
    """

    def __init__(
        self,
        buffer_size: int,
        observation_space: spaces.Dict,
        *args: Any,
        stage_two: StageTwoInputs,
        macro_credit: bool = True,
        **kwargs: Any,
    ) -> None:
        self.stage_two = stage_two
        self.macro_credit = macro_credit
        stored_space = spaces.Dict({**observation_space.spaces, **stage_two.spaces()})
        super().__init__(buffer_size, stored_space, *args, **kwargs)

    def add(self, obs: dict[str, Array], *args: Any, **kwargs: Any) -> None:  # type: ignore[override]
        super().add({**obs, MASK: self.stage_two.mask, FEATURES: self.stage_two.features}, *args, **kwargs)

    def compute_returns_and_advantage(self, last_values: Tensor, dones: Array) -> None:
        if self.macro_credit:
            slots = np.zeros(self.rewards.shape, np.int64)  # with a single slot, an action is only the placement
            if self.action_dim == 2:
                slots[:] = self.actions[:, :, 0]
            sources = np.take_along_axis(self.observations["slot_bin"], slots[..., None], axis=2)[..., 0]
            share_credit(self.rewards, sources, self.episode_starts.astype(bool))
        super().compute_returns_and_advantage(last_values, dones)


def share_credit(rewards: Array, sources: Array, starts: Array) -> None:
    """Share each positive reward with the unrewarded steps from the same source before it, in place.

    Args:
        rewards: the reward of each step, [T, B].
        sources: the bin that held the chosen slot's item, or -1, [T, B].
        starts: whether each step is the first of an episode, [T, B].
    """
    n_steps, n_rows = rewards.shape
    for row in range(n_rows):
        unrewarded_steps: dict[int, list[int]] = {}  # source -> its steps since its last reward
        for step in range(n_steps):
            if starts[step, row]:
                unrewarded_steps = {}

            source = int(sources[step, row])
            reward = rewards[step, row]
            if source < 0 or reward < 0:
                continue

            unrewarded_steps.setdefault(source, []).append(step)
            if reward > 0:
                macro_move = unrewarded_steps.pop(source)
                rewards[macro_move, row] = reward / len(macro_move)


def _choose(logits: Tensor, deterministic: bool) -> Tensor:
    if deterministic:
        return logits.argmax(-1)
    return torch.multinomial(logits.softmax(-1), 1).squeeze(-1)


def _log_prob(logits: Tensor, chosen: Tensor) -> Tensor:
    return logits.log_softmax(-1).gather(-1, chosen[:, None]).squeeze(-1)


def _entropy(logits: Tensor) -> Tensor:
    log_p = logits.log_softmax(-1)
    return -(log_p.exp() * log_p).sum(-1)
