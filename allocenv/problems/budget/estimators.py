"""Estimators of drifting success rates, under one protocol.

`DiscountedBeta` has a Beta for each prompt, in which old rollouts count less. The counts of a prompt shrink by `forget`
at each visit, since the learner changes; the prior is the Beta whose first two moments are those of the pool's recent
groups (empirical Bayes). k/n and k(k-1)/(n(n-1)) estimate E[p] and E[p^2] without bias whatever n the allocator chose.

`ItemResponse` is a Rasch model with a changing ability, through which prompts share information: the rate of a prompt
is sigmoid(ability + its ease). Ability is common to all prompts and changes with training, so the outcomes of one
prompt inform the others. The ease of a prompt is a distribution over a grid of logits, exact for any shape (a Gaussian
or Laplace approximation fails where no rollout was ever correct). Between visits it widens a little, as prompts also
change individually. Ability is tracked by a Kalman filter on the score of each batch: by Fisher's identity the
derivative of log P(outcomes) is the mean of k - n p under the posterior, and the sum of its squares estimates its
information. New prompts start with the ease that others had at their first visit (empirical Bayes).

Source: Rasch (1960). On the real run one common path has a better likelihood than a smoother for each prompt (-2.630
against -2.639 per group).
"""

from math import ceil, exp, log
from typing import Any, NamedTuple, Protocol

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, LongArray
from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.values import Belief, beta

PASSES = 4  # the pool's moments average over about this many visits of every prompt
START = (0.5, 0.5)  # Jeffreys prior, until the pool has enough groups
LEAST_GROUPS = 8  # before the pool's moments are used
LEAST, MOST = 0.02, 20.0  # parameters of the prior

EASES = np.linspace(-7.5, 6.0, 37)  # logits; G of them
STEP = float(EASES[1] - EASES[0])
PRIOR_PROMPTS = 50.0  # weight of the initial prior, in prompts
ABILITY_DOUBT = 0.01  # variance at the start, logits^2
LEAST_WEIGHT = 1e-12  # minimum weight of every ease
MOST_SPREAD = 1 / 3  # share of a weight that moves to each neighbour in one diffusion step
MOST_STROKES = 30


class Estimator(Protocol):
    """Estimator of the success rates of P prompts, numbered 0..P-1, from groups of rollouts."""

    n_prompts: int
    state: Any  # NamedTuple of arrays; those with a row for each prompt begin with that axis

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        """Learn from one group for each of some distinct prompts, [M] each. Groups of 0 rollouts are ignored.

        For graded rewards `n_correct` is the equivalent number of correct rollouts, which may be fractional.
        """

    def mean(self, prompts: ArrayLike) -> Array:
        """Return the expected rates [M]."""

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return the current belief about the rates [M]."""

    def state_dict(self) -> dict[str, Array]:
        """Return a copy of all that was learned."""
        return copy_arrays(self.state)

    def load_state_dict(self, saved: dict[str, Array]) -> None:
        """Restore a copy. Raises ValueError if it has another kind or size."""
        load_arrays(self.state, saved)


def groups_with_rollouts(
    prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike
) -> tuple[LongArray, Array, LongArray]:
    """Return the groups as arrays [M], without those of 0 rollouts. `Allocator` validates what users report."""
    ids, correct = np.asarray(prompts, np.int64), np.asarray(n_correct, np.float64)
    rollouts = np.asarray(n_rollouts, np.int64)
    there = rollouts > 0
    return ids[there], correct[there], rollouts[there]


@inlined
def fitted_beta(mean, square):
    """Return the parameters of the Beta with this E[p] and E[p^2], within bounds."""
    # mean m and variance v belong to Beta(m s, (1-m) s) with s = m (1-m) / v - 1
    strength = mean * (1 - mean) / max(square - mean * mean, 1e-3) - 1
    return min(max(mean * strength, LEAST), MOST), min(max((1 - mean) * strength, LEAST), MOST)


class Counts(NamedTuple):
    """Discounted counts of P prompts, and sums over recent groups of the pool."""

    correct: Array  # [P]
    wrong: Array  # [P]
    pool: Array  # [3]  groups, sum of k/n, sum of k(k-1)/(n(n-1))


class DiscountedBeta(Estimator):
    """`Estimator` with a Beta for each prompt.

    Args:
        n_prompts: P.
        forget: factor on the counts of a prompt at each visit, above 0, at most 1.
    """

    def __init__(self, n_prompts: int, forget: float = 0.9) -> None:
        if not 0 < forget <= 1:
            raise ValueError(f"Expected 0 < forget <= 1, got {forget}.")
        self.n_prompts, self.forget = n_prompts, forget
        self.state = Counts(np.zeros(n_prompts), np.zeros(n_prompts), np.zeros(3))

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        ids, correct, rollouts = groups_with_rollouts(prompts, n_correct, n_rollouts)
        self.state.correct[ids] = self.forget * self.state.correct[ids] + correct
        self.state.wrong[ids] = self.forget * self.state.wrong[ids] + (rollouts - correct)
        two = rollouts >= 2
        k, n = correct[two], rollouts[two]
        seen = np.array([len(k), (k / n).sum(), (k * (k - 1) / (n * (n - 1))).sum()])
        self.state.pool[:] = self.state.pool * np.exp(-len(k) / (PASSES * self.n_prompts)) + seen

    def prior(self) -> tuple[float, float]:
        """Return the parameters of the pool's Beta."""
        groups, first, second = self.state.pool.tolist()
        if groups < LEAST_GROUPS:
            return START
        a, b = fitted_beta.py_func(first / groups, second / groups)  # type: ignore[attr-defined]
        return a, b

    def mean(self, prompts: ArrayLike) -> Array:
        wins, losses = self._parameters(prompts)
        rates: Array = wins / (wins + losses)
        return rates

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return a Beta for each prompt, K = 1."""
        return beta(*self._parameters(prompts))

    def _parameters(self, prompts: ArrayLike) -> tuple[Array, Array]:
        ids = np.asarray(prompts, np.int64)
        a, b = self.prior()
        return a + self.state.correct[ids], b + self.state.wrong[ids]


class Abilities(NamedTuple):
    """Belief about P prompts and the ability."""

    ease: Array  # [P, G]  weights, sum to 1, at the last visit
    met: Array  # [P]  clock at the last visit, -1: never
    prior: Array  # [G]  ease of a new prompt
    ability: Array  # [2]  mean and variance, logits
    clock: Array  # [1]  visits of the pool: groups / P
    known: Array  # [1]  prompts that shaped the prior


class ItemResponse(Estimator):
    """`Estimator` with one common ability.

    Args:
        n_prompts: P.
        wander: variance that the ease of a prompt gains between two visits of the pool, logits^2.
        ability_wander: the same for the ability.
    """

    def __init__(self, n_prompts: int, wander: float = 0.03, ability_wander: float = 0.003) -> None:
        for name, x in (("wander", wander), ("ability_wander", ability_wander)):
            if not 0 <= x < np.inf:
                raise ValueError(f"Expected {name} >= 0, got {x}.")
        self.n_prompts, self.wander, self.ability_wander = n_prompts, float(wander), float(ability_wander)
        p = _rates(EASES)
        prior = np.sqrt(p * (1 - p))  # Beta(.5, .5) in logits
        prior /= prior.sum()
        self.state = Abilities(
            ease=np.tile(prior, (n_prompts, 1)),
            met=np.full(n_prompts, -1.0),
            prior=prior,
            ability=np.array([0.0, ABILITY_DOUBT]),
            clock=np.zeros(1),
            known=np.full(1, PRIOR_PROMPTS),
        )

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        ids, correct, rollouts = groups_with_rollouts(prompts, n_correct, n_rollouts)
        if not len(ids):
            return
        s, ease = self.state, self._ease_now(ids)
        rates, sums = self.rates(), np.empty(2)
        _update(ease, np.log(rates), np.log1p(-rates), rates, correct, rollouts, sums)
        new = s.met[ids] < 0
        if new.any():
            share = new.sum() / (s.known[0] + new.sum())
            s.prior[:] += share * (ease[new].mean(axis=0) - s.prior)
            s.known[0] += new.sum()
        s.ease[ids] = ease
        passed = len(ids) / self.n_prompts
        doubt = s.ability[1] + self.ability_wander * passed
        s.ability[1] = doubt / (1 + doubt * sums[1])
        s.ability[0] += s.ability[1] * sums[0]
        s.clock[0] += passed
        s.met[ids] = s.clock[0]

    def rates(self) -> Array:
        """Return the success rates [G] of the eases at the current ability."""
        return _rates(EASES + self.state.ability[0])

    def mean(self, prompts: ArrayLike) -> Array:
        return self._ease_now(np.asarray(prompts, np.int64)) @ self.rates()

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return a mixture of G rates for each prompt."""
        ease = self._ease_now(np.asarray(prompts, np.int64))
        rates = np.tile(self.rates(), (len(ease), 1))
        return Belief(ease, rates, 1.0 - rates, 0.0)

    def _ease_now(self, ids: Array) -> Array:
        s = self.state
        ease = np.where((s.met[ids] < 0)[:, None], s.prior, s.ease[ids])
        passed = np.where(s.met[ids] < 0, 0.0, s.clock[0] - s.met[ids])
        _widen(ease, passed * (self.wander / (2 * STEP**2)))
        return ease


def _rates(logits: Array) -> Array:
    return np.clip(1.0 / (1.0 + np.exp(-logits)), 1e-9, 1.0 - 1e-9)


@kernel
def _widen(ease, spread):
    """Diffuse `spread` of each weight to both neighbours, in numerically stable steps; nothing leaves the grid."""
    last = ease.shape[1] - 1
    for i in range(ease.shape[0]):
        strokes = min(ceil(spread[i] / MOST_SPREAD), MOST_STROKES)
        for _ in range(strokes):
            r = min(spread[i] / strokes, MOST_SPREAD)
            before = ease[i, 0]
            for g in range(last + 1):
                now = ease[i, g]
                after = ease[i, g + 1] if g < last else now
                ease[i, g] = now + r * (before - 2.0 * now + after)
                before = now


@kernel
def _update(ease, log_p, log_q, p, correct, rollouts, sums):
    """Apply Bayes' rule to each prompt; write the sums of the scores and of their squares into `sums`."""
    sums[0] = sums[1] = 0.0
    for i in range(ease.shape[0]):
        k, n = float(correct[i]), float(rollouts[i])
        share = min(max(k / n, 1e-9), 1.0 - 1e-9)
        best = k * log(share) + (n - k) * log(1.0 - share)
        total = 0.0
        for g in range(p.size):
            w = max(ease[i, g] * exp(k * log_p[g] + (n - k) * log_q[g] - best), LEAST_WEIGHT)
            ease[i, g] = w
            total += w
        score = 0.0
        for g in range(p.size):
            ease[i, g] /= total
            score += ease[i, g] * (k - n * p[g])
        sums[0] += score
        sums[1] += score * score
