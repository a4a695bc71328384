"""The model of `budget/rounds`: its state, its legal actions and their effects. Start reading here.

Each update has the same number of rollouts, which are generated in two rounds:

1. The sources take turns at offering a prompt; see `loader.py`. The agent gives it some rollouts, passes, or closes the
   round. The round also ends when too few rollouts are left for a group.
2. The agent sees the outcomes, and makes a claim for each group in turn. The remaining rollouts are divided in
   proportion to the claims, and join those groups.

Then the simulated model learns from the groups; see `learner.py`.

In `ResourceState` terms, prompts are items, the update is the only bin, and rollouts are the resource. A group of n
rollouts is variant n.

Axes: B episodes, P prompts, S sources, G groups of an update.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray, Outcome
from allocenv.core.arrays import allocate_arrays
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.core.resource_state import ResourceState, clear, empty_resource_state, move, place
from allocenv.core.resource_state import check as check_resources
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, make_rng, uniform
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.problems.budget.rounds.instances import N_HELD_OUT, Instance
from allocenv.problems.budget.rounds.learner import Learner, accuracy, count_correct, learn, reset_learner, study_group
from allocenv.problems.budget.rounds.loader import Loader, begin_update, pass_turn, reset_loader, take_prompt
from allocenv.problems.budget.rounds.reward import expected_lesson, relative_gain

# The options: the sizes of a first round, two ways not to take a prompt, and the claims of a second round
SIZES = (2, 3, 4, 8)
PASS = 4
CLOSE = 5
FIRST_CLAIM = 6
CLAIMS = (0, 1, 2, 4)
N_OPTIONS = FIRST_CLAIM + len(CLAIMS)

MAX_GROUP = 32
MIN_GROUPS = 8  # before the first round may be closed
MAX_PASSES = 3  # in a row, so that no source is left out

DISCOUNT = 0.85  # of earlier first rounds in a source's record, at each update
RANDOM_CLOSE_CHANCE = 1 / 64  # in the random play before a single update, so that its rounds are of any length

# The values of `State.stage`
FIRST_ROUND = 0
SECOND_ROUND = 1
ENDED = 2

# The only bin and the only resource
UPDATE = 0
ROLLOUTS = 0


class Params(NamedTuple):
    """The sizes of a run."""

    n_updates: int
    n_rollouts: int  # of an update
    reserve: float


@by_address
class State(NamedTuple):
    """The state of B episodes. Only this module writes to its arrays."""

    alloc: ResourceState
    loader: Loader
    learner: Learner

    update: Annotated[LongArray, "B"]  # the number of finished updates
    stage: Annotated[LongArray, "B"]
    is_single_update: Annotated[BoolArray, "B"]
    steps_left: Annotated[LongArray, "B"]

    # The groups of the current update
    prompts: Annotated[LongArray, "B G"]
    n_generated: Annotated[LongArray, "B G"]  # the rollouts whose outcomes are known
    n_correct: Annotated[LongArray, "B G"]
    claims: Annotated[LongArray, "B G"]
    n_claims: Annotated[LongArray, "B"]
    expected_failures: Annotated[Array, "B"]  # the groups that are expected to have no right answer in the first round
    new_lessons: Annotated[Array, "B S"]  # scratch space

    # Each source's record: discounted sums of its first rounds, and what they predicted when the update began
    n_tried: Annotated[Array, "B S"]  # groups
    n_solved: Annotated[Array, "B S"]  # the sum of their shares of right answers
    n_failed: Annotated[Array, "B S"]  # those without a right answer
    success_rates: Annotated[Array, "B S"]
    failure_rates: Annotated[Array, "B S"]
    seen_lessons: Annotated[Array, "B S"]  # per prompt; they follow from the outcomes alone

    # Results so far
    accuracy: Annotated[Array, "B"]  # in percent; hidden from the agent
    gain: Annotated[Array, "B"]  # the objective
    n_second_rollouts: Annotated[LongArray, "B"]
    n_illegal: Annotated[LongArray, "B"]
    last_sizes: Annotated[LongArray, "B G"]  # the groups of the last finished update, and then zeros
    last_correct: Annotated[LongArray, "B G"]


# Starting episodes


def allocate_state(n_rows: int, n_prompts: int, n_sources: int, n_rollouts: int) -> State:
    """Return a state with room for `n_rows` episodes."""
    alloc = empty_resource_state(n_rows, items=n_prompts, bins=1, resources=1, shapes=1, variants=n_rollouts + 1)
    alloc.n_bins[:] = 1
    alloc.n_variants[:] = n_rollouts + 1
    alloc.demand[:, 0, :, ROLLOUTS] = np.arange(n_rollouts + 1)

    axes = {"B": n_rows, "P": n_prompts, "S": n_sources, "G": n_rollouts // MIN_GROUP, "Q": N_HELD_OUT}
    state = allocate_arrays(State, **axes)
    return state._replace(alloc=alloc, loader=allocate_arrays(Loader, **axes), learner=allocate_arrays(Learner, **axes))


def reset_row(params: Params, state: State, row: int, instance: Instance, max_steps: int) -> None:
    """Start a run."""
    for array in state:
        if isinstance(array, np.ndarray):
            array[row] = 0

    loader_seed, learner_seed = np.random.SeedSequence(instance.seed).generate_state(2, np.uint64)
    reset_loader(state.loader, row, instance.source, loader_seed)
    reset_learner(state.learner, row, instance, learner_seed)

    state.alloc.n_items[row] = len(instance.source)
    state.alloc.capacity[row] = params.n_rollouts
    state.steps_left[row] = max_steps
    state.accuracy[row] = accuracy(state.learner, row)
    _open_update(state, row)


def skip_to_single_update(params: Params, state: State, row: int, n_rollouts: int, seed: int) -> None:
    """Play a new run at random up to a random update. Make that the whole episode, with up to this many rollouts."""
    _play_at_random(params._replace(reserve=0.0), state, row, make_rng(seed))

    state.is_single_update[row] = True
    state.alloc.capacity[row] = min(n_rollouts, params.n_rollouts)
    state.gain[row] = 0.0


@kernel
def _play_at_random(params: Params, state: State, row: int, rng: KernelRng) -> None:
    n_updates = int(uniform(rng) * params.n_updates)
    while state.update[row] < n_updates:
        option = int(uniform(rng) * N_OPTIONS)
        if is_legal(params, state, row, option) and (option != CLOSE or uniform(rng) < RANDOM_CLOSE_CHANCE):
            act(params, state, row, option)


# Legal actions


@kernel
def n_groups(state: State, row: int) -> int:
    """Return the number of groups in the current update."""
    return int(state.alloc.n_held[row, UPDATE])


@kernel
def n_free(state: State, row: int) -> int:
    """Return the rollouts of the current update that no group has yet."""
    return int(state.alloc.capacity[row, ROLLOUTS, UPDATE] - state.alloc.used[row, ROLLOUTS, UPDATE])


@kernel
def group_size(state: State, row: int, group: int) -> int:
    """Return the rollouts that a group has been given, including those that are still to be generated."""
    return int(state.alloc.variant_of[row, state.prompts[row, group]])


@kernel
def is_legal(params: Params, state: State, row: int, option: int) -> bool:
    """Return whether the agent may choose this option now."""
    if state.stage[row] == ENDED or state.steps_left[row] <= 0:
        return False
    if state.stage[row] == SECOND_ROUND:
        return FIRST_CLAIM <= option < N_OPTIONS

    # The groups must have room for all rollouts.
    n_rollouts = state.alloc.capacity[row, ROLLOUTS, UPDATE]
    may_close = n_groups(state, row) >= max(MIN_GROUPS, n_rollouts / MAX_GROUP)
    n_usable = n_free(state, row) - (params.reserve * n_rollouts if may_close else 0.0)

    if option == CLOSE:
        return bool(may_close)
    if option == PASS:
        return bool(n_usable >= MIN_GROUP and state.loader.n_passes[row, state.loader.offering[row]] < MAX_PASSES)
    return bool(0 <= option < len(SIZES) and SIZES[option] <= n_usable)


# Effects of actions


@kernel
def step(params: Params, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Apply one action, [B, 2], in each row. After the end of an episode, actions have no effect."""
    for row in range(lo, hi):
        out.rewards[row] = 0.0
        out.terminated[row] = False
        out.illegal[row] = False
        out.truncated[row] = state.stage[row] == ENDED or state.steps_left[row] <= 0
        if out.truncated[row]:
            continue

        option = int(actions[row, 1])
        if actions[row, 0] == 0 and is_legal(params, state, row, option):
            gain_before = state.gain[row]
            act(params, state, row, option)
            out.rewards[row] = state.gain[row] - gain_before
        else:
            out.illegal[row] = True
            out.rewards[row] = ILLEGAL_REWARD
            state.n_illegal[row] += 1

        state.steps_left[row] -= 1
        out.terminated[row] = state.stage[row] == ENDED
        out.truncated[row] = not out.terminated[row] and state.steps_left[row] <= 0


@kernel
def act(params: Params, state: State, row: int, option: int) -> None:
    """Apply a legal option. If that completes the plan of a round, simulate the round."""
    if not plan(state, row, option):
        return

    if state.is_single_update[row] and state.stage[row] == SECOND_ROUND:
        _end_single_update(params, state, row)
    else:
        simulate_round(params, state, row)


@kernel
def plan(state: State, row: int, option: int) -> bool:
    """Add a legal option to the plan of the round, and return whether that is complete."""
    if state.stage[row] == SECOND_ROUND:
        state.claims[row, state.n_claims[row]] = CLAIMS[option - FIRST_CLAIM]
        state.n_claims[row] += 1
        if state.n_claims[row] < n_groups(state, row):
            return False
        _divide_by_claims(state, row)
        return True

    if option == PASS:
        pass_turn(state.loader, row)
    elif option != CLOSE:
        add_group(state, row, take_prompt(state.loader, row, state.alloc), SIZES[option])
    return option == CLOSE or n_free(state, row) < MIN_GROUP


@kernel
def add_group(state: State, row: int, prompt: int, n_rollouts: int) -> None:
    """Give first rollouts to a prompt that has no group in this update."""
    group = n_groups(state, row)
    state.prompts[row, group] = prompt
    state.n_generated[row, group] = 0
    state.n_correct[row, group] = 0

    place(state.alloc, row, prompt, UPDATE, n_rollouts)
    state.expected_failures[row] += state.failure_rates[row, state.learner.source[row, prompt]]


@kernel
def extend_group(state: State, row: int, group: int, n_more: int) -> None:
    """Give a group rollouts of the second round."""
    move(state.alloc, row, int(state.prompts[row, group]), UPDATE, group_size(state, row, group) + n_more)
    state.n_second_rollouts[row] += n_more


@kernel
def _divide_by_claims(state: State, row: int) -> None:
    """Divide the free rollouts in proportion to the claims. All groups share those that are unclaimed or too many."""
    n_rollouts = n_free(state, row)
    claims = state.claims[row, : n_groups(state, row)]
    all_claims = max(int(claims.sum()), 1)

    # Rounding the running sum gives whole rollouts, and loses none.
    earlier_claims = 0
    for group, claim in enumerate(claims):
        n_due = (earlier_claims + claim) * n_rollouts // all_claims - earlier_claims * n_rollouts // all_claims
        extend_group(state, row, group, min(n_due, MAX_GROUP - group_size(state, row, group)))
        earlier_claims += claim

    group = 0
    while n_free(state, row) > 0:
        if group_size(state, row, group) < MAX_GROUP:
            extend_group(state, row, group, 1)
        group = (group + 1) % len(claims)


# Outcomes


@kernel
def simulate_round(params: Params, state: State, row: int) -> None:
    """Let the simulated model generate the planned rollouts, and end the round."""
    for group in range(n_groups(state, row)):
        prompt = state.prompts[row, group]
        first = state.n_generated[row, group]
        state.n_correct[row, group] += count_correct(state.learner, row, prompt, first, group_size(state, row, group))
    _end_round(params, state, row)


def record_round(params: Params, state: State, row: int, n_correct: LongArray) -> None:
    """End the round with the outcomes of a real model: how many of each group's new rollouts are right, [G]."""
    state.n_correct[row, : len(n_correct)] += n_correct
    _end_round(params, state, row)


@kernel
def _end_round(params: Params, state: State, row: int) -> None:
    for group in range(n_groups(state, row)):
        state.n_generated[row, group] = group_size(state, row, group)

    if state.stage[row] == FIRST_ROUND:
        _update_records(state, row)
        state.stage[row] = SECOND_ROUND
        return

    _train(params, state, row)
    if state.update[row] == params.n_updates:
        state.stage[row] = ENDED
    else:
        _open_update(state, row)


@kernel
def _update_records(state: State, row: int) -> None:
    for source in range(state.n_tried.shape[1]):
        state.n_tried[row, source] *= DISCOUNT
        state.n_solved[row, source] *= DISCOUNT
        state.n_failed[row, source] *= DISCOUNT

    for group in range(n_groups(state, row)):
        source = state.learner.source[row, state.prompts[row, group]]
        state.n_tried[row, source] += 1.0
        state.n_solved[row, source] += state.n_correct[row, group] / state.n_generated[row, group]
        state.n_failed[row, source] += state.n_correct[row, group] == 0


@kernel
def _train(params: Params, state: State, row: int) -> None:
    """Let the model learn from the update's groups."""
    learner = state.learner
    state.new_lessons[row, :] = 0.0
    state.last_sizes[row, :] = 0
    state.last_correct[row, :] = 0

    for group in range(n_groups(state, row)):
        state.last_sizes[row, group] = state.n_generated[row, group]
        state.last_correct[row, group] = state.n_correct[row, group]

        prompt = state.prompts[row, group]
        source = learner.source[row, prompt]
        lesson = study_group(learner, row, prompt, state.n_correct[row, group], state.n_generated[row, group])
        state.new_lessons[row, source] += lesson
        state.seen_lessons[row, source] += lesson / learner.source_size[row, source]

    # A gain counts for the rest of the run, so the sum is the mean accuracy over the run, less that at its start.
    remaining_share = 1.0 - state.update[row] / params.n_updates
    state.update[row] += 1
    learn(learner, row, state.new_lessons[row], state.update[row] / params.n_updates)

    new_accuracy = accuracy(learner, row)
    state.gain[row] += remaining_share * (new_accuracy - state.accuracy[row])
    state.accuracy[row] = new_accuracy


@kernel
def _end_single_update(params: Params, state: State, row: int) -> None:
    state.new_lessons[row, :] = 0.0
    for group in range(n_groups(state, row)):
        prompt = state.prompts[row, group]
        n_correct = state.n_correct[row, group]
        n_known = state.n_generated[row, group]
        lesson = expected_lesson(state.learner, row, prompt, n_correct, n_known, group_size(state, row, group))
        state.new_lessons[row, state.learner.source[row, prompt]] += lesson

    n_rollouts = state.alloc.capacity[row, ROLLOUTS, UPDATE]
    state.gain[row] = relative_gain(state.learner, row, state.new_lessons[row], n_rollouts, params.n_rollouts)
    state.stage[row] = ENDED


@kernel
def _open_update(state: State, row: int) -> None:
    clear(state.alloc, row)
    begin_update(state.loader, row)
    state.stage[row] = FIRST_ROUND
    state.n_claims[row] = 0
    state.expected_failures[row] = 0.0

    # One imaginary group with even chances keeps the rates of a source with few outcomes away from 0 and 1.
    for source in range(state.n_tried.shape[1]):
        state.success_rates[row, source] = (state.n_solved[row, source] + 0.5) / (state.n_tried[row, source] + 1.0)
        state.failure_rates[row, source] = (state.n_failed[row, source] + 0.5) / (state.n_tried[row, source] + 1.0)


def check(state: State, row: int) -> None:
    """Raise ValueError if the row breaks an invariant."""
    check_resources(state.alloc, row)

    groups = slice(n_groups(state, row))
    sizes = state.alloc.variant_of[row, state.prompts[row, groups]]
    invariants = {
        "the groups have all rollouts that are used": sizes.sum() == state.alloc.used[row, ROLLOUTS, UPDATE],
        f"a group has {MIN_GROUP} to {MAX_GROUP} rollouts": ((sizes >= MIN_GROUP) & (sizes <= MAX_GROUP)).all(),
        "only generated rollouts are right": (state.n_correct[row, groups] <= state.n_generated[row, groups]).all(),
    }
    for description, holds in invariants.items():
        if not holds:
            raise ValueError(f"Row {row} is inconsistent: expected that {description}.")
