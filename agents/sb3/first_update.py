"""Checks of a network in its first update. They find errors with which an agent still learns, only worse.

Both only warn, since dropout or a spare layer may be meant. Neither changes what the agent learns.
"""

import copy
import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import torch
from sb3_contrib import RecurrentPPO
from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm
from torch import Tensor, nn

from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.sb3.ppo import evaluate_samples

N_CHECKED_STEPS = 64
TOLERANCE = 3e-4  # the largest harmless difference of a log-probability; rounding accounts for about 1e-5

_log = logging.getLogger(__name__)


def compare_acting_and_learning(model: OnPolicyAlgorithm) -> None:
    """Warn if the update would see other log-probabilities than the rollout in the buffer, with the same weights."""
    if isinstance(model, RecurrentPPO):  # RecurrentPPO's samples are padded sequences
        return

    # SB3's `get` replaces the arrays of its buffer by flat ones.
    buffer = copy.copy(model.rollout_buffer)
    buffer.observations = copy.copy(buffer.observations)

    with preserve_rng_state():
        samples = next(buffer.get(N_CHECKED_STEPS))
        gap = _log_prob_gap(model, samples, is_training=True)
        if not gap > TOLERANCE:
            return

        if _log_prob_gap(model, samples, is_training=False) > TOLERANCE:
            cause = "The network's output for one instance may be random, or depend on the others in its batch."
        else:
            cause = "The network changes in training mode, as dropout and batch normalisation do."

    _log.warning(
        f"Warning: with the same weights, log-probabilities differ by up to {gap:.2g} between acting and learning. "
        f"{cause}"
    )


@torch.no_grad()
def _log_prob_gap(model: OnPolicyAlgorithm, samples: Any, is_training: bool) -> float:
    policy = model.policy
    statistics = [tensor.clone() for tensor in policy.buffers()]  # such as those of batch normalisation

    policy.set_training_mode(is_training)
    batch = evaluate_samples(model, samples)
    policy.set_training_mode(False)

    for tensor, saved in zip(policy.buffers(), statistics, strict=True):
        tensor.copy_(saved)
    return float((batch.log_prob - batch.old_log_prob).abs().max())


@contextmanager
def watch_gradients(policy: nn.Module, n_slots: int) -> Iterator[None]:
    """Warn of the trainable weights that no gradient reaches within the block."""
    weights = {
        name: weight
        for name, weight in policy.named_parameters()
        if weight.requires_grad and not _is_idle_by_design(name, n_slots)
    }
    reached: set[str] = set()

    def record(name: str, gradient: Tensor) -> None:
        reached.add(name)

    with ExitStack() as hooks:
        for name, weight in weights.items():
            hooks.enter_context(weight.register_hook(partial(record, name)))  # type: ignore[no-untyped-call]
        yield

    missed = [name for name in weights if name not in reached]
    if not reached:
        _log.warning("Warning: the first update took no gradient step. It may have stopped at agent_params.target_kl.")
    elif missed:
        _log.warning(f"Warning: these weights get no gradient, and will not learn: {', '.join(missed)}.")


def _is_idle_by_design(name: str, n_slots: int) -> bool:
    """Return whether a weight belongs to a target network, or has no use with this number of slots.

    A set policy does not choose among a single slot, and a linear policy needs its products only for a single one.
    """
    unused_part = ".slot_score." if n_slots == 1 else ".product_weights"
    return "_net_target." in name or unused_part in name
