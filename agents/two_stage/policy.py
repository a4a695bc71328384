"""A two-stage network in Stable-Baselines3's PPO: one step chooses both the slot and its placement.

The mask and the features of the second stage depend on the slot chosen in the first. The policy gets them from the
training batch, the buffer stores them beside the observation, and the update reads them there.

Rollouts are collected with the network's compiled form, if it has one. The update runs in torch.

Shapes: B instances, S slots, L placements, P features of a placement.
"""

import math
from collections.abc import Generator
from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from stable_baselines3.common.buffers import DictRolloutBuffer
from stable_baselines3.common.policies import ActorCriticPolicy
from stable_baselines3.common.type_aliases import DictRolloutBufferSamples, PyTorchObs, Schedule
from torch import Tensor

from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork, ForwardPass
from allocenv.agents.two_stage.decoding import LogitScorer, TwoStageActor, allowed_placements
from allocenv.agents.two_stage.grouping import representative_slots
from allocenv.core import Array, BoolArray, FloatArray, IntArray, Observation
from allocenv.core.batch import Batch
from allocenv.wrappers.conversion import from_dict

# The keys under which the buffer stores the inputs of stage two.
MASK = "placement_mask"
FEATURES = "placement_features"


class StepInputs:
    """What the policy used in each row's latest step, besides the observation. The buffer stores it."""

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        sizes = batch.problem.sizes
        self.slot_mask: BoolArray = np.zeros((batch.n, sizes.slots), np.bool_)
        self.mask: BoolArray = np.zeros((batch.n, sizes.placements), np.bool_)
        self.features: FloatArray = np.zeros((batch.n, sizes.placements, sizes.placement_features), np.float32)

    def for_stage_one(self, obs: Observation) -> Observation:
        """Return the observation with one legal slot for each distinct action; see `representative_slots`."""
        self.slot_mask = representative_slots(obs) == np.arange(obs.slot_mask.shape[1])
        return obs._replace(slot_mask=self.slot_mask)

    def for_stage_two(self, slots: IntArray) -> tuple[FloatArray, BoolArray]:
        """Return features [B, L, P] and mask [B, L] of the placements for the chosen slots [B]."""
        self.mask = allowed_placements(self.batch, slots)
        self.features = self.batch.placement_features(slots)
        return self.features, self.mask

    def as_dict(self) -> dict[str, Array]:
        """Return the arrays to store. `slot_mask` replaces the one in the observation."""
        return {"slot_mask": self.slot_mask, MASK: self.mask, FEATURES: self.features}

    def spaces(self) -> dict[str, spaces.Space[Any]]:
        """Return the spaces of the arrays that the observation lacks."""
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
        inputs: StepInputs,
        network: BaseTwoStageNetwork,
        **kwargs: Any,
    ) -> None:
        # A tuple, since torch refuses to set a module as an attribute before `Module.__init__` has run.
        self._build_arguments = (inputs, network)
        super().__init__(observation_space, action_space, lr_schedule, net_arch=[], **kwargs)

    def _build(self, lr_schedule: Schedule) -> None:
        self.inputs, self.network = self._build_arguments
        self._scorer: LogitScorer | None = None
        self.features_extractor = torch.nn.Identity()  # type: ignore[assignment]
        optimizer_kwargs = {"lr": lr_schedule(1), **self.optimizer_kwargs}
        self.optimizer = self.optimizer_class(self.network.parameters(), **optimizer_kwargs)

    def set_training_mode(self, mode: bool) -> None:
        super().set_training_mode(mode)
        self._scorer = None  # SB3 switches modes before every rollout, so each one uses the latest weights

    def load_state_dict(self, *args: Any, **kwargs: Any) -> Any:
        self._scorer = None  # the scorer holds a copy of the old weights
        return super().load_state_dict(*args, **kwargs)

    def forward(self, obs: PyTorchObs, deterministic: bool = False) -> tuple[Tensor, Tensor, Tensor]:
        """Choose both stages: actions [B, 2] ([B] if there is one slot), values [B], log-probabilities [B].

        This is for collecting rollouts, so the results have no gradients.
        """
        assert isinstance(obs, dict)
        observation = from_dict({name: tensor.cpu().numpy() for name, tensor in obs.items()})
        observation = self.inputs.for_stage_one(observation)
        if self._scorer is None:
            self._scorer = self.network.for_rollouts().scorer(observation)

        slot_logits = torch.from_numpy(self._scorer.slot_logits(observation))
        slots = choose(slot_logits, deterministic)

        chosen = slots.numpy().astype(np.int32)
        features, mask = self.inputs.for_stage_two(chosen)
        placement_logits = torch.from_numpy(self._scorer.placement_logits(chosen, features, mask))
        placements = choose(placement_logits, deterministic)

        values = torch.from_numpy(self._scorer.values())
        log_prob = log_prob_of(slot_logits, slots) + log_prob_of(placement_logits, placements)
        return self._join_actions(slots, placements), values, log_prob

    def evaluate_actions(self, obs: PyTorchObs, actions: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Return values, log-probabilities and entropies [B] of past actions, with their stored stage-two inputs."""
        assert isinstance(obs, dict)
        outputs = self._outputs(obs)
        slot_logits = outputs.slot_logits()

        slots, placements = split_actions(actions)
        placement_logits = outputs.placement_logits(slots, obs[FEATURES], obs[MASK].bool())
        log_prob = log_prob_of(slot_logits, slots) + log_prob_of(placement_logits, placements)
        return outputs.value(), log_prob, entropy_of(slot_logits) + entropy_of(placement_logits)

    def predict_values(self, obs: PyTorchObs) -> Tensor:
        """Return the predicted returns: [B]."""
        return self._outputs(obs).value()

    def predict(
        self,
        observation: Any,
        state: Any = None,
        episode_start: Array | None = None,
        deterministic: bool = False,
        action_masks: Array | None = None,
    ) -> tuple[Array, Any]:
        """Act in an environment of `allocenv.make` with the present weights, as SB3's `EvalCallback` asks."""
        seed = 0 if deterministic else int(torch.randint(2**31, ()))
        return self.actor("two_stage", seed).predict(observation, state, episode_start, deterministic, action_masks)

    def actor(self, name: str, seed: int = 0) -> TwoStageActor:
        """Return an agent with a copy of the present weights, which needs no training environments."""
        return TwoStageActor(self.network.for_decoding(), self.inputs.batch.problem, name, np.random.default_rng(seed))

    def _join_actions(self, slots: Tensor, placements: Tensor) -> Tensor:
        return placements if isinstance(self.action_space, spaces.Discrete) else torch.stack([slots, placements], -1)

    def _outputs(self, obs: PyTorchObs) -> ForwardPass:
        assert isinstance(obs, dict)
        return ForwardPass(self.network, obs)


class TwoStageBuffer(DictRolloutBuffer):
    """A rollout buffer that stores stage-two inputs and shares the reward of a macro-move among its steps.

    Several slots often have to leave one bin before anything is gained. With `macro_credit`, a positive reward is
    shared equally with the unrewarded steps of the same episode that took from the same bin since its last reward. The
    sum over an episode stays the same.

    Minibatches consist of runs of `sequence_length` consecutive steps. These have most of their trees in common, which
    the network then encodes only once.

    Attributes:
        is_played: the entries that hold a step to learn from, [T, B]. Here all do, but see `GroupBuffer`.
    """

    def __init__(
        self,
        buffer_size: int,
        observation_space: spaces.Dict,
        *args: Any,
        inputs: StepInputs,
        macro_credit: bool = True,
        sequence_length: int = 1,
        **kwargs: Any,
    ) -> None:
        self.inputs = inputs
        self.macro_credit = macro_credit
        self.sequence_length = sequence_length
        stored_space = spaces.Dict({**observation_space.spaces, **inputs.spaces()})
        super().__init__(buffer_size, stored_space, *args, **kwargs)

    def reset(self) -> None:
        super().reset()
        self.is_played: BoolArray = np.ones((self.buffer_size, self.n_envs), np.bool_)

    def add(self, obs: dict[str, Array], *args: Any, **kwargs: Any) -> None:  # type: ignore[override]
        super().add(obs | self.inputs.as_dict(), *args, **kwargs)

    def get(self, batch_size: int | None = None) -> Generator[DictRolloutBufferSamples]:  # type: ignore[override]
        # Samples are numbered environment by environment, so neighbours are consecutive steps.
        samples = np.flatnonzero(self.is_played.T)
        sequence_of_sample = np.arange(len(samples)) // self.sequence_length
        shuffled_sequences = torch.randperm(sequence_of_sample[-1] + 1).numpy()
        position_of_sequence = np.argsort(shuffled_sequences)
        order = samples[np.argsort(position_of_sequence[sequence_of_sample], kind="stable")]

        # The minibatches are equally large, since a small remainder would give a noisy gradient.
        n_minibatches = math.ceil(len(samples) / batch_size) if batch_size else 1
        for minibatch in np.array_split(order, n_minibatches):
            rows, steps = np.divmod(minibatch, self.buffer_size)
            yield DictRolloutBufferSamples(
                observations={name: self._take(array, steps, rows) for name, array in self.observations.items()},
                actions=self._take(self.actions, steps, rows),
                old_values=self._take(self.values, steps, rows),
                old_log_prob=self._take(self.log_probs, steps, rows),
                advantages=self._take(self.advantages, steps, rows),
                returns=self._take(self.returns, steps, rows),
            )

    def _take(self, array: Array, steps: Array, rows: Array) -> Tensor:
        return self.to_torch(array[steps, rows], copy=False)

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


def split_actions(actions: Tensor) -> tuple[Tensor, Tensor]:
    """Return the slots and the placements, [B] each, of actions [B, 2]; or of [B] if there is one slot."""
    actions = actions.long()
    return (actions[:, 0], actions[:, 1]) if actions.ndim == 2 else (torch.zeros_like(actions), actions)


def choose(logits: Tensor, deterministic: bool) -> Tensor:
    """Sample an option [B] from each row of logits [B, n], or take the most likely one."""
    if deterministic:
        return logits.argmax(-1)

    # Inverse transform sampling takes one random number per row, where `torch.multinomial` takes one per option.
    cumulative = logits.softmax(-1).cumsum(-1)
    if math.isnan(cumulative[:, -1].sum()):  # the search below would return an index past the end
        raise FloatingPointError("The logits are NaN, so training has diverged. Scale the features and rewards down.")

    thresholds = (1 - torch.rand(len(logits), 1)) * cumulative[:, -1:]  # above 0, so masked options are never chosen
    return torch.searchsorted(cumulative, thresholds).squeeze(-1)


def log_prob_of(logits: Tensor, chosen: Tensor) -> Tensor:
    """Return the log-probabilities [B] of the chosen options [B]."""
    return logits.log_softmax(-1).gather(-1, chosen[:, None]).squeeze(-1)


def entropy_of(logits: Tensor) -> Tensor:
    """Return the entropy [B] of each row of logits [B, n]."""
    return -(logits.softmax(-1) * logits.log_softmax(-1)).sum(-1)
