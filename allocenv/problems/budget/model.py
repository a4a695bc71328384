"""The model of the rollout budget environment: its state, its legal actions and their effects. Start reading here.

A trainer has a budget of tokens, which it receives in equal parts, one for each update. In each update, the data loader
offers the next prompts of the pool. An action gives one of them a group of rollouts, and reserves the tokens that the
group is expected to take. The update ends when all its tokens are reserved, or when the agent stops. Only then does the
agent see outcomes and lengths, as in a real trainer. What was left or overspent carries over to the next update.

A group earns its value, and pays for its tokens; `reward.py` defines both.

In `ResourceState` terms, the offered prompts are items, the update is the only bin, group sizes are variants, and
tokens are the resource. An update's last group may overdraw the bin.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray, Outcome
from allocenv.core.arrays import allocate_arrays, copy_padded, named_arrays
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.core.resource_state import UNPLACED, ResourceState, check_links, clear, empty_resource_state, place
from allocenv.jit import by_address, kernel
from allocenv.jit.random import uniform
from allocenv.problems.budget.beliefs import Beliefs, allocate_beliefs, estimate, record_group, reset_beliefs
from allocenv.problems.budget.instances.pool import (
    CORRECT,
    MAX_SEED,
    N_LENGTHS,
    N_STAGES,
    WRONG,
    Instance,
    Pool,
    as_lengths,
)
from allocenv.problems.budget.reward import (
    GRPO_GROUP,
    MIN_GROUP,
    first_value_at_rates,
    group_value,
    price_of_tokens,
)

PRICED_GROUP = 3  # the best size of equal groups
MAX_CAPACITY = 2**30  # tokens; leaves room for the last group in the 32-bit integers of `ResourceState`

# The only bin and the only resource
UPDATE = 0
TOKENS = 0

# The columns of `State.totals`
VALUE = 0
GROUPS = 1
MIXED_GROUPS = 2
ROLLOUTS = 3
MIXED_ROLLOUTS = 4  # the rollouts of mixed groups
LARGEST_GROUP = 5
ILLEGAL_ACTIONS = 6
N_TOTALS = 7


class Params(NamedTuple):
    """The constants of a group's value."""

    saturation: float
    repeat_discount: float


@by_address
class State(NamedTuple):
    """The state of B episodes with P prompts, of which S are on offer. Only this module writes to it."""

    alloc: ResourceState
    beliefs: Beliefs
    offered: Annotated[LongArray, "B S"]  # the prompt in each slot
    n_prompts: Annotated[LongArray, "B"]
    mean_length: Annotated[Array, "B"]  # the tokens of a mean rollout, from which the budget was computed
    budget: Annotated[LongArray, "B"]  # tokens for the whole episode
    update: Annotated[LongArray, "B"]  # the index of the current update
    n_updates: Annotated[LongArray, "B"]
    steps_left: Annotated[LongArray, "B"]

    # Hidden from the agent
    rates: Annotated[Array, "B P K"]
    lengths: Annotated[IntArray, "B P 2 L"]
    rngs: Annotated[Array, "B P 1", np.uint64]  # one per prompt, so that all policies get the same rollouts from it
    group_correct: Annotated[LongArray, "B S"]  # the outcomes and lengths of the current update's groups
    group_tokens: Annotated[LongArray, "B S"]
    spent: Annotated[LongArray, "B"]  # tokens generated so far
    paid: Annotated[LongArray, "B"]  # tokens whose price the rewards have included
    first_price: Annotated[Array, "B"]  # the budget's t-th token costs first_price / (1 + price_decay * t)
    price_decay: Annotated[Array, "B"]
    totals: Annotated[Array, "B T"]  # statistics of the episode so far


# Starting episodes


def allocate_state(n_rows: int, n_prompts: int, n_offered: int, max_group: int) -> State:
    """Return a state with room for `n_rows` episodes."""
    n_sizes = max_group - MIN_GROUP + 1
    alloc = empty_resource_state(n_rows, items=n_offered, bins=1, resources=1, shapes=n_offered, variants=n_sizes)
    alloc.n_bins[:] = 1
    alloc.n_variants[:] = n_sizes
    alloc.shape_of[:] = np.arange(n_offered)

    state = allocate_arrays(State, B=n_rows, P=n_prompts, S=n_offered, K=N_STAGES, L=N_LENGTHS, T=N_TOTALS)
    beliefs = allocate_beliefs(n_rows, n_prompts, n_sources=n_prompts)
    return state._replace(alloc=alloc, beliefs=beliefs)


def reset_row(params: Params, state: State, row: int, instance: Instance) -> None:
    """Start an episode, or continue it from the instance's snapshot. Raises UserError if the pool is too large."""
    if instance.snapshot is not None:
        for name, array in named_arrays(state):
            array[row] = instance.snapshot[name]
        return

    pool = instance.pool
    mean_length = pool.mean_length
    copy_padded(state.rates[row], pool.rates)
    copy_padded(state.lengths[row], pool.lengths)
    reset_beliefs(state.beliefs, row, pool.source, mean_length)
    state.n_prompts[row] = pool.n_prompts
    seed_rollouts(state, row, instance.seed)

    # Each update receives the tokens of one mean rollout per offered prompt.
    n_offered = min(state.offered.shape[1], pool.n_prompts)
    n_updates = max(round(GRPO_GROUP * instance.passes * pool.n_prompts / n_offered), 1)
    state.alloc.n_items[row] = n_offered
    state.n_updates[row] = n_updates
    state.steps_left[row] = n_updates * n_offered
    state.mean_length[row] = mean_length
    state.budget[row] = round(n_updates * n_offered * mean_length)

    _set_price(params, state, row, pool)

    for array in (state.update, state.spent, state.paid, state.totals):
        array[row] = 0
    _open_update(state, row)


def _set_price(params: Params, state: State, row: int, pool: Pool) -> None:
    """Price each token at about what it would earn in small groups on random prompts, which wear out over time."""
    rates = pool.rates.mean(axis=1)
    first_values = first_value_at_rates(params.saturation, rates, PRICED_GROUP)
    tokens_per_pass = PRICED_GROUP * pool.n_prompts * state.mean_length[row]
    state.first_price[row] = first_values.sum() / tokens_per_pass

    mixed_probabilities = 1.0 - rates**PRICED_GROUP - (1.0 - rates) ** PRICED_GROUP
    mixed_groups_per_pass = first_values @ mixed_probabilities / (first_values.sum() or 1.0)
    state.price_decay[row] = params.repeat_discount * mixed_groups_per_pass / tokens_per_pass


def seed_rollouts(state: State, row: int, seed: int) -> None:
    """Determine the outcomes and lengths of all rollouts that are still to come."""
    state.rngs[row] = np.random.default_rng(seed).integers(1, MAX_SEED, state.rngs.shape[1:], np.uint64)


def draw_prompts_anew(state: State, row: int, prompts: LongArray, rng: np.random.Generator) -> None:
    """Give these prompts other hidden data: that of random prompts, made easier or harder, and longer or shorter."""
    templates = rng.integers(state.n_prompts[row], size=len(prompts))
    exponents, factors = rng.uniform(0.5, 1.5, (2, len(prompts)))

    state.rates[row, prompts] = state.rates[row, templates] ** exponents[:, None]
    state.lengths[row, prompts] = as_lengths(state.lengths[row, templates] * factors[:, None, None])
    state.rngs[row, prompts] = rng.integers(1, MAX_SEED, (len(prompts), 1), np.uint64)


def copy_row(state: State, row: int) -> dict[str, Array]:
    """Return a copy of one row of every array, for `Instance.snapshot`."""
    return {name: array[row].copy() for name, array in named_arrays(state)}


# Legal actions


@kernel
def is_over(state: State, row: int) -> bool:
    """Return whether the episode has ended."""
    return bool(state.update[row] >= state.n_updates[row] or state.steps_left[row] <= 0)


@kernel
def is_legal(state: State, row: int, slot: int, placement: int) -> bool:
    """Return whether the action stops, or gives a group to an offered prompt that has none yet."""
    alloc = state.alloc
    if is_over(state, row):
        return False
    if slot == state.offered.shape[1]:
        return placement == 0
    if slot < 0 or slot >= alloc.n_items[row] or placement < 0 or placement >= alloc.demand.shape[2]:
        return False
    return bool(alloc.bin_of[row, slot] == UNPLACED)


# Effects of actions


@kernel
def step(params: Params, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Apply one action, [B, 2], in each row. After the end of an episode, actions have no effect."""
    for row in range(lo, hi):
        out.rewards[row] = 0.0
        out.terminated[row] = False
        out.illegal[row] = False
        out.truncated[row] = is_over(state, row)
        if out.truncated[row]:
            continue

        slot = int(actions[row, 0])
        placement = int(actions[row, 1])
        if is_legal(state, row, slot, placement):
            out.rewards[row] = _act(params, state, row, slot, placement)
        else:
            out.illegal[row] = True
            out.rewards[row] = ILLEGAL_REWARD
            state.totals[row, ILLEGAL_ACTIONS] += 1

        state.steps_left[row] -= 1
        out.terminated[row] = state.update[row] >= state.n_updates[row]
        out.truncated[row] = not out.terminated[row] and state.steps_left[row] <= 0


@kernel
def current_stage(state: State, row: int) -> int:
    """Return the stage of training, which determines the success rates."""
    return int(state.update[row] * N_STAGES // state.n_updates[row])


@kernel
def _act(params: Params, state: State, row: int, slot: int, placement: int) -> float:
    """Apply a legal action, and return its reward."""
    alloc = state.alloc
    is_stop = slot == state.offered.shape[1]

    if is_stop:
        reward = -_pay_up_to(state, row, _tokens_received(state, row))
    else:
        place(alloc, row, slot, UPDATE, placement)
        value = _sample_group(params, state, row, slot, MIN_GROUP + placement)
        reward = value - _pay_up_to(state, row, state.spent[row])

    is_full = alloc.used[row, TOKENS, UPDATE] >= alloc.capacity[row, TOKENS, UPDATE]
    if is_stop or is_full or alloc.n_held[row, UPDATE] == alloc.n_items[row]:
        _reveal_outcomes(state, row)
        state.update[row] += 1
        _open_update(state, row)

    if state.update[row] >= state.n_updates[row]:
        reward -= _pay_up_to(state, row, state.budget[row])
    return reward


@kernel
def _sample_group(params: Params, state: State, row: int, slot: int, n_rollouts: int) -> float:
    """Generate the rollouts of a group, and return its value."""
    prompt = state.offered[row, slot]
    rate = state.rates[row, prompt, current_stage(state, row)]
    rng = state.rngs[row, prompt]

    n_correct = 0
    tokens = 0
    for _ in range(n_rollouts):
        outcome = CORRECT if uniform(rng) < rate else WRONG
        n_correct += outcome == CORRECT
        tokens += state.lengths[row, prompt, outcome, int(uniform(rng) * N_LENGTHS)]

    state.group_correct[row, slot] = n_correct
    state.group_tokens[row, slot] = tokens
    state.spent[row] += tokens
    if state.spent[row] > state.budget[row]:  # the group is cut off
        return 0.0

    n_mixed = state.beliefs.n_mixed[row, prompt]
    value = group_value(params.saturation, params.repeat_discount, n_correct, n_rollouts, n_mixed)
    _add_to_totals(state.totals[row], value, n_correct, n_rollouts)
    return value


@kernel
def _add_to_totals(totals: Array, value: float, n_correct: int, n_rollouts: int) -> None:
    totals[VALUE] += value
    totals[GROUPS] += 1
    totals[ROLLOUTS] += n_rollouts
    totals[LARGEST_GROUP] = max(totals[LARGEST_GROUP], n_rollouts)
    if 0 < n_correct < n_rollouts:
        totals[MIXED_GROUPS] += 1
        totals[MIXED_ROLLOUTS] += n_rollouts


@kernel
def _pay_up_to(state: State, row: int, tokens: int) -> float:
    """Return the price of those of the budget's first `tokens` that have not been paid for, and count them as paid."""
    unpaid = max(min(tokens, state.budget[row]) - state.paid[row], 0)
    price = price_of_tokens(state.first_price[row], state.price_decay[row], state.paid[row], unpaid)
    state.paid[row] += unpaid
    return price


@kernel
def _tokens_received(state: State, row: int) -> int:
    """Return the part of the budget that belongs to the updates so far, including the current one."""
    return int(state.budget[row] * (state.update[row] + 1) // state.n_updates[row])


@kernel
def _reveal_outcomes(state: State, row: int) -> None:
    for slot in range(state.alloc.n_items[row]):
        if state.alloc.bin_of[row, slot] != UNPLACED:
            n_rollouts = MIN_GROUP + state.alloc.variant_of[row, slot]
            n_correct = float(state.group_correct[row, slot])
            tokens = float(state.group_tokens[row, slot])
            record_group(state.beliefs, row, state.offered[row, slot], n_correct, n_rollouts, tokens)


@kernel
def _open_update(state: State, row: int) -> None:
    """Offer the next prompts, each with the expected tokens of every group size."""
    alloc = state.alloc
    clear(alloc, row)

    # After a very long group, the tokens of whole updates may be gone already.
    while state.update[row] < state.n_updates[row] and _tokens_received(state, row) <= state.spent[row]:
        state.update[row] += 1
    available = max(_tokens_received(state, row) - state.spent[row], 0)
    alloc.capacity[row, TOKENS, UPDATE] = min(available, MAX_CAPACITY)

    n_offered = alloc.n_items[row]
    for slot in range(n_offered):
        prompt = (state.update[row] * n_offered + slot) % state.n_prompts[row]
        state.offered[row, slot] = prompt

        length = estimate(state.beliefs, row, prompt).length
        for variant in range(alloc.demand.shape[2]):
            alloc.demand[row, slot, variant, TOKENS] = int((MIN_GROUP + variant) * length + 0.5)


def check(state: State, row: int) -> None:
    """Raise ValueError if the row breaks an invariant."""
    alloc = state.alloc
    check_links(alloc, row)

    offered = state.offered[row, : alloc.n_items[row]]
    has_tokens = alloc.used[row, TOKENS, UPDATE] < alloc.capacity[row, TOKENS, UPDATE]
    invariants = {
        "no prompt is offered twice": len(set(offered.tolist())) == len(offered),
        "an open update has tokens left": has_tokens or state.update[row] >= state.n_updates[row],
        "all tokens are paid for": min(state.spent[row], state.budget[row]) <= state.paid[row] <= state.budget[row],
    }
    for description, holds in invariants.items():
        if not holds:
            raise ValueError(f"Row {row} is inconsistent: expected that {description}.")
