"""Validate the numbers that a trainer passes to `Allocator`. Failures raise ValueError with a one-line message."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator.prompt_ids import short_repr
from allocenv.utils.errors import UserError


def validate_amounts(name: str, values: ArrayLike, prompt_ids: Sequence[object]) -> Array:
    """Return the argument `name` as an array with one finite, non-negative number per prompt."""
    n_prompts = len(prompt_ids)
    try:
        amounts = np.asarray(values, np.float64)
    except (TypeError, ValueError):
        raise UserError(f"Expected {name}: {n_prompts} numbers, got {short_repr(values)}.") from None
    if amounts.shape != (n_prompts,):
        raise UserError(f"Expected {name}: {n_prompts} numbers, one for each prompt id, got shape {amounts.shape}.")

    is_valid = (amounts >= 0) & (amounts < np.inf)
    if not is_valid.all():
        i = int(np.argmin(is_valid))
        raise UserError(f"Expected {name} of at least 0, got {amounts[i]} for prompt {short_repr(prompt_ids[i])}.")
    return amounts


def validate_outcomes(
    n_correct: ArrayLike, n_rollouts: ArrayLike, prompt_ids: Sequence[object]
) -> tuple[Array, LongArray]:
    """Return the correct and total rollout counts as arrays with one entry per prompt."""
    n_correct = validate_amounts("n_correct", n_correct, prompt_ids)
    n_rollouts = validate_amounts("n_rollouts", n_rollouts, prompt_ids)

    is_fractional = n_rollouts != np.floor(n_rollouts)
    if is_fractional.any():
        i = int(np.argmax(is_fractional))
        prompt = short_repr(prompt_ids[i])
        raise UserError(f"Expected n_rollouts: a whole number, got {n_rollouts[i]} for prompt {prompt}.")
    n_rollouts = n_rollouts.astype(np.int64)

    has_too_many = n_correct > n_rollouts
    if has_too_many.any():
        i = int(np.argmax(has_too_many))
        actual = f"{n_correct[i]:g} of {n_rollouts[i]}"
        raise UserError(f"Expected n_correct <= n_rollouts, got {actual} for prompt {short_repr(prompt_ids[i])}.")
    return n_correct, n_rollouts


def validate_rewards(rewards: ArrayLike, n_rollouts: int) -> Array:
    """Return a list, array or tensor of rewards as an array. NaN is allowed, infinity is not."""
    values = rewards.tolist() if hasattr(rewards, "tolist") else rewards  # a tensor may be on any device
    try:
        array = np.asarray(values, np.float64)
    except (TypeError, ValueError):
        raise UserError(f"Expected rewards: {n_rollouts} numbers, got {short_repr(rewards)}.") from None
    if array.shape != (n_rollouts,):
        raise UserError(f"Expected rewards: {n_rollouts} numbers, one for each prompt id, got shape {array.shape}.")

    is_infinite = np.isinf(array)
    if is_infinite.any():
        i = int(np.argmax(is_infinite))
        raise UserError(f"Expected rewards: finite numbers, or NaN for none, got {array[i]} at index {i}.")
    return array


def validate_costs(costs: ArrayLike, n_prompts: int) -> Array:
    """Return the tokens per rollout as an array with one finite, positive number per prompt."""
    array = np.asarray(costs, np.float64)
    if array.shape != (n_prompts,) or not ((array > 0) & (array < np.inf)).all():
        raise UserError(f"Expected costs: {n_prompts} finite numbers above 0, got {short_repr(costs)}.")
    return array


def validate_rollout_budget(total: float, n_prompts: int, n_low: int, n_up: int) -> None:
    """Check that `total` is a number of rollouts that the prompts can share, with `n_low` to `n_up` each."""
    min_total = n_low * n_prompts
    max_total = n_up * n_prompts
    if not _is_integer(total) or not min_total <= total <= max_total:
        raise UserError(
            f"Expected an integer total from {min_total} to {max_total} rollouts "
            f"({n_prompts} prompts with {n_low} to {n_up} each), got {short_repr(total)}."
        )


def validate_token_budget(total: float, min_tokens: float) -> None:
    """Check that `total` is a finite number of at least `min_tokens`."""
    is_number = isinstance(total, (int, float, np.number)) and not isinstance(total, bool)
    if not is_number or not min_tokens <= total < np.inf:
        raise UserError(f"Expected at least {min_tokens:g} tokens for the minimum rollouts, got {short_repr(total)}.")


def _is_integer(value: object) -> bool:
    if isinstance(value, float):
        return value.is_integer()
    return isinstance(value, (int, np.integer)) and not isinstance(value, bool)
