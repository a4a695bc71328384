"""Model of sequential allocation: state, legal actions and their effects. Start reading here.

Each update has a batch of M prompts and a budget of rollouts, in one or more pools. An action raises one prompt to
a level of rollouts: the missing ones are drawn at once, and their outcomes are seen before the next action. Stopping
spreads the remaining budget evenly over the batch, updates the learner and loads the next batch. Stopping at once
thus gives equal groups.

In terms of the core: prompt = item, pool = bin, level = variant, rollouts = resource. A prompt stays in the pool of
its first rollouts. The learner is that of `learner.py`. Beliefs about success rates are those
of `estimators.py: DiscountedBeta`, for batches of learners; a test checks that the two agree.
"""

from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays, named_arrays
from allocenv.core.problem import ILLEGAL_REWARD
from allocenv.core.resource_state import UNPLACED, ResourceState, clear, empty_resource_state, fits, place, remove
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.estimators import LEAST_GROUPS, PASSES, START, fitted_beta
from allocenv.problems.budget.instance_sets import Instance
from allocenv.problems.budget.simulator import (
    LearnerState,
    SimulatorParams,
    begin,
    count_tokens,
    empty_learners,
    mean_rate,
    next_batch,
    put_learner,
    roll,
    update,
)

POINTS = 100.0  # rewards are gains of the mean success rate in points
HARD = 0.1  # a prompt is hard below this rate


class Form(NamedTuple):
    """Parameters of an episode, for kernels."""

    group: int  # rollouts of an equal group
    updates: int  # of an episode
    forget: float  # of the beliefs


# Columns of `State.totals`: sums over the updates of an episode
(
    GAINED,  # of the mean success rate
    GROUPS,  # prompts with rollouts
    EFFECTIVE,  # of them with both outcomes
    ROLLOUTS,
    USED,  # rollouts in groups with both outcomes
    HARD_MET,  # hard prompts
    HARD_SOLVED,  # of them solved at least once
    TOKENS,  # 1 = a mean correct rollout
    LARGEST,  # group
    ILLEGAL,  # actions
) = range(10)


class Beliefs(NamedTuple):
    """Discounted counts of P prompts, sums over recent groups of the pool, and the last group of each prompt."""

    correct: Annotated[Array, "B P"]
    wrong: Annotated[Array, "B P"]
    pool: Annotated[Array, "B 3"]  # groups, sum of k/n, sum of k(k-1)/(n(n-1))
    prior: Annotated[Array, "B 2"]  # Beta of the pool
    visits: Annotated[IntArray, "B P"]
    met: Annotated[LongArray, "B P"]  # update of the last visit, -1: never
    last: Annotated[IntArray, "B P"]  # its outcome: NO_GROUP, ALL_WRONG, BOTH, ALL_RIGHT


NO_GROUP, ALL_WRONG, BOTH, ALL_RIGHT = range(4)


class State(NamedTuple):
    """B learners in the middle of an episode. Only kernels of this file write to it."""

    alloc: ResourceState
    learner: LearnerState
    beliefs: Beliefs
    totals: Annotated[Array, "B 10"]  # see above
    begun: Annotated[Array, "B"]  # mean success rate at the start
    updates_left: Annotated[LongArray, "B"]
    steps_left: Annotated[LongArray, "B"]


def empty_beliefs(n: int, prompts: int) -> Beliefs:
    """Return arrays for `n` rows without observations."""
    beliefs = allocate_arrays(Beliefs, B=n, P=prompts)
    beliefs.prior[:], beliefs.met[:] = START, -1
    return beliefs


def forget_all(beliefs: Beliefs, b: int) -> None:
    """Reset row b to no observations."""
    for name, array in beliefs._asdict().items():
        array[b] = START if name == "prior" else -1 if name == "met" else 0


@kernel
def observe_batch(x, s, b, forget):
    """Update the beliefs with the current batch of row b."""
    groups, first, second = 0, 0.0, 0.0
    for j in range(s.prompt.shape[1]):
        i, n, k = s.prompt[b, j], s.rollouts[b, j], s.correct[b, j]
        if n == 0:
            continue
        x.correct[b, i] = forget * x.correct[b, i] + k
        x.wrong[b, i] = forget * x.wrong[b, i] + (n - k)
        x.visits[b, i] += 1
        x.met[b, i] = s.steps[b]
        x.last[b, i] = ALL_WRONG if k == 0 else ALL_RIGHT if k == n else BOTH
        if n >= 2:
            groups += 1
            first += k / n
            second += k * (k - 1) / (n * (n - 1))
    kept = np.exp(-groups / (PASSES * s.ease.shape[1]))
    x.pool[b, 0] = x.pool[b, 0] * kept + groups
    x.pool[b, 1] = x.pool[b, 1] * kept + first
    x.pool[b, 2] = x.pool[b, 2] * kept + second
    if x.pool[b, 0] >= LEAST_GROUPS:
        prior = fitted_beta(x.pool[b, 1] / x.pool[b, 0], x.pool[b, 2] / x.pool[b, 0])
        x.prior[b, 0], x.prior[b, 1] = prior


def empty_state(n: int, prompts: int, batch: int, pools: int, levels: tuple[int, ...], form: Form) -> State:
    """Return arrays for `n` episodes with a budget of batch x group rollouts in equal pools."""
    alloc = empty_resource_state(n, batch, pools, 1, 1, len(levels))
    alloc.n_items[:], alloc.n_bins[:], alloc.n_variants[:] = batch, pools, len(levels)
    alloc.demand[:, 0, :, 0] = levels
    total = batch * form.group
    alloc.capacity[:, 0, :] = total // pools + (np.arange(pools) < total % pools)
    return allocate_arrays(State, B=n)._replace(
        alloc=alloc, learner=empty_learners(n, prompts, batch), beliefs=empty_beliefs(n, prompts)
    )


def fill(params: SimulatorParams, form: Form, state: State, b: int, instance: Instance, steps: int) -> None:
    """Begin an episode in row b, after a warm-up with equal groups or from a saved row."""
    if instance.saved is not None:
        for name, array in named_arrays(state):
            array[b] = instance.saved[name]
        return
    put_learner(state.learner, b, instance.learner)
    forget_all(state.beliefs, b)
    _begin(params, form, state, b, instance.warm)
    state.totals[b] = 0.0
    state.begun[b] = state.learner.mean_rate[b]
    state.updates_left[b], state.steps_left[b] = form.updates, steps


def saved_row(state: State, b: int) -> dict[str, Any]:
    """Return a copy of row b."""
    return {name: array[b].copy() for name, array in named_arrays(state)}


@kernel
def _begin(params, form, e, b, warm):
    """Train with equal groups for `warm` updates."""
    begin(params, e.learner, b)
    clear(e.alloc, b)
    for _ in range(warm):
        for j in range(e.learner.prompt.shape[1]):
            roll(e.learner, b, j, form.group)
        _learn(params, form, e, b)


@kernel
def _learn(params, form, e, b):
    """Update the learner with the current batch; return the gain."""
    s, totals = e.learner, e.totals
    count_tokens(s, b)
    observe_batch(e.beliefs, s, b, form.forget)
    for j in range(s.prompt.shape[1]):
        n, k = s.rollouts[b, j], s.correct[b, j]
        totals[b, TOKENS] += s.tokens[b, j]
        totals[b, ROLLOUTS] += n
        totals[b, GROUPS] += n > 0
        totals[b, LARGEST] = max(totals[b, LARGEST], n)
        if 0 < k < n:
            totals[b, EFFECTIVE] += 1
            totals[b, USED] += n
        if s.rate[b, j] < HARD:
            totals[b, HARD_MET] += 1
            totals[b, HARD_SOLVED] += k > 0
    gain = update(params, s, b)
    totals[b, GAINED] += gain
    next_batch(params, s, b)
    return gain


@inlined
def over(e, b):
    """Return whether the episode has ended."""
    return e.updates_left[b] <= 0 or e.steps_left[b] <= 0


@inlined
def legal(e, b, slot, placement):
    """Return whether the action is legal: a higher level in the prompt's own pool, or in any for its first rollouts."""
    batch, n_levels = e.alloc.bin_of.shape[1], e.alloc.demand.shape[2]
    if over(e, b) or slot < 0 or slot > batch or placement < 0 or placement >= e.alloc.n_bins[b] * n_levels:
        return False
    if slot == batch:
        return placement == 0
    pool, level = placement // n_levels, placement % n_levels
    home = e.alloc.bin_of[b, slot]
    if home != UNPLACED and (home != pool or e.alloc.variant_of[b, slot] >= level):
        return False
    return fits(e.alloc, b, slot, pool, level)


@inlined
def raise_to(e, b, slot, pool, level):
    """Draw the rollouts that the prompt needs to reach a level."""
    if e.alloc.bin_of[b, slot] != UNPLACED:
        remove(e.alloc, b, slot)
    place(e.alloc, b, slot, pool, level)
    roll(e.learner, b, slot, e.alloc.demand[b, 0, level, 0] - e.learner.rollouts[b, slot])


@inlined
def finish(params, form, e, b):
    """Spread the remaining rollouts evenly, any extra over the first prompts; update the learner; return the gain."""
    batch, left = e.learner.prompt.shape[1], 0
    for pool in range(e.alloc.n_bins[b]):
        left += e.alloc.capacity[b, 0, pool] - e.alloc.used[b, 0, pool]
    for j in range(batch):
        roll(e.learner, b, j, left // batch + (j < left % batch))
    clear(e.alloc, b)
    e.updates_left[b] -= 1
    return _learn(params, form, e, b)


@kernel
def step(params, form, e, actions, out, lo, hi):
    """Carry out one action [B, 2] in each of the rows lo..hi; after the end of an episode it has no effect."""
    for b in range(lo, hi):
        slot, placement = actions[b, 0], actions[b, 1]
        out.rewards[b] = 0.0
        out.terminated[b] = out.illegal[b] = False
        out.truncated[b] = over(e, b)
        if out.truncated[b]:
            continue
        allowed = legal(e, b, slot, placement)
        e.steps_left[b] -= 1
        if not allowed:
            out.illegal[b] = True
            out.rewards[b] = ILLEGAL_REWARD
            e.totals[b, ILLEGAL] += 1
        elif slot == e.alloc.bin_of.shape[1]:
            out.rewards[b] = POINTS * finish(params, form, e, b)
        else:
            n_levels = e.alloc.demand.shape[2]
            raise_to(e, b, slot, placement // n_levels, placement % n_levels)
        out.terminated[b] = e.updates_left[b] <= 0
        out.truncated[b] = not out.terminated[b] and e.steps_left[b] <= 0


def check(params: SimulatorParams, e: State, b: int) -> None:
    """Raise ValueError where row b breaks an invariant."""
    s = e.learner
    level = e.alloc.variant_of[b]
    held = np.where(level == UNPLACED, 0, e.alloc.demand[b, 0, np.maximum(level, 0), 0])
    _expect(np.array_equal(held, s.rollouts[b]), b, "every prompt has the rollouts of its level")
    _expect(bool((s.correct[b] <= s.rollouts[b]).all()), b, "no prompt has more correct ones than rollouts")
    _expect(sorted(s.order[b]) == list(range(s.order.shape[1])), b, "a pass goes over every prompt once")
    _expect(bool(np.isclose(s.mean_rate[b], mean_rate(params, s, b))), b, "the mean rate is that of the pool")
    _expect(bool(np.isclose(e.totals[b, GAINED], s.mean_rate[b] - e.begun[b])), b, "the gains of the updates sum up")


def _expect(holds: bool, b: int, what: str) -> None:
    if not holds:
        raise ValueError(f"Row {b} is inconsistent: expected that {what}.")
