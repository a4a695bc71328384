"""Exact allocation of a number of rollouts to prompts: a multiple-choice knapsack with equal costs.

    maximise sum_i V_i(n_i)   subject to   sum_i n_i = total,   low_i <= n_i <= up_i

Why greedy is exact: the gain D(N) = V(N+1) - V(N) decreases with N. For the gradient shape, D(N+1) - D(N) =
-g [p^N (1-p)^2 + (1-p)^N p^2] < 0, and likewise for the other shapes. An average of decreasing curves also decreases,
so V_i is concave whether or not the rate is known. Let n be the greedy allocation, which always takes the largest gain,
and m any other allocation with the same total. Then n_i > m_i for some i, and n_j < m_j for some j. Greedy took the
last rollout of i although rollout n_j + 1 of j was available, so by concavity

    D_i(m_i) >= D_i(n_i - 1) >= D_j(n_j) >= D_j(m_j - 1).

Moving one rollout from j to i in m therefore loses nothing and brings m closer to n. Repeating this turns m into n.

The one exception is that a gradient needs two rollouts: V(0) = V(1) = 0. With low_i = 0, the chord from 0 to 2 has
slope p (1-p) g = D(2). Treating the first two rollouts as a single item, a "pair", restores decreasing slopes. The same
proof then holds, unless exactly one rollout is left and the best item is a pair.

In that case, take the pair's slope s as the price of a rollout. An allocation falls short of the Lagrangian bound by
the sum of each prompt's loss relative to its best count at that price. The odd rollout must cause a loss somewhere,
and the cheapest option is one of these:

    another prompt takes it      loses s - (its gain)
    it is wasted                 loses s
    a prompt gives one back      loses (its last gain) - s, and the pair is taken
    a pair is given back         loses 2 (its slope - s), and a skipped prompt of slope r takes three: 3 (s - r)

Knapsack RL (arXiv 2509.25849) poses the same problem and solves it by dynamic programming.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.budget.allocator.gain_heap import heapify, sift_down
from allocenv.problems.budget.values import (
    GRADIENT,
    VARIANCE,
    Belief,
    GainCurves,
    Value,
    advance_curve,
    gain_curves,
    next_gain,
    next_gains,
)
from allocenv.utils.errors import UserError

MIN_PROMPTS_FOR_SAMPLING = 128  # with fewer prompts, estimating a price first saves no time
SAMPLE_STRIDE = 8  # one in this many prompts is in the sample
PRICE_MARGIN = 1.2  # inflates the sampled price so that it is rarely too low
CONCAVITY_TOLERANCE = 1e-12

NO_PROMPT = -1
OVER_BUDGET = -1  # returned instead of the number of rollouts left


class Knapsack(NamedTuple):
    """The items that each of M prompts offers. An item is one rollout, or a pair of the first two."""

    low: LongArray  # [M]  the minimum number of rollouts
    up: LongArray  # [M]  the maximum number of rollouts
    curve_start: LongArray  # [M]  the count at which the gain curve starts: `low`, or 1 if one rollout has no value
    is_paired: BoolArray  # [M]  the first two rollouts are one item
    is_worthless: BoolArray  # [M]  the prompt needs a pair, but `up` does not allow one


def make_knapsack(value: Value, n_prompts: int, low: ArrayLike, up: ArrayLike) -> Knapsack:
    """Return the knapsack for these bounds, each given as a single integer or one per prompt.

    Raises:
        ValueError: a bound is not a non-negative integer, `low` exceeds `up`, or `low` is below 2 for `variance`.
    """
    low = _broadcast_bound("low", low, n_prompts)
    up = _broadcast_bound("up", up, n_prompts)

    if (low > up).any():
        prompt = int(np.argmax(low > up))
        raise UserError(f"Expected low <= up, got {low[prompt]} > {up[prompt]} for prompt {prompt}.")
    if value.shape == VARIANCE and (low < 2).any():
        raise UserError(f"Expected low >= 2 for the value `variance`, got {low.min()}.")

    needs_pair = (low == 0) & (value.shape == GRADIENT)
    is_paired = needs_pair & (up >= 2)
    return Knapsack(
        low, up, curve_start=np.where(needs_pair, 1, low), is_paired=is_paired, is_worthless=needs_pair & ~is_paired
    )


def allocate(value: Value, belief: Belief, total: int, low: ArrayLike = 2, up: ArrayLike = 128) -> LongArray:
    """Return the rollout counts, [M], that maximise the expected value and sum to `total`.

    Ties go to the prompt with fewer rollouts, then to the first one. Runs in O(M + total log M).

    Args:
        value: the value function to maximise, such as `VALUES["infogain"]`.
        belief: the belief about the M success rates.
        total: the number of rollouts to allocate.
        low: the minimum rollouts per prompt, one integer or [M]. 0 allows prompts to be skipped.
        up: the maximum rollouts per prompt, one integer or [M].

    Raises:
        ValueError: the bounds are invalid (see `make_knapsack`) or do not allow this total.
    """
    n_prompts = len(belief.alpha)
    knapsack = make_knapsack(value, n_prompts, low, up)

    min_total = int(knapsack.low.sum())
    max_total = int(knapsack.up.sum())
    if not min_total <= total <= max_total or total != int(total):
        raise UserError(
            f"Expected an integer total from {min_total} to {max_total} for {n_prompts} prompts and their bounds, "
            f"got {total}."
        )

    counts, curves, n_left = _allocate_in_bulk(value, belief, knapsack, int(total) - min_total)
    n_left, _ = _fill_greedily(curves, counts, knapsack, n_left)
    if n_left > 0:
        _place_odd_rollout(value, belief, knapsack, counts)
    return counts


def take_largest(gains: Array, n_rollouts: int) -> LongArray:
    """Return how many of the `n_rollouts` largest entries of `gains`, [M, L], lie in each row.

    This is the exact allocation for concave values that are given as a table. Ties go to the lower column, then to the
    lower row. Runs in O(M L log(M L)).

    Raises:
        ValueError: `n_rollouts` is not between 0 and M L, or the gains rise along a row.
    """
    if not 0 <= n_rollouts <= gains.size:
        raise UserError(f"Expected n_rollouts from 0 to {gains.size}, got {n_rollouts}.")
    if (np.diff(gains, axis=1) > CONCAVITY_TOLERANCE).any():
        raise UserError("Expected non-increasing gains along each row.")

    n_prompts = len(gains)
    if n_prompts == 0:
        return np.zeros(0, np.int64)

    monotone_gains = np.minimum.accumulate(gains, axis=1)  # removes increases caused by rounding
    top_indices = np.argsort(-monotone_gains.T, axis=None, kind="stable")[:n_rollouts]
    return np.bincount(top_indices % n_prompts, minlength=n_prompts).astype(np.int64)


def _broadcast_bound(name: str, bound: ArrayLike, n_prompts: int) -> LongArray:
    if type(bound) is int and bound >= 0:  # the usual case, without NumPy's overhead
        return np.full(n_prompts, bound, np.int64)

    array = np.asarray(bound)
    if array.shape not in ((), (n_prompts,)) or array.dtype.kind not in "iu":
        raise UserError(f"Expected {name}: one whole number or one for each of {n_prompts} prompts, got {bound!r}.")
    if (array < 0).any():
        raise UserError(f"Expected {name} >= 0, got {array.min()}.")
    return np.array(np.broadcast_to(array, (n_prompts,)), np.int64)


# Bulk allocation before the heap is used


def _allocate_in_bulk(
    value: Value, belief: Belief, knapsack: Knapsack, n_left: int
) -> tuple[LongArray, GainCurves, int]:
    """Allocate most of `n_left` rollouts beyond the minimum. Return the counts, their curves and the rollouts left.

    If taking every item that gains more than some price stays within budget, all those items belong to the greedy
    allocation. The price is estimated from a sample of prompts. If it proves too low, the heap does all the work.
    """
    if len(knapsack.low) >= MIN_PROMPTS_FOR_SAMPLING:
        counts = knapsack.low.copy()
        curves = gain_curves(value, belief, knapsack.curve_start)
        price = _estimate_price(value, belief, knapsack, n_left)

        n_remaining = _take_above_price(
            curves, counts, knapsack.up, knapsack.is_paired, knapsack.is_worthless, price, n_left
        )
        if n_remaining != OVER_BUDGET:
            return counts, curves, n_remaining

    return knapsack.low.copy(), gain_curves(value, belief, knapsack.curve_start), n_left


def _estimate_price(value: Value, belief: Belief, knapsack: Knapsack, n_left: int) -> float:
    """Estimate the marginal gain of the last rollout from a sample of prompts, ignoring pairs, and add a margin."""
    sample = slice(None, None, SAMPLE_STRIDE)
    sample_belief = Belief(
        weight=np.ascontiguousarray(belief.weight[sample]),
        alpha=np.ascontiguousarray(belief.alpha[sample]),
        beta=np.ascontiguousarray(belief.beta[sample]),
        increment=belief.increment,
    )

    counts = knapsack.curve_start[sample].copy()
    up = knapsack.up[sample].copy()
    all_false = np.zeros(len(counts), np.bool_)
    sample_knapsack = Knapsack(low=counts, up=up, curve_start=counts, is_paired=all_false, is_worthless=all_false)

    sample_budget = n_left * len(counts) // len(knapsack.low)
    capacity = int((up - counts).clip(0).sum())
    curves = gain_curves(value, sample_belief, counts)
    _, marginal_gain = _fill_greedily(curves, counts, sample_knapsack, min(sample_budget, capacity))
    return PRICE_MARGIN * marginal_gain


@kernel
def _take_above_price(
    curves: GainCurves,
    counts: LongArray,
    up: LongArray,
    is_paired: BoolArray,
    is_worthless: BoolArray,
    price: float,
    n_left: int,
) -> int:
    """Add every item that gains more than `price` per rollout to `counts`. Return the rollouts left, or OVER_BUDGET."""
    for prompt in range(counts.size):
        while counts[prompt] < up[prompt] and not is_worthless[prompt]:
            is_pair = is_paired[prompt] and counts[prompt] == 0
            if next_gain(curves, prompt) * (0.5 if is_pair else 1.0) <= price:
                break

            n_left -= 2 if is_pair else 1
            if n_left < 0:
                return OVER_BUDGET

            curve_count = 1 if is_pair else counts[prompt]
            advance_curve(curves, prompt, curve_count)
            counts[prompt] = curve_count + 1
    return n_left


# Greedy allocation


def _fill_greedily(curves: GainCurves, counts: LongArray, knapsack: Knapsack, n_left: int) -> tuple[int, float]:
    """Add `n_left` rollouts to `counts`, the largest gain first.

    Returns:
        The number of rollouts left (1 if the best item is a pair that no longer fits, otherwise 0), and the gain per
        rollout of the best remaining item.
    """
    heap_gains = np.zeros(len(counts))
    heap_prompts = np.empty(len(counts), np.int32)
    n_left = _fill_from_heap(
        curves, counts, knapsack.up, knapsack.is_paired, knapsack.is_worthless, n_left, heap_gains, heap_prompts
    )

    marginal_gain = float(heap_gains[0]) if len(counts) else 0.0
    return n_left, marginal_gain


@kernel
def _fill_from_heap(
    curves: GainCurves,
    counts: LongArray,
    up: LongArray,
    is_paired: BoolArray,
    is_worthless: BoolArray,
    n_left: int,
    heap_gains: Array,
    heap_prompts: IntArray,
) -> int:
    """The kernel of `_fill_greedily`. It takes plain arrays because calls with a NamedTuple are slower."""
    # Build a heap of each prompt's next gain per rollout. A pair's gain is spread over its two rollouts.
    size = 0
    for prompt in range(counts.size):
        if counts[prompt] < up[prompt]:
            heap_prompts[size] = prompt
            heap_gains[size] = 0.0 if is_worthless[prompt] else next_gain(curves, prompt)
            if is_paired[prompt] and counts[prompt] == 0:
                heap_gains[size] *= 0.5
            size += 1
    heapify(heap_gains, heap_prompts, counts, size)

    while n_left > 0 and size > 0:
        # Give the best prompt its next item: a pair, or a single rollout.
        best = heap_prompts[0]
        if is_paired[best] and counts[best] == 0:
            if n_left == 1:
                return 1
            advance_curve(curves, best, 1)
            counts[best] = 2
            n_left -= 2
        else:
            advance_curve(curves, best, counts[best])
            counts[best] += 1
            n_left -= 1

        # Update its entry in the heap.
        if counts[best] < up[best]:
            heap_gains[0] = next_gain(curves, best)
        else:  # the prompt leaves the heap
            size -= 1
            heap_gains[0] = heap_gains[size]
            heap_prompts[0] = heap_prompts[size]
        sift_down(heap_gains, heap_prompts, counts, 0, size)
    return 0


def _place_odd_rollout(value: Value, belief: Belief, knapsack: Knapsack, counts: LongArray) -> None:
    """Add the last rollout to `counts` when the best item is a pair. The module's docstring derives the options."""
    next_rollout_gains = next_gains(value, belief, counts)  # 0 for a skipped prompt, where the rollout would be wasted
    last_rollout_gains = next_gains(value, belief, np.maximum(counts - 1, 0))
    pair_slope = next_gains(value, belief, np.full_like(counts, 2))

    is_skipped = knapsack.is_paired & (counts == 0)
    best_pair = _argmax_among(pair_slope, is_skipped)
    price = pair_slope[best_pair]

    # Another prompt takes the rollout.
    taker = _argmax_among(next_rollout_gains, counts < knapsack.up)
    taking_loss = price - next_rollout_gains[taker]

    # A prompt gives a rollout back, so that the pair fits.
    can_give = (counts > knapsack.low) & ~(knapsack.is_paired & (counts <= 2))
    giver = _argmax_among(-last_rollout_gains, can_give)
    giving_loss = np.inf if giver == NO_PROMPT else last_rollout_gains[giver] - price

    # A pair is given back, and a skipped prompt takes three.
    worst_pair = _argmax_among(-pair_slope, knapsack.is_paired & (counts == 2))
    best_triple = _argmax_among(pair_slope, is_skipped & (knapsack.up >= 3))
    swapping_loss = np.inf
    if worst_pair != NO_PROMPT and best_triple != NO_PROMPT:
        swapping_loss = 2 * (pair_slope[worst_pair] - price) + 3 * (price - pair_slope[best_triple])

    if taking_loss <= min(giving_loss, swapping_loss):
        counts[taker] += 1
    elif giving_loss <= swapping_loss:
        counts[giver] -= 1
        counts[best_pair] = 2
    else:
        counts[worst_pair] = 0
        counts[best_triple] = 3


def _argmax_among(scores: Array, is_eligible: BoolArray) -> int:
    """Return the first eligible prompt with the highest score, or NO_PROMPT."""
    if not is_eligible.any():
        return NO_PROMPT
    return int(np.argmax(np.where(is_eligible, scores, -np.inf)))
