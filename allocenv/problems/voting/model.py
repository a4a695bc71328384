"""State, legal actions and transitions of voting. Start reading here.

In `allocenv.core` terms, a sample is an item and a question is a bin. Drawing a sample places it in its question, where
it uses one of the question's samples and its own number of tokens. All questions draw on one token budget.

The order of the samples is part of the instance. So the tally and the submitted answer after any number of samples are
computed when an episode starts, and a step only looks them up.

Axes: B rows, Q questions and M samples per question.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays, copy_padded
from allocenv.core.problem.base import ILLEGAL_REWARD, Outcome
from allocenv.core.resource_state import ResourceState, clear, empty_resource_state, place
from allocenv.jit import by_address, kernel
from allocenv.problems.voting import reward
from allocenv.problems.voting.instances.samples import Questions
from allocenv.problems.voting.selection import Selection, submission_history
from allocenv.problems.voting.tally import Tally, tally_history, value_after
from allocenv.utils.errors import UserError

# The resources of a question.
SAMPLES = 0
TOKENS = 1
N_RESOURCES = 2

NO_QUESTION = -1
MAX_BUDGET = int(np.iinfo(np.int32).max)  # tokens; the resource state counts in 32 bits


@by_address
class State(NamedTuple):
    """The state of B batches of questions."""

    alloc: ResourceState  # item `question * M + n` is the question's sample n, and has a shape of its own
    history: Tally  # [B, Q, M + 1]  hidden beyond the samples drawn
    tally: Tally  # [B, Q]  the entries of `history` for the samples drawn
    solved: BoolArray  # [B, Q, M + 1]  whether the submission after n samples is correct; hidden
    success_rate: Array  # [B, Q]  the share of correct samples; hidden
    budget: LongArray  # [B]  tokens
    spent: LongArray  # [B]  tokens
    mean_tokens: Array  # [B]  the tokens of a mean sample
    n_open: LongArray  # [B]  questions that have samples left
    stopped: BoolArray  # [B]
    steps: LongArray  # [B]
    last_question: LongArray  # [B]  the question that got the last whole sample, or NO_QUESTION; for pictures


def empty_state(n_rows: int, n_questions: int, max_samples: int) -> State:
    """Return a state with room for `n_rows` episodes."""
    n_items = n_questions * max_samples
    flat_history = allocate_arrays(Tally, Q=n_rows * n_questions, M=max_samples)

    state = State(
        alloc=empty_resource_state(n_rows, n_items, n_questions, N_RESOURCES, shapes=n_items, variants=1),
        history=Tally._make(array.reshape(n_rows, n_questions, -1) for array in flat_history),
        tally=Tally._make(np.zeros((n_rows, n_questions), array.dtype) for array in flat_history),
        solved=np.zeros((n_rows, n_questions, max_samples + 1), np.bool_),
        success_rate=np.zeros((n_rows, n_questions)),
        budget=np.ones(n_rows, np.int64),
        spent=np.zeros(n_rows, np.int64),
        mean_tokens=np.ones(n_rows),
        n_open=np.zeros(n_rows, np.int64),
        stopped=np.zeros(n_rows, np.bool_),
        steps=np.zeros(n_rows, np.int64),
        last_question=np.full(n_rows, NO_QUESTION, np.int64),
    )
    state.alloc.n_items[:] = n_items
    state.alloc.n_variants[:] = 1
    state.alloc.shape_of[:] = np.arange(n_items)
    state.alloc.demand[:, :, 0, SAMPLES] = 1
    return state


def reset_row(state: State, row: int, instance: Questions, selection: Selection) -> None:
    """Start an episode in one row. Raises UserError if the instance is too large."""
    samples = instance.samples
    if instance.budget > MAX_BUDGET:
        raise UserError(f"Expected a budget of at most {MAX_BUDGET:,} tokens, got {instance.budget:,}.")

    for target, source in zip(state.history, tally_history(samples, instance.mean_tokens), strict=True):
        copy_padded(target[row], source)
    for array in state.tally:
        array[row] = 0
    copy_padded(state.solved[row], submission_history(samples, selection).solved)
    copy_padded(state.success_rate[row], samples.correct.sum(axis=1) / samples.n_samples)
    copy_padded(sample_tokens(state)[row], samples.tokens)

    alloc = state.alloc
    clear(alloc, row)
    alloc.n_bins[row] = len(samples.n_samples)
    alloc.capacity[row, TOKENS] = instance.budget  # a single question may use all of it
    copy_padded(alloc.capacity[row, SAMPLES], samples.n_samples)

    state.budget[row] = instance.budget
    state.mean_tokens[row] = instance.mean_tokens
    state.n_open[row] = len(samples.n_samples)
    state.stopped[row] = False
    state.steps[row] = 0
    state.spent[row] = 0
    state.last_question[row] = NO_QUESTION


def sample_tokens(state: State) -> IntArray:
    """Return a view of the tokens of every sample, [B, Q, M]. Those of undrawn samples are hidden."""
    n_rows, n_questions = state.success_rate.shape
    return state.alloc.demand[:, :, 0, TOKENS].reshape(n_rows, n_questions, -1)


def current_tally(state: State, lo: int, hi: int) -> Tally:
    """Return a copy of the tally of each question, [hi - lo, Q]."""
    return Tally._make(array[lo:hi].copy() for array in state.tally)


def solved_questions(state: State, row: int) -> BoolArray:
    """Return whether each question of the row would be answered correctly now, [Q], without padding."""
    is_solved = value_after(state.solved[row], state.alloc.used[row, SAMPLES])
    return is_solved[: state.alloc.n_bins[row]]


def open_questions(state: State, lo: int, hi: int) -> BoolArray:
    """Return the mask of the questions that may get a sample, [hi - lo, Q]."""
    is_running = ~state.stopped[lo:hi] & (state.spent[lo:hi] < state.budget[lo:hi])
    has_samples_left = state.alloc.used[lo:hi, SAMPLES] < state.alloc.capacity[lo:hi, SAMPLES]
    is_open: BoolArray = has_samples_left & is_running[:, None]
    return is_open


@kernel
def step_rows(
    state: State,
    actions: IntArray,
    price: float,
    pays_gain: bool,
    first_round: bool,
    max_steps: int,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Apply one action in each row: a sample for a question, or with the placement Q, the end of the episode."""
    stop_placement = state.solved.shape[1]

    for row in range(lo, hi):
        placement = int(actions[row, 1])
        is_legal = actions[row, 0] == 0 and 0 <= placement <= stop_placement and not _is_over(state, row)
        if is_legal and placement < stop_placement:
            is_legal = state.alloc.used[row, SAMPLES, placement] < state.alloc.capacity[row, SAMPLES, placement]
            if is_legal and first_round and state.alloc.used[row, SAMPLES, placement] > 0:
                is_legal = _has_asked_all(state, row)

        if not is_legal:
            out.rewards[row] = ILLEGAL_REWARD
        elif placement == stop_placement:
            state.stopped[row] = True
            out.rewards[row] = 0.0
        elif pays_gain:
            out.rewards[row] = _gain(state, row, placement, price)
            _draw_sample(state, row, placement, price)
        else:
            out.rewards[row] = _draw_sample(state, row, placement, price)

        state.steps[row] += 1
        out.illegal[row] = not is_legal
        out.terminated[row] = _is_over(state, row)
        out.truncated[row] = not out.terminated[row] and state.steps[row] >= max_steps


@kernel
def _has_asked_all(state: State, row: int) -> bool:
    n_unasked = 0
    for question in range(state.alloc.n_bins[row]):
        n_unasked += state.alloc.used[row, SAMPLES, question] == 0
    return n_unasked == 0


@kernel
def _is_over(state: State, row: int) -> bool:
    return bool(state.stopped[row] or state.spent[row] >= state.budget[row] or state.n_open[row] == 0)


@kernel
def _gain(state: State, row: int, question: int, price: float) -> float:
    n_drawn = int(state.alloc.used[row, SAMPLES, question])
    first = _next_sample(state, row, question) - n_drawn
    tokens = state.alloc.demand[row, first : first + state.alloc.capacity[row, SAMPLES, question], 0, TOKENS]

    log_upset = state.history.log_upset[row, question]
    return reward.gain(state.solved[row, question], log_upset, tokens, n_drawn, state.mean_tokens[row], price)


@kernel
def _draw_sample(state: State, row: int, question: int, price: float) -> float:
    """Draw the question's next sample, and return the decrease of the objective.

    A sample that would exceed the budget is cut off there, as a server does with `max_tokens`. It gives no answer.
    """
    n_drawn = state.alloc.used[row, SAMPLES, question]
    tokens = state.alloc.demand[row, _next_sample(state, row, question), 0, TOKENS]
    paid_tokens = min(tokens, state.budget[row] - state.spent[row])
    state.spent[row] += paid_tokens

    decrease = -price * paid_tokens / state.mean_tokens[row]
    if paid_tokens == tokens:
        _place_next_sample(state, row, question)
        decrease += int(state.solved[row, question, n_drawn + 1]) - int(state.solved[row, question, n_drawn])
    return float(decrease / state.alloc.n_bins[row])


@kernel
def _place_next_sample(state: State, row: int, question: int) -> None:
    place(state.alloc, row, _next_sample(state, row, question), question, 0)
    _update_tally(state.tally, state.history, row, question, state.alloc.used[row, SAMPLES, question])
    state.last_question[row] = question
    if state.alloc.used[row, SAMPLES, question] == state.alloc.capacity[row, SAMPLES, question]:
        state.n_open[row] -= 1


@kernel
def _update_tally(tally: Tally, history: Tally, row: int, question: int, n_drawn: int) -> None:
    tally.n_samples[row, question] = history.n_samples[row, question, n_drawn]
    tally.leader_votes[row, question] = history.leader_votes[row, question, n_drawn]
    tally.runner_up_votes[row, question] = history.runner_up_votes[row, question, n_drawn]
    tally.n_distinct[row, question] = history.n_distinct[row, question, n_drawn]
    tally.n_unanswered[row, question] = history.n_unanswered[row, question, n_drawn]
    tally.streak[row, question] = history.streak[row, question, n_drawn]
    tally.log_upset[row, question] = history.log_upset[row, question, n_drawn]
    tally.log_length[row, question] = history.log_length[row, question, n_drawn]
    tally.length_spread[row, question] = history.length_spread[row, question, n_drawn]
    tally.margin[row, question] = history.margin[row, question, n_drawn]


@kernel
def _next_sample(state: State, row: int, question: int) -> int:
    """Return the item that is the question's next sample."""
    max_samples = state.solved.shape[2] - 1
    return int(question * max_samples + state.alloc.used[row, SAMPLES, question])
