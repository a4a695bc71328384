"""Stable-Baselines3's PPO and MaskablePPO, with each term of the loss as a method to override.

SB3 computes the loss in the middle of `train`, so that a change to it needs a copy of the whole method. These classes
give the same weights as SB3's. B is the size of a minibatch.

Source: Schulman et al., "Proximal Policy Optimization Algorithms", 2017, sections 3 and 5.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import sb3_contrib
import stable_baselines3
import torch
from gymnasium import spaces
from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm
from stable_baselines3.common.utils import explained_variance
from torch import Tensor
from torch.nn.functional import mse_loss

KL_MARGIN = 1.5  # an update stops once the KL divergence exceeds `target_kl` by this factor
LOSS_METHODS = ("loss", "policy_loss", "value_loss", "entropy_loss")

# The keys under which the buffer of a graph network adds the critic's targets to the observations
ITEM_RETURNS = "item_returns"  # [B, P]
ERROR_SCALES = "error_scales"  # [B, 2]  the rollout's mean squared errors: summed over the parts, and of the whole

# The whole return's share of the critic's loss. It keeps the items' errors from all pointing one way.
WHOLE_RETURN_SHARE = 0.15

#: The metrics of each minibatch of an update, under SB3's names.
type History = dict[str, list[float]]


class Minibatch(NamedTuple):
    """Steps of a rollout, with the present policy's outputs for them. Only those outputs have gradients.

    Args:
        observations: the observations by key, [B, ...]. A graph network has a `Graph` under `graph` instead.
        actions: the actions taken, [B]; or [B, 2] if a slot and its placement are one step.
        advantages: their advantages, [B], normalised if `normalize_advantage` is set.
        returns: the targets of the critic, [B].
        old_log_prob: the log-probabilities of the actions when they were taken, [B].
        old_values: the critic's values at that time, [B].
        log_prob: the log-probabilities of the actions now, [B].
        values: the critic's values now, [B].
        entropy: the entropy of the policy now, [B].
        item_values: the P parts that add up to `values`, [B, P]. P is 1 unless the critic predicts each item's return.
    """

    observations: dict[str, Tensor]
    actions: Tensor
    advantages: Tensor
    returns: Tensor
    old_log_prob: Tensor
    old_values: Tensor
    log_prob: Tensor
    values: Tensor
    entropy: Tensor
    item_values: Tensor

    @property
    def ratio(self) -> Tensor:
        """The probability of each action now, divided by that when it was taken, [B]."""
        return torch.exp(self.log_prob - self.old_log_prob)


def evaluate_samples(model: OnPolicyAlgorithm, samples: Any) -> Minibatch:
    """Run a model's policy on samples from its rollout buffer. The advantages are not yet normalised."""
    actions = samples.actions
    if isinstance(model.action_space, spaces.Discrete):
        actions = actions.long().flatten()

    mask_kwargs = {"action_masks": samples.action_masks} if hasattr(samples, "action_masks") else {}
    values, log_prob, entropy = model.policy.evaluate_actions(samples.observations, actions, **mask_kwargs)
    item_values = values.reshape(len(actions), -1)

    return Minibatch(
        observations=samples.observations,
        actions=actions,
        advantages=samples.advantages,
        returns=samples.returns,
        old_log_prob=samples.old_log_prob,
        old_values=samples.old_values,
        log_prob=log_prob,
        values=item_values.sum(dim=1),
        entropy=-log_prob if entropy is None else entropy,  # an estimate, where there is no analytical form
        item_values=item_values,
    )


class PPOUpdate(OnPolicyAlgorithm):
    """The update that `PPO` and `MaskablePPO` share. SB3's constructors set its hyperparameters."""

    batch_size: int
    n_epochs: int
    clip_range: Any
    clip_range_vf: Any
    normalize_advantage: bool
    target_kl: float | None

    def loss(self, batch: Minibatch) -> Tensor:
        """Return the scalar that a gradient step minimises: the weighted sum of the three terms.

        Args:
            batch: the samples of this gradient step, with the network's present outputs.
        """
        policy_loss = self.policy_loss(batch)
        value_loss = self.value_loss(batch)
        entropy_loss = self.entropy_loss(batch)

        self._terms = {"policy_gradient_loss": policy_loss, "value_loss": value_loss, "entropy_loss": entropy_loss}
        if isinstance(batch.observations, dict) and ITEM_RETURNS in batch.observations:  # SB3's name keeps its meaning
            self._terms |= {"value_loss": mse_loss(batch.returns, batch.values), "relative_value_loss": value_loss}
        return policy_loss + self.ent_coef * entropy_loss + self.vf_coef * value_loss

    def policy_loss(self, batch: Minibatch) -> Tensor:
        """Return the negative of the clipped surrogate objective, a scalar.

        Args:
            batch: the samples of this gradient step, with the network's present outputs.
        """
        clip_range = self.clip_range(self._current_progress_remaining)
        ratio = batch.ratio
        clipped_ratio = ratio.clamp(1 - clip_range, 1 + clip_range)
        return -torch.min(batch.advantages * ratio, batch.advantages * clipped_ratio).mean()

    def value_loss(self, batch: Minibatch) -> Tensor:
        """Return the critic's mean squared error, a scalar. Its weight is `vf_coef`.

        With a graph network, it covers each item's return too, and is relative to the errors during the rollout.

        Args:
            batch: the samples of this gradient step, with the network's present outputs.
        """
        values = batch.values
        if self.clip_range_vf is not None:
            clip_range = self.clip_range_vf(self._current_progress_remaining)
            values = batch.old_values + (values - batch.old_values).clamp(-clip_range, clip_range)
        whole_loss = mse_loss(batch.returns, values)
        if not isinstance(batch.observations, dict) or ITEM_RETURNS not in batch.observations:
            return whole_loss

        item_loss = (batch.observations[ITEM_RETURNS] - batch.item_values).square().sum(dim=1).mean()
        item_scale, whole_scale = batch.observations[ERROR_SCALES].mean(dim=0)
        return torch.lerp(item_loss / item_scale, whole_loss / whole_scale, WHOLE_RETURN_SHARE)

    def entropy_loss(self, batch: Minibatch) -> Tensor:
        """Return the negative of the mean entropy, a scalar. Its weight is `ent_coef`.

        Args:
            batch: the samples of this gradient step, with the network's present outputs.
        """
        return -batch.entropy.mean()

    def train(self) -> None:
        """Update the policy on the rollout in the buffer."""
        self.train_epochs(self._train_epoch)

    def train_epochs(self, train_epoch: Callable[[History], bool]) -> None:
        """Call a function such as `_train_epoch` for each epoch, and log the metrics. Shards pass their own."""
        self.policy.set_training_mode(True)
        self._update_learning_rate(self.policy.optimizer)

        history: History = defaultdict(list)
        for _ in range(self.n_epochs):
            is_complete = train_epoch(history)
            self._n_updates += 1
            if not is_complete:
                break

        for name, values in history.items():
            self.logger.record(f"train/{name}", np.mean(values))

        buffer = self.rollout_buffer
        self.logger.record(
            "train/explained_variance", explained_variance(buffer.values.ravel(), buffer.returns.ravel())
        )
        self.logger.record("train/n_updates", self._n_updates, exclude="tensorboard")
        self.logger.record("train/clip_range", self.clip_range(self._current_progress_remaining))

    def recorded_loss(self, batch: Minibatch, history: History) -> tuple[Tensor, float]:
        """Normalise the advantages, append the metrics to `history`, and return the loss and the KL divergence."""
        advantages = batch.advantages
        if self.normalize_advantage and len(advantages) > 1:
            batch = batch._replace(advantages=(advantages - advantages.mean()) / (advantages.std() + 1e-8))

        loss = self.loss(batch)
        terms = vars(self).pop("_terms", {})  # a subclass's `loss` need not compute them

        with torch.no_grad():
            change = batch.ratio - 1
            approx_kl = (change - (batch.log_prob - batch.old_log_prob)).mean()
            is_clipped = change.abs() > self.clip_range(self._current_progress_remaining)

        metrics = {**terms, "loss": loss, "approx_kl": approx_kl, "clip_fraction": is_clipped.float().mean()}
        for name, value in metrics.items():
            history[name].append(value.item())
        return loss, approx_kl.item()

    def has_moved_too_far(self, approx_kl: float) -> bool:
        """Return whether an update must stop at this KL divergence from the policy of the rollout."""
        return self.target_kl is not None and approx_kl > KL_MARGIN * self.target_kl

    def step_optimizer(self) -> None:
        """Clip the gradient, and change the weights by it."""
        torch.nn.utils.clip_grad_norm_(self.policy.parameters(), self.max_grad_norm)
        self.policy.optimizer.step()

    def _train_epoch(self, history: History) -> bool:
        """Take a gradient step on each minibatch, and append its metrics. Return False after an early stop."""
        for samples in self.rollout_buffer.get(self.batch_size):
            loss, approx_kl = self.recorded_loss(evaluate_samples(self, samples), history)
            if self.has_moved_too_far(approx_kl):
                return False

            self.policy.optimizer.zero_grad()
            loss.backward()  # type: ignore[no-untyped-call]
            self.step_optimizer()
        return True


class PPO(PPOUpdate, stable_baselines3.PPO):
    """The algorithm of the agents `two_stage` and `ppo`: Stable-Baselines3's PPO, with its loss in four methods.

    Override any of them in a subclass, and name that as `agent_params.algorithm`.
    """


class MaskablePPO(PPOUpdate, sb3_contrib.MaskablePPO):  # type: ignore[misc]
    """The algorithm of the agent `maskable_ppo`: sb3-contrib's MaskablePPO, with the same four methods as `PPO`."""
