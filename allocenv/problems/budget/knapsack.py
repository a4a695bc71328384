"""Exact allocation of rollouts at equal costs, a multiple-choice knapsack, and allocation within a token budget.

Maximise sum_i V_i(n_i) subject to sum_i n_i = total and low_i <= n_i <= up_i.

Why greedy is exact. D(N) = V(N+1) - V(N) falls with N (for the gradient D(N+1) - D(N) = -g [p^N (1-p)^2 +
(1-p)^N p^2] < 0, likewise for the other shapes), and a mean of falling curves falls: so V_i is concave, known
or expected. Let n be the greedy allocation, which takes the largest gain again and again, and m any other one of
the same total. Then some i has n_i > m_i and some j has n_j < m_j. Greedy took prompt i's last rollout although
j's rollout n_j + 1 was available: D_i(n_i - 1) >= D_j(n_j), and by concavity D_i(m_i) >= D_i(n_i - 1) >=
D_j(n_j) >= D_j(m_j - 1). So moving one rollout from j to i in m loses nothing and brings m nearer to n; repeated,
m becomes n.

The one exception: a gradient needs two rollouts, V(0) = V(1) = 0. With low_i = 0 the chord from 0 to 2 has
slope p (1-p) g = D(2). If the first two rollouts are one item, the slopes fall again and the same proof holds,
except where one rollout is left and the largest gain is such a pair. Let s be the pair's slope per rollout, the
marginal value of a rollout. Every allocation then loses against total + s what each prompt loses against its best
at price s. One rollout too many or too few of an odd size must be lost somewhere, and only a few places can be
the cheapest:

    another prompt takes it      loses s - (its gain)
    it is wasted                 loses s
    a prompt gives one back      loses (its last gain) - s, and the pair is taken
    a pair is given back         loses 2 (its slope - s), and a closed prompt of slope r takes three: 3 (s - r)

By tokens: maximise sum_i V_i(n_i) subject to sum_i c_i n_i <= tokens and low_i <= n_i <= up_i. Greedy by gain per token
solves the linear relaxation exactly up to the first item that does not fit (the values are concave); adding the share
of that item that would fit gives an upper bound. Items that do not fit are skipped and cheaper ones fill the rest, so
that the loss is at most one item: 1e-5 of the value for 256 prompts.

The bound is Dantzig's (1957) for the knapsack problem.

Source: derived; the problem is that of Knapsack RL (2509.25849), which solves it by dynamic programming.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.values import (
    GRADIENT,
    VARIANCE,
    Belief,
    Curves,
    Value,
    advance,
    curves,
    gain,
    next_gains,
    worth,
)

MANY = 128  # prompts from which on sampling saves time
STRIDE = 8  # every so-many-th prompt is in the sample
MARGIN = 1.2  # factor on the sampled price


class Bounds(NamedTuple):
    """Minimum and maximum number of rollouts of each prompt."""

    low: LongArray  # [M]
    up: LongArray  # [M]


def bounds(m: int, low: ArrayLike, up: ArrayLike) -> Bounds:
    """Return the bounds of m prompts, given as one number for all or one each.

    Raises:
        ValueError: a bound is not an integer of at least 0, or low exceeds up.
    """
    lows, ups = (_whole(m, name, x) for name, x in (("low", low), ("up", up)))
    if (lows > ups).any():
        i = int(np.argmax(lows > ups))
        raise ValueError(f"Expected low <= up, got {lows[i]} > {ups[i]} for prompt {i}.")
    return Bounds(lows, ups)


def allocate(of: Value, belief: Belief, total: int, low: ArrayLike = 2, up: ArrayLike = 128) -> LongArray:
    """Return the rollouts [M] that maximise the expected value and sum to `total`. O(M + total log M).

    Ties go to the prompt with fewer rollouts, then to the first one.

    Args:
        of: the value, such as VALUES["infogain"].
        belief: about the M success rates.
        total: rollouts to allocate.
        low: minimum rollouts of a prompt, for all or [M]. 0 allows prompts to be left out.
        up: maximum rollouts of a prompt, for all or [M].

    Raises:
        ValueError: bad bounds, a total below the sum of `low` or above the sum of `up`, or low < 2 for
        `variance`.
    """
    limits = bounds(len(belief.wins), low, up)
    require_concave(of, limits.low)
    require_total(total, int(limits.low.sum()), int(limits.up.sum()), len(limits.low))
    paired = pairs(of, limits)
    levels = limits.low.copy()
    left = _fill_up(of, belief, levels, limits.up, paired, int(total) - int(levels.sum()))
    if left:
        _place_odd(of, belief, levels, limits, paired)
    return levels


def take_largest(gains: Array, room: int) -> LongArray:
    """Return how many of the `room` largest gains [M, L] are in each row; gains must fall along each row.

    This is the exact allocation for concave values given as a table. Ties go to the lower level, then to the lower row.
    O(M L log(M L)).

    Raises:
        ValueError: `room` is below 0 or above M L, or gains rise along a row.
    """
    m, levels = gains.shape
    if not 0 <= room <= m * levels:
        raise ValueError(f"Expected room from 0 to {m * levels}, got {room}.")
    if (np.diff(gains, axis=1) > 1e-12).any():
        raise ValueError("Expected gains that fall along each row.")
    falling = np.minimum.accumulate(gains, axis=1)
    order = np.argsort(-falling.T, axis=None, kind="stable")[:room]
    return np.bincount(order % m, minlength=m).astype(np.int64) if m else np.zeros(0, np.int64)


def require_concave(of: Value, low: LongArray) -> None:
    """Raise ValueError if the value is not defined for the minimum rollouts."""
    if of.shape == VARIANCE and (low < 2).any():
        raise ValueError(f"Expected low >= 2 for the value `variance`, got {low.min()}.")


def require_total(total: int, least: int, most: int, m: int) -> None:
    """Raise ValueError if no allocation has this total."""
    if not least <= total <= most or total != int(total):
        raise ValueError(
            f"Expected a whole total from {least} to {most} for {m} prompts and their bounds, got {total}."
        )


def pairs(of: Value, limits: Bounds) -> BoolArray:
    """Return the mask of prompts [M] whose first two rollouts are one item."""
    two: BoolArray = (limits.low == 0) & (limits.up >= 2) & (of.shape == GRADIENT)
    return two


def _whole(m: int, name: str, x: ArrayLike) -> LongArray:
    if type(x) is int and x >= 0:
        return np.full(m, x, np.int64)
    given = np.asarray(x)
    if given.shape not in ((), (m,)) or given.dtype.kind not in "iu":
        raise ValueError(f"Expected {name}: one whole number or one for each of {m} prompts, got {x!r}.")
    if (given < 0).any():
        raise ValueError(f"Expected {name} >= 0, got {given.min()}.")
    return np.array(np.broadcast_to(given, (m,)), np.int64)


def _fill_up(of: Value, belief: Belief, levels: LongArray, up: LongArray, paired: BoolArray, room: int) -> int:
    """Allocate `room` rollouts in place. Return 1 if one is left and the best item is a pair, else 0.

    With many prompts, most rollouts are allocated without a heap: at a price that leaves some rollouts over, everything
    that gains more belongs to the greedy allocation. A sample of the prompts gives such a price. If it is too low, the
    heap does all the work.
    """
    at = np.where((levels == 0) & (of.shape == GRADIENT), 1, levels)
    worthless = (at > levels) & ~paired
    if len(levels) >= MANY:
        made, taken = curves(of, belief, at), levels.copy()
        price = _sampled_price(of, belief, at, up, room)
        left = take_above(made, taken, up, paired, worthless, price, room)
        if left >= 0:
            levels[:] = taken
            return _top_up(made, levels, up, paired, worthless, left)[0]
    return _top_up(curves(of, belief, at), levels, up, paired, worthless, room)[0]


def _sampled_price(of: Value, belief: Belief, at: LongArray, up: LongArray, room: int) -> float:
    """Return a little more than the gain of the last rollout, estimated from a sample of prompts without pairs."""
    weight, wins, losses = (np.ascontiguousarray(x[::STRIDE]) for x in belief[:3])
    levels, top = at[::STRIDE].copy(), up[::STRIDE].copy()
    share = min(room * len(levels) // len(at), int((top - levels).clip(0).sum()))
    made = curves(of, Belief(weight, wins, losses, belief.spread), levels)
    alone = np.zeros(len(levels), bool)
    return MARGIN * _top_up(made, levels, top, alone, alone, share)[1]


def _top_up(
    made: Curves, levels: LongArray, up: LongArray, paired: BoolArray, worthless: BoolArray, room: int
) -> tuple[int, float]:
    """Return what `_fill_up` does, using only the heap, and the gain on top of the heap at the end."""
    key = np.zeros(len(up))
    left: int = fill_by_heap(made, levels, up, paired, worthless, room, key, np.empty(len(up), np.int32))
    return left, float(key[0]) if len(key) else 0.0


@inlined
def goes_first(levels, i, j):
    """Return whether prompt i goes before j if their gains are equal."""
    return levels[i] < levels[j] or (levels[i] == levels[j] and i < j)


@inlined
def sink(key, row, levels, x, size):
    """Sift down entry x of the heap of gains `key` and prompts `row`.

    The largest gain is on top; ties go to the prompt with fewer rollouts, then to the first.
    """
    k, i = key[x], row[x]
    while True:
        child = 2 * x + 1
        if child >= size:
            break
        right = child + 1
        if right < size:
            if key[right] == key[child]:
                child += int(goes_first(levels, row[right], row[child]))
            else:
                child += int(key[right] > key[child])  # without a branch, which could not be predicted
        if k > key[child] or (k == key[child] and goes_first(levels, i, row[child])):
            break
        key[x], row[x] = key[child], row[child]
        x = child
    key[x], row[x] = k, i


@kernel
def take_above(c, levels, up, paired, worthless, price, room):
    """Allocate every rollout that gains more than `price`. Return the rollouts left, or -1 if there were too few."""
    for i in range(levels.size):
        while levels[i] < up[i] and not worthless[i]:
            two = paired[i] and levels[i] == 0
            if gain(c, i) * (0.5 if two else 1.0) <= price:
                break
            room -= 2 if two else 1
            if room < 0:
                return -1
            n = 1 if two else levels[i]
            advance(c, i, n)
            levels[i] = n + 1
    return room


@kernel
def fill_by_heap(c, levels, up, paired, worthless, room, key, row):
    """Allocate `room` rollouts, largest gain first. Return 1 if one is left and the best item is a pair, else 0."""
    size = 0
    for i in range(levels.size):
        if levels[i] < up[i]:
            row[size] = i
            key[size] = 0.0 if worthless[i] else gain(c, i)
            if paired[i] and levels[i] == 0:
                key[size] *= 0.5
            size += 1
    for x in range(size // 2 - 1, -1, -1):
        sink(key, row, levels, x, size)
    while room > 0 and size > 0:
        i = row[0]
        if paired[i] and levels[i] == 0:
            if room == 1:
                return 1
            levels[i] = 2
            room -= 2
            advance(c, i, 1)
        else:
            advance(c, i, levels[i])
            levels[i] += 1
            room -= 1
        if levels[i] < up[i]:
            key[0] = gain(c, i)
        else:
            size -= 1
            key[0], row[0] = key[size], row[size]
        sink(key, row, levels, 0, size)
    return 0


def _place_odd(of: Value, belief: Belief, levels: LongArray, limits: Bounds, paired: BoolArray) -> None:
    """Allocate the last rollout if the best item is a pair; the module's docstring lists the options."""
    forward = next_gains(of, belief, levels)  # 0 where there is nothing yet: wasted
    back = next_gains(of, belief, np.maximum(levels - 1, 0))
    slope = next_gains(of, belief, np.full_like(levels, 2))
    closed = paired & (levels == 0)
    top = _best(slope, closed)
    s = slope[top]
    taker = _best(forward, levels < limits.up)
    giver = _best(-back, (levels > limits.low) & ~(paired & (levels <= 2)))
    opened = _best(-slope, paired & (levels == 2))
    triple = _best(slope, closed & (limits.up >= 3))
    give = back[giver] - s if giver >= 0 else np.inf
    swap = 2 * (slope[opened] - s) + 3 * (s - slope[triple]) if opened >= 0 and triple >= 0 else np.inf
    if s - forward[taker] <= min(give, swap):
        levels[taker] += 1
    elif give <= swap:
        levels[giver] -= 1
        levels[top] = 2
    else:
        levels[opened], levels[triple] = 0, 3


def _best(score: Array, among: BoolArray) -> int:
    """Return the index of the first of the largest scores among some, or -1 if there are none."""
    return int(np.argmax(np.where(among, score, -np.inf))) if among.any() else -1


class TokenAllocation(NamedTuple):
    """Allocation of rollouts, with its value and an upper bound on any allocation's."""

    counts: LongArray  # [M]
    value: float
    bound: float
    tokens: float  # used


def allocate_tokens(
    of: Value, belief: Belief, costs: ArrayLike, tokens: float, low: ArrayLike = 2, up: ArrayLike = 128
) -> TokenAllocation:
    """Return rollouts of nearly the largest expected value within `tokens`, with an upper bound. O(M + n log M).

    Args:
        of: the value, such as VALUES["infogain"].
        belief: about the M success rates.
        costs: tokens of one rollout, above 0, [M].
        tokens: the budget.
        low: minimum rollouts of a prompt, for all or [M].
        up: maximum rollouts of a prompt, for all or [M].

    Raises:
        ValueError: bad bounds or costs, or fewer tokens than `low` takes.
    """
    limits = bounds(len(belief.wins), low, up)
    require_concave(of, limits.low)
    price = _prices(costs, limits, tokens)
    levels = limits.low.copy()
    at = np.where((levels == 0) & (of.shape == GRADIENT), 1, levels)
    paired = pairs(of, limits)
    worthless = (at > levels) & ~paired
    room = np.array([float(tokens) - float(levels @ price), 0.0])
    heap = (np.empty(len(levels)), np.empty(len(levels), np.int32))
    _fill(curves(of, belief, at), levels, limits.up, price, paired, worthless, room, *heap)
    value = float(worth(of, belief, levels).sum())
    return TokenAllocation(
        levels, value, max(value, float(room[1] + worth(of, belief, limits.low).sum())), float(levels @ price)
    )


def _prices(costs: ArrayLike, limits: Bounds, tokens: float) -> Array:
    price = np.asarray(costs, np.float64)
    if price.shape != limits.low.shape:
        raise ValueError(f"Expected one cost for each of {len(limits.low)} prompts, got shape {price.shape}.")
    if not ((price > 0) & (price < np.inf)).all():
        raise ValueError(f"Expected finite costs above 0, got {price[~((price > 0) & (price < np.inf))][0]}.")
    least = float(limits.low @ price)
    if not least <= tokens < np.inf:
        raise ValueError(f"Expected at least {least:g} tokens for the fewest rollouts, got {tokens}.")
    return price


@kernel
def _fill(c, levels, up, price, paired, worthless, room, key, row):
    """Spend room[0] by gain per token; set room[1] to the upper bound on the value added."""
    size = 0
    for i in range(levels.size):
        if levels[i] < up[i] and not worthless[i]:
            row[size] = i
            key[size] = gain(c, i) / (2.0 * price[i] if paired[i] else price[i])
            size += 1
    for x in range(size // 2 - 1, -1, -1):
        sink(key, row, levels, x, size)
    added, full = 0.0, False
    while size > 0:
        i = row[0]
        two = paired[i] and levels[i] == 0
        need = 2.0 * price[i] if two else price[i]
        if need > room[0]:
            if not full:
                room[1] = added + key[0] * room[0]
                full = True
            size -= 1
            key[0], row[0] = key[size], row[size]
            sink(key, row, levels, 0, size)
            continue
        room[0] -= need
        added += key[0] * need
        n = 1 if two else levels[i]
        advance(c, i, n)
        levels[i] = n + 1
        if levels[i] < up[i]:
            key[0] = gain(c, i) / price[i]
        else:
            size -= 1
            key[0], row[0] = key[size], row[size]
        sink(key, row, levels, 0, size)
    if not full:
        room[1] = added
