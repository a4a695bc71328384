"""The model of the rollout budget environment: its state, its legal actions and their effects. Start reading here.

Each update of the learner has a batch of M prompts and a budget of rollouts, divided into one or more pools. An action
raises one prompt to a level, which is a number of rollouts. The missing rollouts are sampled at once, and the agent
sees their outcomes before its next action. A prompt stays in the pool that paid for its first rollouts.

The stop action spreads the remaining budget evenly over the batch, updates the learner and loads the next batch. An
agent that always stops immediately therefore trains with equal groups.

In `ResourceState` terms, prompts are items, pools are bins, levels are variants, and rollouts are the resource.
The learner is in `simulator.py`, and the agent's beliefs are in `beliefs.py`.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray, Outcome
from allocenv.core.arrays import allocate_arrays, named_arrays
from allocenv.core.problem import ILLEGAL_REWARD
from allocenv.core.resource_state import UNPLACED, ResourceState, clear, empty_resource_state, fits, place, remove
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.budget.beliefs import Beliefs, allocate_beliefs, reset_beliefs, update_beliefs
from allocenv.problems.budget.instances.sets import Instance
from allocenv.problems.budget.simulator import (
    LearnerState,
    SimulatorParams,
    allocate_learners,
    load_learner,
    load_next_batch,
    pool_mean_rate,
    sample_rollouts,
    sample_tokens,
    start_training,
    update_learner,
)

PERCENTAGE_POINTS = 100.0  # converts a gain in mean success rate to a reward
HARD_THRESHOLD = 0.1  # a prompt is hard if its true success rate is below this

# The columns of `State.totals`. A group is "effective" if it has both outcomes.
RATE_GAIN = 0  # the gain in mean success rate
GROUPS = 1  # prompts that got rollouts
EFFECTIVE_GROUPS = 2
ROLLOUTS = 3
EFFECTIVE_ROLLOUTS = 4
HARD_PROMPTS = 5
HARD_SOLVED = 6  # hard prompts with at least one correct rollout
TOKENS = 7  # in units of an average correct rollout
LARGEST_GROUP = 8
ILLEGAL_ACTIONS = 9
N_TOTALS = 10


class Rules(NamedTuple):
    """The problem parameters that the kernels need."""

    group_size: int  # the mean number of rollouts per prompt
    n_updates: int  # learner updates per episode
    forget: float  # the discount factor of the beliefs


class State(NamedTuple):
    """The state of B episodes. Only this module writes to it."""

    alloc: ResourceState
    learner: LearnerState
    beliefs: Beliefs
    totals: Annotated[Array, "B T"]  # statistics of the episode so far; T = N_TOTALS
    initial_rate: Annotated[Array, "B"]  # the mean success rate at the start of the episode
    updates_left: Annotated[LongArray, "B"]
    steps_left: Annotated[LongArray, "B"]


# Starting episodes


def allocate_state(
    rules: Rules, n_rows: int, n_prompts: int, batch_size: int, n_pools: int, levels: tuple[int, ...]
) -> State:
    """Return a state with room for `n_rows` episodes. The pools get equal shares of each update's budget."""
    alloc = empty_resource_state(n_rows, items=batch_size, bins=n_pools, resources=1, shapes=1, variants=len(levels))
    alloc.n_items[:] = batch_size
    alloc.n_bins[:] = n_pools
    alloc.n_variants[:] = len(levels)
    alloc.demand[:, 0, :, 0] = levels

    pool_size, remainder = divmod(batch_size * rules.group_size, n_pools)
    alloc.capacity[:, 0, :] = pool_size
    alloc.capacity[:, 0, :remainder] += 1

    return allocate_arrays(State, B=n_rows, T=N_TOTALS)._replace(
        alloc=alloc,
        learner=allocate_learners(n_rows, n_prompts, batch_size),
        beliefs=allocate_beliefs(n_rows, n_prompts),
    )


def reset_row(
    params: SimulatorParams, rules: Rules, state: State, row: int, instance: Instance, max_steps: int
) -> None:
    """Start an episode after the instance's warm-up, or resume it from the instance's snapshot."""
    if instance.snapshot is not None:
        for name, array in named_arrays(state):
            array[row] = instance.snapshot[name]
        return

    load_learner(state.learner, row, instance.learner)
    reset_beliefs(state.beliefs, row)
    _warm_up(params, rules, state, row, instance.warm_up_updates)

    state.totals[row] = 0.0
    state.initial_rate[row] = state.learner.mean_rate[row]
    state.updates_left[row] = rules.n_updates
    state.steps_left[row] = max_steps


def copy_row(state: State, row: int) -> dict[str, Array]:
    """Return a copy of one row of every array, for `Instance.snapshot`."""
    return {name: array[row].copy() for name, array in named_arrays(state)}


@kernel
def _warm_up(params: SimulatorParams, rules: Rules, state: State, row: int, n_updates: int) -> None:
    """Train a learner that was just loaded for `n_updates` updates with equal groups."""
    start_training(params, state.learner, row)
    clear(state.alloc, row)

    for _ in range(n_updates):
        for slot in range(state.learner.prompt.shape[1]):
            sample_rollouts(state.learner, row, slot, rules.group_size)
        _train_on_batch(params, rules, state, row)


# Legal actions


@inlined
def is_over(state: State, row: int) -> bool:
    """Return whether the episode has ended."""
    return bool(state.updates_left[row] <= 0 or state.steps_left[row] <= 0)


@merged
def rollouts_left(alloc: ResourceState, row: int, pool: int) -> int:
    """Return a pool's remaining budget."""
    return int(alloc.capacity[row, 0, pool] - alloc.used[row, 0, pool])


@merged
def next_level(alloc: ResourceState, row: int, slot: int) -> int:
    """Return the index of the prompt's next level, or the number of levels if it is already at the top."""
    return 0 if alloc.bin_of[row, slot] == UNPLACED else int(alloc.variant_of[row, slot] + 1)


@inlined
def is_legal(state: State, row: int, slot: int, placement: int) -> bool:
    """Return whether the action stops, or raises a prompt to a higher level that its pool can pay for."""
    alloc = state.alloc
    stop_slot = alloc.bin_of.shape[1]
    n_levels = alloc.demand.shape[2]

    if is_over(state, row):
        return False
    if slot < 0 or slot > stop_slot or placement < 0 or placement >= alloc.n_bins[row] * n_levels:
        return False
    if slot == stop_slot:
        return placement == 0

    pool = placement // n_levels
    level = placement % n_levels
    current_pool = alloc.bin_of[row, slot]
    if current_pool != UNPLACED and (current_pool != pool or alloc.variant_of[row, slot] >= level):
        return False
    return fits(alloc, row, slot, pool, level)


# Effects of actions


@kernel
def step(
    params: SimulatorParams, rules: Rules, state: State, actions: IntArray, out: Outcome, lo: int, hi: int
) -> None:
    """Apply one action, [B, 2], in each row. After the end of an episode, actions have no effect."""
    stop_slot = state.alloc.bin_of.shape[1]
    n_levels = state.alloc.demand.shape[2]

    for row in range(lo, hi):
        out.rewards[row] = 0.0
        out.terminated[row] = False
        out.illegal[row] = False
        out.truncated[row] = is_over(state, row)
        if out.truncated[row]:
            continue

        slot = actions[row, 0]
        placement = actions[row, 1]
        if not is_legal(state, row, slot, placement):
            out.illegal[row] = True
            out.rewards[row] = ILLEGAL_REWARD
            state.totals[row, ILLEGAL_ACTIONS] += 1
        elif slot == stop_slot:
            out.rewards[row] = PERCENTAGE_POINTS * _finish_batch(params, rules, state, row)
        else:
            _raise_to_level(state, row, slot, placement // n_levels, placement % n_levels)

        state.steps_left[row] -= 1
        out.terminated[row] = state.updates_left[row] <= 0
        out.truncated[row] = not out.terminated[row] and state.steps_left[row] <= 0


@inlined
def _raise_to_level(state: State, row: int, slot: int, pool: int, level: int) -> None:
    """Sample the extra rollouts needed to reach this level, and charge them to the pool."""
    if state.alloc.bin_of[row, slot] != UNPLACED:
        remove(state.alloc, row, slot)
    place(state.alloc, row, slot, pool, level)

    n_missing = state.alloc.demand[row, 0, level, 0] - state.learner.rollouts[row, slot]
    sample_rollouts(state.learner, row, slot, n_missing)


@inlined
def _finish_batch(params: SimulatorParams, rules: Rules, state: State, row: int) -> float:
    """Spread the remaining rollouts evenly, with any extra on the first prompts, and train. Return the gain."""
    n_left = 0
    for pool in range(state.alloc.n_bins[row]):
        n_left += rollouts_left(state.alloc, row, pool)

    batch_size = state.learner.prompt.shape[1]
    for slot in range(batch_size):
        n_extra = 1 if slot < n_left % batch_size else 0
        sample_rollouts(state.learner, row, slot, n_left // batch_size + n_extra)

    clear(state.alloc, row)
    state.updates_left[row] -= 1
    return _train_on_batch(params, rules, state, row)


@kernel
def _train_on_batch(params: SimulatorParams, rules: Rules, state: State, row: int) -> float:
    """Update the beliefs and the learner with the current batch, and load the next. Return the gain in success rate."""
    learner = state.learner
    sample_tokens(learner, row)
    update_beliefs(state.beliefs, learner, row, rules.forget)
    _add_batch_to_totals(learner, row, state.totals)

    gain = update_learner(params, learner, row)
    state.totals[row, RATE_GAIN] += gain

    load_next_batch(params, learner, row)
    return gain


@merged
def _add_batch_to_totals(learner: LearnerState, row: int, totals: Array) -> None:
    for slot in range(learner.prompt.shape[1]):
        n_rollouts = learner.rollouts[row, slot]
        n_correct = learner.correct[row, slot]

        totals[row, TOKENS] += learner.tokens[row, slot]
        totals[row, ROLLOUTS] += n_rollouts
        totals[row, LARGEST_GROUP] = max(totals[row, LARGEST_GROUP], n_rollouts)

        if n_rollouts > 0:
            totals[row, GROUPS] += 1
        if 0 < n_correct < n_rollouts:
            totals[row, EFFECTIVE_GROUPS] += 1
            totals[row, EFFECTIVE_ROLLOUTS] += n_rollouts
        if learner.rate[row, slot] < HARD_THRESHOLD:
            totals[row, HARD_PROMPTS] += 1
            if n_correct > 0:
                totals[row, HARD_SOLVED] += 1


def check(params: SimulatorParams, state: State, row: int) -> None:
    """Raise ValueError if the row breaks an invariant."""
    learner = state.learner
    level = state.alloc.variant_of[row]
    level_rollouts = np.where(level == UNPLACED, 0, state.alloc.demand[row, 0, np.maximum(level, 0), 0])
    all_prompts = np.arange(learner.order.shape[1])
    gain = learner.mean_rate[row] - state.initial_rate[row]

    invariants = {
        "every prompt has the rollouts of its level": np.array_equal(level_rollouts, learner.rollouts[row]),
        "no prompt has more correct rollouts than rollouts": (learner.correct[row] <= learner.rollouts[row]).all(),
        "a pass visits every prompt once": np.array_equal(np.sort(learner.order[row]), all_prompts),
        "the mean rate is up to date": np.isclose(learner.mean_rate[row], pool_mean_rate(params, learner, row)),
        "the gains of the updates add up": np.isclose(state.totals[row, RATE_GAIN], gain),
    }
    for description, holds in invariants.items():
        if not holds:
            raise ValueError(f"Row {row} is inconsistent: expected that {description}.")
