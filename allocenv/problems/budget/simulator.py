"""Simulator of a learner, fitted to a real run: how one update changes the success rate of every prompt.

    p_i = sigmoid(s (a_i theta + d_i - b_i))

theta is the ability common to all prompts, a_i the slope of prompt i, b_i its difficulty, d_i what was learned
from the prompt itself, s the sharpening. For a batch with n_i rollouts of which k_i are correct:

    s_i = sqrt(k_i/n_i (1 - k_i/n_i))          the size of a GRPO group's mean gradient, for a Bernoulli logit
    S = sum n_i s_i / sum n                    signal
    E = sum of n_i of groups with both outcomes / sum n; its share of the noise power is E / sum n
    theta += (1 - rho) eta S / D               D = 1 (plain SGD) or sqrt(S^2 + kappa E / sum n) (Adam-like)
    d_i   += rho eta n_i s_i P / (sum n) / D

eta is such that equal groups give the fitted pace, and about the run's gain, whatever D and rho are.

The run had equal groups only, so how learning depends on the counts is an assumption, not data.

Source: fitted to the run of One-Shot RLVR (arXiv 2504.20571); GRPO: Shao et al., arXiv 2402.03300.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel


class SimulatorParams(NamedTuple):
    """Constants that all learners share. Logits unless said otherwise; a step is one update with a batch of prompts."""

    first_wins: float  # success rates before training are Beta(first_wins, first_losses)
    first_losses: float
    slope_spread: float  # standard deviation of the slopes, which are Gamma of mean 1
    pace: float  # per step, mean over prompts, of a learner under equal groups
    early: float  # how much faster the first step is, as a share
    early_steps: float  # after which that has fallen to 1/e
    sharpening: float  # relative growth of positive logits per logit of progress
    slips: float  # share of correct rollouts lost to format and length at the start
    slip_steps: float  # after which that has fallen to 1/e


# Fitted by tests/support/simulator_fit.py
REAL_RUN = SimulatorParams(
    first_wins=0.321,
    first_losses=0.569,
    slope_spread=0.716,
    pace=0.001793,
    early=1.027,
    early_steps=151.7,
    sharpening=0.3043,
    slips=0.0405,
    slip_steps=30.7,
)

# Mean standard deviation of the groups, and share of effective rollouts, of a learner with equal groups of 8.
# The pace is scaled by them, so that every kind of learner gains about as much as the real one. Measured by the
# same file.
REFERENCE_SIGNAL = 0.212
REFERENCE_EFFECTIVE = 0.511
# Relative extra gain of direct learning over common learning of the same mean in logits, since direct learning acts
# where the rate moves most. Chosen so that equal groups gain the same at any directness (430 updates).
DIRECT_EXTRA = 0.6


class Traits(NamedTuple):
    """Hidden traits of one learner."""

    directness: float  # rho: share of the learning that stays with the prompt it came from
    noise: float  # kappa: how far the noise of the gradient, not its size, sets the length of a step
    plain: bool  # plain SGD: the step is as long as the gradient; `noise` is then ignored


def draw_traits(rng: np.random.Generator) -> Traits:
    """Draw any directness; one learner in four is plain SGD, the others range from no noise to noise alone."""
    return Traits(float(rng.random()), float(10 ** rng.uniform(0.0, 4.0)), bool(rng.random() < 0.25))


FARTHEST = 14.0  # maximum difficulty, logits
LENGTH_SPREAD = 0.36  # of log tokens between prompts (MATH samples, as are the next two)
ROLLOUT_SPREAD = 0.13  # within a prompt
WRONG_LENGTH = 1.3  # tokens of a wrong answer, relative to a correct one
SCALE = float(2**63)


class LearnerState(NamedTuple):
    """B learners, each with a pool of P prompts and a current batch of M. Only kernels of this file write to it."""

    slope: Annotated[Array, "B P"]  # a_i
    ease: Annotated[Array, "B P"]  # -b_i, logits
    learned: Annotated[Array, "B P"]  # d_i, logits
    length: Annotated[Array, "B P"]  # mean tokens of a correct rollout; their mean over prompts is 1
    ability: Annotated[Array, "B"]  # theta, logits
    progress: Annotated[Array, "B"]  # all that was learned, mean over prompts, logits
    mean_rate: Annotated[Array, "B"]  # mean success rate of the pool
    steps: Annotated[LongArray, "B"]  # updates so far
    order: Annotated[IntArray, "B P"]  # the prompts in the order of this pass
    place: Annotated[LongArray, "B"]  # where in `order` the next batch begins
    prompt: Annotated[IntArray, "B M"]  # the current batch
    rate: Annotated[Array, "B M"]  # its success rates
    rollouts: Annotated[IntArray, "B M"]
    correct: Annotated[IntArray, "B M"]
    tokens: Annotated[Array, "B M"]  # of all rollouts of the prompt
    signal: Annotated[Array, "B"]  # S of the last update
    effective: Annotated[Array, "B"]  # E of the last update
    directness: Annotated[Array, "B"]  # rho
    noise: Annotated[Array, "B"]  # kappa; below 0: plain SGD
    random: Annotated[Array, "B 1", np.uint64]


class Learner(NamedTuple):
    """One learner before its first step."""

    slope: Array  # [P]
    ease: Array  # [P]
    length: Array  # [P]
    kind: Traits
    seed: int  # of everything that happens afterwards


def draw_learner(rng: np.random.Generator, prompts: int, kind: Traits, params: SimulatorParams = REAL_RUN) -> Learner:
    """Draw a learner whose prompts follow the distribution fitted to the real run."""
    rates = rng.beta(params.first_wins, params.first_losses, prompts)
    least = 1.0 / (1.0 + np.exp(FARTHEST))
    rates = np.clip(rates, least, 1.0 - least)
    shape = params.slope_spread**-2
    return Learner(
        slope=rng.gamma(shape, 1.0 / shape, prompts),
        ease=np.log(rates) - np.log1p(-rates),
        length=rng.lognormal(-0.5 * LENGTH_SPREAD**2, LENGTH_SPREAD, prompts),
        kind=kind,
        seed=int(rng.integers(1, 2**62)),
    )


def empty_learners(n: int, prompts: int, batch: int) -> LearnerState:
    """Return arrays for `n` learners.

    Raises:
        ValueError: the batch is empty or larger than the pool.
    """
    if not 1 <= batch <= prompts:
        raise ValueError(f"Expected a batch of 1 to {prompts} prompts, got {batch}.")
    learners = allocate_arrays(LearnerState, B=n, P=prompts, M=batch)
    learners.random[:] = 1
    return learners


def reset(params: SimulatorParams, s: LearnerState, b: int, learner: Learner) -> None:
    """Put an untrained learner with its first batch into row b. Raises ValueError as `put_learner`."""
    put_learner(s, b, learner)
    begin(params, s, b)


def put_learner(s: LearnerState, b: int, learner: Learner) -> None:
    """Write an untrained learner into row b; `begin` comes next.

    Raises:
        ValueError: the number of prompts differs from that of the arrays.
    """
    if len(learner.ease) != s.ease.shape[1]:
        raise ValueError(f"Expected a learner with {s.ease.shape[1]} prompts, got {len(learner.ease)}.")
    s.slope[b], s.ease[b], s.length[b] = learner.slope, learner.ease, learner.length
    s.learned[b], s.ability[b], s.progress[b], s.steps[b] = 0.0, 0.0, 0.0, 0
    s.signal[b] = s.effective[b] = 0.0
    s.order[b], s.place[b] = np.arange(s.order.shape[1]), s.order.shape[1]
    s.directness[b] = learner.kind.directness
    s.noise[b] = -1.0 if learner.kind.plain else learner.kind.noise
    s.random[b, 0] = learner.seed | 1


@kernel
def begin(params, s, b):
    """Compute the pool's mean success rate and load the first batch."""
    s.mean_rate[b] = mean_rate(params, s, b)
    next_batch(params, s, b)


@inlined
def bits(s, b):
    """Return 63 random bits (xorshift64*, Vigna 2016)."""
    x = s.random[b, 0]
    x ^= x >> np.uint64(12)
    x ^= x << np.uint64(25)
    x ^= x >> np.uint64(27)
    s.random[b, 0] = x
    return np.int64((x * np.uint64(2685821657736338717)) >> np.uint64(1))


@inlined
def common(params, s, b):
    """Return the ability, the relative growth of positive logits, and the highest rate that slips allow."""
    return s.ability[b], params.sharpening * s.progress[b], 1.0 - params.slips * np.exp(-s.steps[b] / params.slip_steps)


@inlined
def rate_of(s, b, i, ability, sharp, top):
    """Return the success rate of prompt i."""
    logit = s.slope[b, i] * ability + s.learned[b, i] + s.ease[b, i]
    return top / (1.0 + np.exp(-logit * (1.0 + sharp if logit > 0.0 else 1.0)))


@kernel
def mean_rate(params, s, b):
    """Return the mean success rate of the pool."""
    ability, sharp, top = common(params, s, b)
    total, n = 0.0, s.ease.shape[1]
    for i in range(n):
        total += rate_of(s, b, i, ability, sharp, top)
    return total / n


@kernel
def next_batch(params, s, b):
    """Load the next batch of M prompts; each pass goes over the whole pool in a new order."""
    ability, sharp, top = common(params, s, b)
    n, m = s.order.shape[1], s.prompt.shape[1]
    if s.place[b] + m > n:
        _shuffle(s, b)
    for j in range(m):
        i = s.order[b, s.place[b] + j]
        s.prompt[b, j] = i
        s.rate[b, j] = rate_of(s, b, i, ability, sharp, top)
        s.rollouts[b, j] = s.correct[b, j] = 0
        s.tokens[b, j] = 0.0
    s.place[b] += m


@inlined
def _shuffle(s, b):
    """Begin a new pass. An incomplete last batch of the old one is dropped, as in trainers."""
    for x in range(s.order.shape[1] - 1, 0, -1):
        y = bits(s, b) % (x + 1)
        s.order[b, x], s.order[b, y] = s.order[b, y], s.order[b, x]
    s.place[b] = 0


@inlined
def roll(s, b, j, n):
    """Draw n more rollouts of prompt j of the batch; return how many are correct."""
    limit = np.int64(s.rate[b, j] * SCALE * (1.0 - 1e-15))
    x = s.random[b, 0]
    correct = 0
    for _ in range(n):
        x ^= x >> np.uint64(12)
        x ^= x << np.uint64(25)
        x ^= x >> np.uint64(27)
        drawn = np.int64((x * np.uint64(2685821657736338717)) >> np.uint64(1))
        correct += 1 if drawn < limit else 0
    s.random[b, 0] = x
    s.rollouts[b, j] += n
    s.correct[b, j] += correct
    return correct


@kernel
def count_tokens(s, b):
    """Draw the tokens of the batch, after all its rollouts.

    Lengths are log-normal within a prompt; the sum over a group is drawn as one normal of their mean and
    variance.
    """
    for j in range(s.prompt.shape[1]):
        n = s.rollouts[b, j]
        if n > 0:
            one = ((bits(s, b) >> 10) + 1) * (1.0 / (1 << 53))
            two = (bits(s, b) >> 10) * (1.0 / (1 << 53))
            normal = np.sqrt(-2.0 * np.log(one)) * np.cos(2.0 * np.pi * two)
            mean = s.length[b, s.prompt[b, j]] * (s.correct[b, j] + WRONG_LENGTH * (n - s.correct[b, j]))
            s.tokens[b, j] = mean * max(1.0 + ROLLOUT_SPREAD * normal / np.sqrt(n), 0.1)


@kernel
def update(params, s, b):
    """Learn from the batch; return the gain in the pool's mean success rate."""
    m, total, signal, effective = s.prompt.shape[1], 0.0, 0.0, 0.0
    for j in range(m):
        n = s.rollouts[b, j]
        total += n
        if 0 < s.correct[b, j] < n:
            signal += n * group_size(s, b, j)
            effective += n
    before = s.mean_rate[b]
    if total > 0.0:
        signal /= total
        effective /= total
    s.signal[b], s.effective[b] = signal, effective
    if signal > 0.0:
        push = params.pace * (1.0 + params.early * np.exp(-s.steps[b] / params.early_steps))
        push *= stride(signal, effective, total, s.noise[b]) / (1.0 + DIRECT_EXTRA * s.directness[b])
        s.progress[b] += push
        s.ability[b] += (1.0 - s.directness[b]) * push
        own = s.directness[b] * push * s.ease.shape[1] / (signal * total)
        for j in range(m):
            if 0 < s.correct[b, j] < s.rollouts[b, j]:
                s.learned[b, s.prompt[b, j]] += own * s.rollouts[b, j] * group_size(s, b, j)
    s.steps[b] += 1
    s.mean_rate[b] = mean_rate(params, s, b)
    return s.mean_rate[b] - before


@inlined
def group_size(s, b, j):
    """Return the standard deviation of a group's rewards."""
    k = s.correct[b, j] / s.rollouts[b, j]
    return np.sqrt(k * (1.0 - k))


@inlined
def stride(signal, effective, total, noise):
    """Return the length of a step relative to the reference: S / D."""
    if noise < 0.0:
        return signal / REFERENCE_SIGNAL
    length = np.sqrt(signal * signal + noise * effective / total)
    reference = np.sqrt(REFERENCE_SIGNAL * REFERENCE_SIGNAL + noise * REFERENCE_EFFECTIVE / total)
    return signal * reference / (length * REFERENCE_SIGNAL)
