"""A simulated learner, fitted to a real GRPO run: how one update changes the success rate of every prompt.

    p_i = sigmoid(s (a_i theta + d_i - b_i))

theta is the ability, which is common to all prompts. Prompt i has slope a_i and difficulty b_i, and d_i is what
was learned directly from it. s is the sharpening. An update with n_i rollouts per prompt, k_i of them correct, does:

    s_i = sqrt(k_i/n_i (1 - k_i/n_i))       the size of a GRPO group's mean gradient, for a Bernoulli logit
    S = sum n_i s_i / sum n                 the signal
    E = fraction of the rollouts in groups with both outcomes; the noise power is proportional to E / sum n
    D = 1 for plain SGD, otherwise sqrt(S^2 + kappa E / sum n), like Adam

    theta += (1 - rho) eta S / D
    d_i   += rho eta n_i s_i P / (sum n) / D

eta is chosen so that equal groups learn at the fitted step size, and gain about as much as the run, whatever D and rho
are. The run had only equal groups, so how learning depends on the group sizes is assumed, not measured.

Sources: the run is from One-Shot RLVR (arXiv 2504.20571); GRPO is by Shao et al. (arXiv 2402.03300).
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel, merged
from allocenv.jit.random import XORSHIFT_MULTIPLIER, next_bits, standard_normal
from allocenv.utils.errors import UserError


class SimulatorParams(NamedTuple):
    """The constants that all learners share."""

    initial_alpha: float  # the success rates before training follow Beta(initial_alpha, initial_beta)
    initial_beta: float
    slope_std: float  # the slopes follow a Gamma distribution with mean 1 and this standard deviation
    step_size: float  # logits gained per update with equal groups, on average over the prompts
    early_boost: float  # the first step is larger by this fraction
    early_boost_updates: float  # the number of updates after which the boost has fallen to 1/e
    sharpening: float  # the relative growth of positive logits per logit of progress
    slip_rate: float  # the fraction of correct rollouts that are initially lost to format and length
    slip_updates: float  # the number of updates after which that fraction has fallen to 1/e


# Printed by tests/support/simulator_fit.py
FITTED_PARAMS = SimulatorParams(
    initial_alpha=0.321,
    initial_beta=0.569,
    slope_std=0.716,
    step_size=0.001793,
    early_boost=1.027,
    early_boost_updates=151.7,
    sharpening=0.3043,
    slip_rate=0.0405,
    slip_updates=30.7,
)

# S and E for equal groups of 8, from the same script. Steps are normalised by these, so that every kind of learner
# gains about as much as the real one.
REFERENCE_SIGNAL = 0.212
REFERENCE_EFFECTIVE = 0.511

# Direct learning targets the prompts whose rates move most, so it gains more than shared learning of the same mean size
# in logits. Steps are corrected by this factor, chosen so that equal groups gain the same over 430 updates at any rho.
DIRECT_LEARNING_ADVANTAGE = 0.6

PLAIN_SGD_FRACTION = 0.25  # the fraction of random learners that use plain SGD
MAX_LOG10_NOISE = 4.0
PLAIN_SGD = -1.0  # sentinel stored instead of kappa
MAX_INITIAL_LOGIT = 14.0

# Answer lengths, measured on MATH samples
PROMPT_LENGTH_STD = 0.36  # standard deviation of the log length across prompts
ROLLOUT_LENGTH_STD = 0.13  # relative standard deviation across one prompt's rollouts
WRONG_ANSWER_LENGTH = 1.3  # relative to a correct answer
MIN_LENGTH_FACTOR = 0.1

MAX_SEED = 2**62
RANDOM_RANGE = float(2**63)  # `next_bits` returns integers below this
BELOW_ONE = 1.0 - 1e-15  # keeps a rate of 1 times RANDOM_RANGE within int64


class Traits(NamedTuple):
    """How one learner learns. Agents cannot observe this."""

    directness: float  # rho: the fraction of the learning that stays with the prompt it came from
    noise: float  # kappa: how much the gradient's noise, instead of its size, sets the length of a step
    plain_sgd: bool  # the step is proportional to the gradient, and `noise` is ignored


class Learner(NamedTuple):
    """One learner with a pool of P prompts, before its first update."""

    slope: Array  # [P]
    ease: Array  # [P]
    length: Array  # [P]
    traits: Traits
    seed: int  # seeds all randomness during training


class LearnerState(NamedTuple):
    """B learners, each with a pool of P prompts and a current batch of M. Only this module writes to it."""

    slope: Annotated[Array, "B P"]  # a_i
    ease: Annotated[Array, "B P"]  # -b_i, in logits
    learned: Annotated[Array, "B P"]  # d_i, in logits
    length: Annotated[Array, "B P"]  # the mean tokens of a correct rollout, in units of their mean over all prompts

    ability: Annotated[Array, "B"]  # theta, in logits
    progress: Annotated[Array, "B"]  # common and direct learning together, in logits, on average over the prompts
    mean_rate: Annotated[Array, "B"]  # the mean success rate of the pool
    n_updates: Annotated[LongArray, "B"]

    order: Annotated[IntArray, "B P"]  # the prompts in the order of the current pass
    cursor: Annotated[LongArray, "B"]  # where in `order` the next batch begins

    prompt: Annotated[IntArray, "B M"]  # the prompt in each slot of the current batch
    rate: Annotated[Array, "B M"]  # its true success rate
    rollouts: Annotated[IntArray, "B M"]  # its rollouts so far
    correct: Annotated[IntArray, "B M"]  # how many of them were correct
    tokens: Annotated[Array, "B M"]  # their total length

    signal: Annotated[Array, "B"]  # S of the last update
    effective: Annotated[Array, "B"]  # E of the last update
    directness: Annotated[Array, "B"]  # rho
    noise: Annotated[Array, "B"]  # kappa, or PLAIN_SGD
    rng: Annotated[Array, "B 1", np.uint64]  # each row is a KernelRng


# New learners


def sample_traits(rng: np.random.Generator) -> Traits:
    """Return random traits. The noise ranges from hardly affecting the steps to determining them."""
    return Traits(
        directness=float(rng.random()),
        noise=float(10 ** rng.uniform(0.0, MAX_LOG10_NOISE)),
        plain_sgd=bool(rng.random() < PLAIN_SGD_FRACTION),
    )


def sample_learner(
    rng: np.random.Generator, n_prompts: int, traits: Traits, params: SimulatorParams = FITTED_PARAMS
) -> Learner:
    """Return a learner with random prompts."""
    min_rate = 1.0 / (1.0 + np.exp(MAX_INITIAL_LOGIT))
    rates = rng.beta(params.initial_alpha, params.initial_beta, n_prompts)
    rates = np.clip(rates, min_rate, 1.0 - min_rate)

    gamma_shape = params.slope_std**-2
    return Learner(
        slope=rng.gamma(gamma_shape, 1.0 / gamma_shape, n_prompts),
        ease=np.log(rates) - np.log1p(-rates),
        length=rng.lognormal(-0.5 * PROMPT_LENGTH_STD**2, PROMPT_LENGTH_STD, n_prompts),
        traits=traits,
        seed=int(rng.integers(1, MAX_SEED)),
    )


def allocate_learners(n_rows: int, n_prompts: int, batch_size: int) -> LearnerState:
    """Return a state with room for `n_rows` learners. Raises ValueError if the batch is empty or exceeds the pool."""
    if not 1 <= batch_size <= n_prompts:
        raise UserError(f"Expected a batch of 1 to {n_prompts} prompts, got {batch_size}.")

    state = allocate_arrays(LearnerState, B=n_rows, P=n_prompts, M=batch_size)
    state.rng[:] = 1
    return state


def load_learner(state: LearnerState, row: int, learner: Learner) -> None:
    """Write an untrained learner into a row. Call `start_training` next.

    Raises:
        ValueError: the learner and the state have different numbers of prompts.
    """
    n_prompts = state.ease.shape[1]
    if len(learner.ease) != n_prompts:
        raise UserError(f"Expected a learner with {n_prompts} prompts, got {len(learner.ease)}.")

    state.slope[row] = learner.slope
    state.ease[row] = learner.ease
    state.length[row] = learner.length
    state.directness[row] = learner.traits.directness
    state.noise[row] = PLAIN_SGD if learner.traits.plain_sgd else learner.traits.noise
    seed_row(state, row, learner.seed)

    for array in (state.learned, state.ability, state.progress, state.n_updates, state.signal, state.effective):
        array[row] = 0

    state.order[row] = np.arange(n_prompts)
    state.cursor[row] = n_prompts  # so the first batch starts a new pass


def seed_row(state: LearnerState, row: int, seed: int) -> None:
    """Seed the generator of one learner, with an integer below MAX_SEED."""
    state.rng[row, 0] = seed | 1  # xorshift would stay at 0 forever


@kernel
def start_training(params: SimulatorParams, state: LearnerState, row: int) -> None:
    """Compute the mean success rate of a learner that was just loaded, and load its first batch."""
    state.mean_rate[row] = pool_mean_rate(params, state, row)
    load_next_batch(params, state, row)


# Success rates


@kernel
def pool_mean_rate(params: SimulatorParams, state: LearnerState, row: int) -> float:
    """Return the mean success rate over all prompts."""
    ability, sharpening, max_rate = _common_terms(params, state, row)
    n_prompts = state.ease.shape[1]

    total = 0.0
    for prompt in range(n_prompts):
        total += _success_rate(state, row, prompt, ability, sharpening, max_rate)
    return float(total / n_prompts)


@inlined
def _common_terms(params: SimulatorParams, state: LearnerState, row: int) -> tuple[float, float, float]:
    """Return the ability, the relative growth of positive logits, and the highest rate that slips allow."""
    sharpening = params.sharpening * state.progress[row]
    max_rate = 1.0 - params.slip_rate * np.exp(-state.n_updates[row] / params.slip_updates)
    return state.ability[row], sharpening, max_rate


@inlined
def _success_rate(
    state: LearnerState, row: int, prompt: int, ability: float, sharpening: float, max_rate: float
) -> float:
    logit = state.slope[row, prompt] * ability + state.learned[row, prompt] + state.ease[row, prompt]
    sharpness = 1.0 + sharpening if logit > 0.0 else 1.0
    return float(max_rate / (1.0 + np.exp(-logit * sharpness)))


# Batches and their rollouts


@kernel
def load_next_batch(params: SimulatorParams, state: LearnerState, row: int) -> None:
    """Load the next M prompts. Each pass has a new order, and drops an incomplete last batch, as trainers do."""
    ability, sharpening, max_rate = _common_terms(params, state, row)
    n_prompts = state.order.shape[1]
    batch_size = state.prompt.shape[1]

    if state.cursor[row] + batch_size > n_prompts:
        _start_pass(state, row)

    for slot in range(batch_size):
        prompt = state.order[row, state.cursor[row] + slot]
        state.prompt[row, slot] = prompt
        state.rate[row, slot] = _success_rate(state, row, prompt, ability, sharpening, max_rate)
        state.rollouts[row, slot] = 0
        state.correct[row, slot] = 0
        state.tokens[row, slot] = 0.0
    state.cursor[row] += batch_size


@inlined
def _start_pass(state: LearnerState, row: int) -> None:
    """Shuffle the prompts (Fisher-Yates) and go back to the first."""
    rng = state.rng[row]
    for i in range(state.order.shape[1] - 1, 0, -1):
        j = next_bits(rng) % (i + 1)
        state.order[row, i], state.order[row, j] = state.order[row, j], state.order[row, i]
    state.cursor[row] = 0


@inlined
def sample_rollouts(state: LearnerState, row: int, slot: int, n_rollouts: int) -> int:
    """Add `n_rollouts` rollouts to the prompt in a slot of the batch. Return how many of them are correct."""
    threshold = np.int64(state.rate[row, slot] * RANDOM_RANGE * BELOW_ONE)

    # This is `next_bits`, written out so that the generator stays in a register. A reset runs it thousands of times.
    rng_state = state.rng[row, 0]
    n_correct = 0
    for _ in range(n_rollouts):
        rng_state ^= rng_state >> np.uint64(12)
        rng_state ^= rng_state << np.uint64(25)
        rng_state ^= rng_state >> np.uint64(27)
        bits = np.int64((rng_state * np.uint64(XORSHIFT_MULTIPLIER)) >> np.uint64(1))
        n_correct += 1 if bits < threshold else 0
    state.rng[row, 0] = rng_state

    state.rollouts[row, slot] += n_rollouts
    state.correct[row, slot] += n_correct
    return n_correct


@kernel
def sample_tokens(state: LearnerState, row: int) -> None:
    """Sample the total length of each group, once the batch has all its rollouts.

    A prompt's lengths are log-normal. Their sum is sampled as one normal variable with the same mean and variance.
    """
    for slot in range(state.prompt.shape[1]):
        n_rollouts = state.rollouts[row, slot]
        if n_rollouts == 0:
            continue

        n_correct = state.correct[row, slot]
        n_wrong = n_rollouts - n_correct
        mean_tokens = state.length[row, state.prompt[row, slot]] * (n_correct + WRONG_ANSWER_LENGTH * n_wrong)

        factor = 1.0 + ROLLOUT_LENGTH_STD * standard_normal(state.rng[row]) / np.sqrt(n_rollouts)
        state.tokens[row, slot] = mean_tokens * max(factor, MIN_LENGTH_FACTOR)


# Learning


@kernel
def update_learner(params: SimulatorParams, state: LearnerState, row: int) -> float:
    """Learn from the current batch. Return the gain in the pool's mean success rate."""
    n_rollouts = _measure_batch(state, row)
    if state.signal[row] > 0.0:
        _take_step(params, state, row, n_rollouts)
    state.n_updates[row] += 1

    previous_rate = state.mean_rate[row]
    state.mean_rate[row] = pool_mean_rate(params, state, row)
    return float(state.mean_rate[row] - previous_rate)


@merged
def _measure_batch(state: LearnerState, row: int) -> float:
    """Set the signal S and the effective fraction E of the current batch. Return its number of rollouts."""
    n_rollouts = 0.0
    signal = 0.0
    effective = 0.0
    for slot in range(state.prompt.shape[1]):
        group_size = state.rollouts[row, slot]
        n_rollouts += group_size
        if 0 < state.correct[row, slot] < group_size:
            signal += group_size * _reward_std(state, row, slot)
            effective += group_size

    if n_rollouts > 0.0:
        signal /= n_rollouts
        effective /= n_rollouts
    state.signal[row] = signal
    state.effective[row] = effective
    return n_rollouts


@merged
def _take_step(params: SimulatorParams, state: LearnerState, row: int, n_rollouts: float) -> None:
    """Raise the ability, and the logits of the prompts whose groups have both outcomes."""
    signal = state.signal[row]
    directness = state.directness[row]
    relative_step = _relative_step(signal, state.effective[row], n_rollouts, state.noise[row])

    step = params.step_size * (1.0 + params.early_boost * np.exp(-state.n_updates[row] / params.early_boost_updates))
    step *= relative_step / (1.0 + DIRECT_LEARNING_ADVANTAGE * directness)
    state.progress[row] += step
    state.ability[row] += (1.0 - directness) * step

    n_prompts = state.ease.shape[1]
    direct_step = directness * step * n_prompts / (signal * n_rollouts)
    for slot in range(state.prompt.shape[1]):
        group_size = state.rollouts[row, slot]
        if 0 < state.correct[row, slot] < group_size:
            state.learned[row, state.prompt[row, slot]] += direct_step * group_size * _reward_std(state, row, slot)


@inlined
def _reward_std(state: LearnerState, row: int, slot: int) -> float:
    """Return s_i, the standard deviation of a group's rewards."""
    mean_reward = state.correct[row, slot] / state.rollouts[row, slot]
    return float(np.sqrt(mean_reward * (1.0 - mean_reward)))


@inlined
def _relative_step(signal: float, effective: float, n_rollouts: float, noise: float) -> float:
    """Return S / D, relative to its value for the reference batch."""
    if noise == PLAIN_SGD:
        return signal / REFERENCE_SIGNAL

    norm = np.sqrt(signal * signal + noise * effective / n_rollouts)
    reference_norm = np.sqrt(REFERENCE_SIGNAL * REFERENCE_SIGNAL + noise * REFERENCE_EFFECTIVE / n_rollouts)
    return float(signal * reference_norm / (norm * REFERENCE_SIGNAL))
