"""Allocation of rollouts within a token budget, where the cost c_i of a rollout depends on the prompt.

    maximise sum_i V_i(n_i)   subject to   sum_i c_i n_i <= tokens,   low_i <= n_i <= up_i

The values are concave, so greedy by gain per token solves the linear relaxation exactly up to the first item that does
not fit. Adding the fraction of that item that would fit gives an upper bound (Dantzig, 1957). Items that do not fit are
skipped and cheaper ones fill the rest. So the loss is at most one item, about 1e-5 of the value for 256 prompts.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.budget.allocator.gain_heap import heapify, sift_down
from allocenv.problems.budget.allocator.knapsack import make_knapsack
from allocenv.problems.budget.values import (
    Belief,
    GainCurves,
    Value,
    advance_curve,
    expected_value,
    gain_curves,
    next_gain,
)
from allocenv.utils.errors import UserError


class TokenAllocation(NamedTuple):
    """The result of `allocate_tokens`."""

    counts: LongArray  # [M]  the rollout counts
    value: float  # their total expected value
    bound: float  # no allocation within the budget has a higher value
    tokens: float  # the tokens that they use


def allocate_tokens(
    value: Value, belief: Belief, costs: ArrayLike, tokens: float, low: ArrayLike = 2, up: ArrayLike = 128
) -> TokenAllocation:
    """Return a near-optimal allocation within a token budget, in O(M + rollouts log M).

    Args:
        value: the value function to maximise, such as `VALUES["infogain"]`.
        belief: the belief about the M success rates.
        costs: each prompt's tokens per rollout, [M].
        tokens: the token budget.
        low: the minimum rollouts per prompt, one integer or [M].
        up: the maximum rollouts per prompt, one integer or [M].

    Raises:
        ValueError: the bounds are invalid, a cost is not positive, or the budget does not cover the minimum rollouts.
    """
    n_prompts = len(belief.alpha)
    knapsack = make_knapsack(value, n_prompts, low, up)
    costs = _validate_costs(costs, n_prompts)

    min_tokens = float(knapsack.low @ costs)
    if not min_tokens <= tokens < np.inf:
        raise UserError(f"Expected at least {min_tokens:g} tokens for the minimum rollouts, got {tokens}.")

    counts = knapsack.low.copy()
    max_added_value = _fill_by_gain_per_token(
        gain_curves(value, belief, knapsack.curve_start),
        counts,
        knapsack.up,
        knapsack.is_paired,
        knapsack.is_worthless,
        costs,
        float(tokens) - min_tokens,
        np.empty(n_prompts),
        np.empty(n_prompts, np.int32),
    )

    total_value = float(expected_value(value, belief, counts).sum())
    bound = float(max_added_value + expected_value(value, belief, knapsack.low).sum())
    return TokenAllocation(counts, value=total_value, bound=max(total_value, bound), tokens=float(counts @ costs))


def _validate_costs(costs: ArrayLike, n_prompts: int) -> Array:
    array = np.asarray(costs, np.float64)
    if array.shape != (n_prompts,):
        raise UserError(f"Expected one cost for each of {n_prompts} prompts, got shape {array.shape}.")

    is_valid = (array > 0) & (array < np.inf)
    if not is_valid.all():
        raise UserError(f"Expected finite costs above 0, got {array[~is_valid][0]}.")
    return array


@kernel
def _fill_by_gain_per_token(
    curves: GainCurves,
    counts: LongArray,
    up: LongArray,
    is_paired: BoolArray,
    is_worthless: BoolArray,
    costs: Array,
    tokens_left: float,
    heap_gains: Array,
    heap_prompts: IntArray,
) -> float:
    """Add rollouts to `counts` until nothing fits. Return an upper bound on the value that any allocation can add.

    `up`, `is_paired` and `is_worthless` are fields of the `Knapsack`. The heap's arrays, [M], are scratch space.
    """
    # Build a heap of each prompt's next gain per token.
    size = 0
    for prompt in range(counts.size):
        if counts[prompt] < up[prompt] and not is_worthless[prompt]:
            item_cost = 2.0 * costs[prompt] if is_paired[prompt] else costs[prompt]
            heap_prompts[size] = prompt
            heap_gains[size] = next_gain(curves, prompt) / item_cost
            size += 1
    heapify(heap_gains, heap_prompts, counts, size)

    added_value = 0.0
    bound = 0.0
    all_items_fit = True
    while size > 0:
        best = heap_prompts[0]
        is_pair = is_paired[best] and counts[best] == 0
        item_cost = 2.0 * costs[best] if is_pair else costs[best]
        item_fits = item_cost <= tokens_left

        # Take the item if it fits. The first one that does not fit gives the fractional knapsack bound.
        if item_fits:
            tokens_left -= item_cost
            added_value += heap_gains[0] * item_cost
            curve_count = 1 if is_pair else counts[best]
            advance_curve(curves, best, curve_count)
            counts[best] = curve_count + 1
        elif all_items_fit:
            bound = added_value + heap_gains[0] * tokens_left
            all_items_fit = False

        # Update the prompt's entry in the heap.
        if item_fits and counts[best] < up[best]:
            heap_gains[0] = next_gain(curves, best) / costs[best]
        else:  # the prompt leaves the heap
            size -= 1
            heap_gains[0] = heap_gains[size]
            heap_prompts[0] = heap_prompts[size]
        sift_down(heap_gains, heap_prompts, counts, 0, size)

    return added_value if all_items_fit else bound
