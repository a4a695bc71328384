"""Allocation rules by name, each with its source. Published ones are adapted only where that is said.

The quirk of Knapsack RL: no further rollout is worth 0, k >= 1 further ones are worth the whole V(2+k) and not its
increase over V(2). Since V(3) - 0 > V(4) - V(3) > ..., this sum is concave too, and greedy finds what the published
dynamic programme finds.

Sources, by arXiv number: Knapsack RL 2509.25849 and its code (liziniu/KnapsackRL), GVM-RAFT 2505.02391, CERO
2606.05606, Reinforce-Ada 2510.04996, Pilot-Commit 2605.26606.
"""

from collections.abc import Callable
from typing import NamedTuple, NoReturn, Protocol

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.comparison import MethodSpec
from allocenv.problems.budget.estimators import DiscountedBeta, Estimator, ItemResponse, groups_with_rollouts
from allocenv.problems.budget.knapsack import allocate, take_largest
from allocenv.problems.budget.values import VALUES, Belief, Value, known, worth_table

UP = 128  # most rollouts of a prompt, as published
Draw = Callable[[LongArray], LongArray]  # rollouts [M] -> how many of them were correct [M]
Rates = Callable[[LongArray], Array]  # prompts [M] -> true success rates [M]


class Rule(Protocol):
    """Allocation rule for the rollouts of a step. Names of rules that know the true rates start with `oracle_`."""

    refills: bool  # replaces prompts whose groups are not trained on, at extra cost

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        """Return the first round's rollouts [M] for distinct prompts [M]; all of `total` if there is only one round.

        Raises:
            ValueError: a total that the rule's bounds do not allow.
        """

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, left: int, rng: np.random.Generator
    ) -> LongArray:
        """Return the rollouts [M] of another round after these outcomes, at most `left`; all 0 if done."""

    def trains_on(self, n_correct: LongArray, n_rollouts: LongArray) -> BoolArray:
        """Return the mask of groups [M] that the update uses."""

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        """Learn from the outcomes of the whole step."""


class OneRound:
    """Base class of rules with one round that learn through an estimator."""

    refills = False

    def __init__(self, estimator: Estimator | None = None) -> None:
        self.estimator = estimator

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, left: int, rng: np.random.Generator
    ) -> LongArray:
        """See `Rule`: there is only one round."""
        return np.zeros(len(prompts), np.int64)

    def trains_on(self, n_correct: LongArray, n_rollouts: LongArray) -> BoolArray:
        """See `Rule`: all groups."""
        return np.ones(len(n_rollouts), bool)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        if self.estimator is not None:
            self.estimator.observe(prompts, n_correct, n_rollouts)


class Played(NamedTuple):
    """Result of one step."""

    first: LongArray  # [M]  rollouts of the first round
    correct: LongArray  # [M]
    rollouts: LongArray  # [M]


def play(rule: Rule, prompts: LongArray, total: int, draw: Draw, rng: np.random.Generator) -> Played:
    """Run all rounds of one step and let the rule observe it.

    Raises:
        ValueError: the rule allocates more than `total`.
    """
    first = counts = rule.allocate(prompts, total, rng)
    correct, rollouts = np.zeros_like(counts), np.zeros_like(counts)
    while counts.any():
        if rollouts.sum() + counts.sum() > total:
            raise ValueError(f"Expected at most {total} rollouts, got {rollouts.sum() + counts.sum()}.")
        correct = correct + draw(counts)
        rollouts = rollouts + counts
        counts = rule.next_round(prompts, correct, rollouts, total - int(rollouts.sum()), rng)
    rule.observe(prompts, correct, rollouts)
    return Played(first, correct, rollouts)


def spread_evenly(room: int, among: BoolArray) -> LongArray:
    """Spread `room` rollouts evenly over some of M prompts, the remainder over the first."""
    out = np.zeros(len(among), np.int64)
    chosen = np.flatnonzero(among)
    if len(chosen) and room > 0:
        each, more = divmod(room, len(chosen))
        out[chosen] = each
        out[chosen[:more]] += 1
    return out


def largest_remainder(shares: Array, total: int) -> LongArray:
    """Round the shares of `total` to integers [M] that sum to it, by largest remainder; ties go to the first."""
    exact = shares / shares.sum() * total
    out: LongArray = np.floor(exact).astype(np.int64)
    missing = total - int(out.sum())
    out[np.argsort(out - exact, kind="stable")[:missing]] += 1
    return out


class Uniform(OneRound):
    """Equal groups, as in GRPO."""

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        return spread_evenly(total, np.ones(len(prompts), bool))


class DapoFilter(Uniform):
    """Equal groups, in which other prompts replace those without a gradient until the batch is full.

    A batch costs about twice the rollouts if half of the groups have no gradient.
    """

    refills = True

    def trains_on(self, n_correct: LongArray, n_rollouts: LongArray) -> BoolArray:
        """See `Rule`: groups with both outcomes."""
        return (n_correct > 0) & (n_correct < n_rollouts)


class ExpectedValue(OneRound):
    """Rule that maximises the expected value under the estimator's posterior.

    Args:
        estimator: gives the posterior.
        of: the value to maximise.
        base: share of an equal group that every prompt gets at least; 2 rollouts in any case.
    """

    def __init__(self, estimator: Estimator, of: Value, base: float = 0.0) -> None:
        super().__init__(estimator)
        self.beliefs, self.of, self.base = estimator, of, base

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        low = max(2, int(self.base * total / max(len(prompts), 1)))
        return allocate(self.of, self.belief(prompts), total, low, max(UP, low))

    def belief(self, prompts: LongArray) -> Belief:
        """Return the belief about the rates [M]."""
        return self.beliefs.posterior(prompts)


class ToldTwice(ExpectedValue):
    """Rule that observes twice the outcomes of its rollouts, to measure the value of more information."""

    def __init__(self, estimator: Estimator, of: Value, rates: Rates) -> None:
        super().__init__(estimator, of)
        self.rates, self.rng = rates, np.random.default_rng(0)

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        self.rng = rng
        return super().allocate(prompts, total, rng)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        more = self.rng.binomial(n_rollouts, self.rates(prompts))
        super().observe(prompts, n_correct + more, 2 * n_rollouts)


class KnownRates(OneRound):
    """Rule that maximises the value at the true rates."""

    def __init__(self, rates: Rates, of: Value) -> None:
        super().__init__()
        self.rates, self.of = rates, of

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        return allocate(self.of, known(self.rates(prompts)), total, 2, UP)


LOW = 2  # least rollouts of a prompt
WINDOW = 16  # Knapsack RL: rewards that an estimate uses, and visits kept
VALID = 8  # its minimum of rewards for an estimate
COLD = 8  # Knapsack RL: rollouts of a prompt with too few rewards
CERTAINTY = 0.1  # its fallback requires both outcomes with probability 0.9
SHRINK, POWER = 1e-3, 2.0  # GVM: a and b of its formula
KEPT = 0.9  # CERO: factor on the cumulative allocation at each visit
QUOTA = 2  # Reinforce-Ada: correct (and wrong) rollouts that a group of 4 needs
MAX_ROUNDS = 8
SKIP, DEFER = 0.75, 0.125  # Pilot-Commit: solved above, hopeless below
PILOT, COMMIT = 16, 48  # rollouts


class Window(NamedTuple):
    """The latest visits of P prompts, the newest first."""

    correct: Array  # [P, WINDOW]
    rollouts: LongArray  # [P, WINDOW]


class LastRewards(Estimator):
    """`Estimator` that treats the mean of the latest 16 rewards as the true rate, as in the code of Knapsack RL.

    It is the mean of the latest visit if that had at least 16 rollouts, else that of the latest 16 rewards across
    visits. The order of rewards within a visit is not kept here, so of a visit that is only partly among the latest 16
    the same share of its successes counts.
    """

    def __init__(self, n_prompts: int) -> None:
        self.n_prompts = n_prompts
        self.state = Window(np.zeros((n_prompts, WINDOW)), np.zeros((n_prompts, WINDOW), np.int64))

    def observe(self, prompts: ArrayLike, n_correct: ArrayLike, n_rollouts: ArrayLike) -> None:
        ids, correct, rollouts = groups_with_rollouts(prompts, n_correct, n_rollouts)
        for kept, new in ((self.state.correct, correct), (self.state.rollouts, rollouts)):
            kept[ids, 1:] = kept[ids, :-1]
            kept[ids, 0] = new

    def mean(self, prompts: ArrayLike) -> Array:
        """Return the means of the windows [M]; 0.5 where nothing was seen yet."""
        correct, rollouts = self.state.correct[np.asarray(prompts)], self.state.rollouts[np.asarray(prompts)]
        newer = np.cumsum(rollouts, axis=1) - rollouts
        taken = np.clip(np.where(newer > 0, WINDOW - newer, rollouts), 0, rollouts)  # the latest visit counts in full
        solved = (correct * taken / np.maximum(rollouts, 1)).sum(axis=1)
        n = taken.sum(axis=1)
        return np.where(n > 0, solved / np.maximum(n, 1), 0.5)

    def valid(self, prompts: ArrayLike) -> BoolArray:
        """Return whether enough rewards were seen [M]."""
        return self.state.rollouts[np.asarray(prompts)].sum(axis=1) >= VALID  # type: ignore[no-any-return]

    def posterior(self, prompts: ArrayLike) -> Belief:
        """Return the means as known rates."""
        return known(np.clip(self.mean(prompts), 0.0, 1.0))


class KnapsackRL(OneRound):
    """Knapsack at the mean of the latest 16 rewards; prompts that look hopeless or solved get what is left."""

    def __init__(self, n_prompts: int) -> None:
        self.window = LastRewards(n_prompts)
        super().__init__(self.window)

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        valid = self.window.valid(prompts)
        if COLD * int((~valid).sum()) + LOW * int(valid.sum()) > total or not valid.any():
            return spread_evenly(total, np.ones(len(prompts), bool))
        counts = np.where(valid, LOW, COLD)
        counts[valid] += _beyond_base(self.window.mean(prompts)[valid], total - int(counts.sum()))
        return _capped(counts, self.window.mean(prompts) <= 0)


def _beyond_base(p: Array, left: int) -> LongArray:
    """Allocate `left` rollouts beyond the two that every prompt has, at these estimated rates."""
    open_, hopeless = (p > 0) & (p < 1), p <= 0
    if not open_.any():
        return spread_evenly(left, hopeless if hopeless.any() else np.ones(len(p), bool))
    others = hopeless if hopeless.any() else ~open_
    needed = np.minimum(UP, np.log(CERTAINTY) / np.log(np.maximum(p, 1 - p)[open_])).sum()
    useful = min(left, int(open_.sum()) * (UP - LOW))
    if others.any():
        useful = min(useful, int(needed))
    out = spread_evenly(left - useful, others if others.any() else open_)
    out[open_] += take_largest(published_gains(p[open_]), useful)
    return out


def _capped(counts: LongArray, hopeless: BoolArray) -> LongArray:
    """Spread the rollouts above the cap evenly over prompts below it, hopeless ones first."""
    out = np.minimum(counts, UP)
    left = int(counts.sum() - out.sum())
    for among in (hopeless, np.ones(len(out), bool)):
        while left and (among & (out < UP)).any():
            more = np.minimum(spread_evenly(left, among & (out < UP)), UP - out)
            out, left = out + more, left - int(more.sum())
    return out


def published_gains(p: Array) -> Array:
    """Return the gains [M, 126] of further rollouts 1..126 in the published sum."""
    table = worth_table(VALUES["infogain"], known(p), UP)[:, LOW:]
    table[:, 0] = 0.0
    return np.diff(table, axis=1)


class Gvm(OneRound):
    """Rule with samples in proportion to G / sqrt(p + a / p^(b-1)); prompts never accepted get the base of 2 only.

    The published rule draws 8 samples per prompt before each stage to estimate p and the gradient norm G. Here p is
    the mean of the latest 16 rewards, G is assumed equal, and the base keeps the estimates up to date (adapted).
    """

    def __init__(self, n_prompts: int) -> None:
        self.window = LastRewards(n_prompts)
        super().__init__(self.window)

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        p = self.window.mean(prompts)
        accepted = p > 0
        left = total - LOW * len(p)
        if left < 0 or not accepted.any():
            return spread_evenly(total, np.ones(len(p), bool))
        solved = np.where(accepted, p, 1.0)
        weight = np.where(accepted, 1.0 / np.sqrt(solved + SHRINK / solved ** (POWER - 1)), 0.0)
        return LOW + largest_remainder(weight, left)


class Cero(OneRound):
    """Rule that maximises the sum of E[p (1-p)] log(1 + cumulative rollouts), with a Beta for each prompt.

    It shares CERO's Beta posterior and its concave utility of the allocation over epochs. CERO's Fenchel dual price for
    a budget over epochs is replaced by the price at which the rollouts of this step are used up exactly (adapted).
    """

    def __init__(self, n_prompts: int) -> None:
        self.rates = DiscountedBeta(n_prompts)
        super().__init__(self.rates)
        self.given: Array = np.zeros(n_prompts)

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        room = total - LOW * len(prompts)
        if room < 0:
            return spread_evenly(total, np.ones(len(prompts), bool))
        belief = self.rates.posterior(prompts)
        a, b = belief.wins[:, 0], belief.losses[:, 0]
        weight = a * b / ((a + b) * (a + b + 1))
        had = 1 + KEPT * self.given[prompts]
        after = had[:, None] + np.arange(LOW, UP + 1)  # [M, UP - LOW + 1]
        return LOW + take_largest(weight[:, None] * np.diff(np.log(after), axis=1), room)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        super().observe(prompts, n_correct, n_rollouts)
        self.given[prompts] = KEPT * self.given[prompts] + n_rollouts


class ReinforceAda(OneRound):
    """Rule with rounds of equal chunks, which a prompt leaves once its quota is met. No memory of former steps.

    As published: at most 4 rounds of 8, whatever that costs. Here at most 8 rounds of half an equal group, to stay
    within the step's total; if all quotas are met, the remaining rollouts stay unspent (adapted).

    Args:
        balanced: the quota is two correct and two wrong rollouts, else two correct ones.
    """

    def __init__(self, balanced: bool) -> None:
        super().__init__()
        self.balanced = balanced
        self.chunk, self.rounds = 0, 0

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        self.chunk, self.rounds = max(1, total // (2 * max(len(prompts), 1))), 1
        return _chunks(np.ones(len(prompts), bool), self.chunk, total, rng)

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, left: int, rng: np.random.Generator
    ) -> LongArray:
        open_ = n_correct < QUOTA
        if self.balanced:
            open_ |= n_rollouts - n_correct < QUOTA
        self.rounds += 1
        return _chunks(open_ & (self.rounds <= MAX_ROUNDS), self.chunk, left, rng)


class PilotCommit(OneRound):
    """Rule with a pilot of 16 rollouts; a prompt that looks open gets 48 more, the others are skipped or deferred.

    Groups have the published size whatever the total is: a small total serves random prompts of the step and leaves
    the others without rollouts. Prompts are piloted as long as all of them could be committed to; what is left at the
    end goes to the last pilots.
    """

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        return self.next_round(prompts, np.zeros(len(prompts), np.int64), np.zeros(len(prompts), np.int64), total, rng)

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, left: int, rng: np.random.Generator
    ) -> LongArray:
        p = n_correct / np.maximum(n_rollouts, 1)
        open_ = (n_rollouts == PILOT) & (p >= DEFER) & (p <= SKIP)
        if open_.any():
            return _chunks(open_, COMMIT, left, rng)
        fresh = np.flatnonzero(n_rollouts == 0)
        out = np.zeros(len(prompts), np.int64)
        out[rng.permutation(fresh)[: max(left // (PILOT + COMMIT), 1)]] = PILOT
        return out if out.sum() <= left else _chunks(out > 0, PILOT, left, rng)


def _chunks(among: BoolArray, chunk: int, left: int, rng: np.random.Generator) -> LongArray:
    """Return a chunk for each of some prompts [M]; for random ones if `left` does not suffice for all."""
    out = np.zeros(len(among), np.int64)
    chosen = np.flatnonzero(among)
    if chunk * len(chosen) > left:
        chosen = rng.permutation(chosen)
    served = chosen[: left // chunk]
    out[served] = chunk
    if len(served) < len(chosen):
        out[chosen[len(served)]] = left - chunk * len(served)
    return out


INFOGAIN = VALUES["infogain"]
RULES = {  # name -> rule for P prompts and their true rates, which only oracles use
    "uniform": MethodSpec(lambda n, rates: Uniform(), "the same group for every prompt (GRPO, 2402.03300)"),
    "dapo": MethodSpec(
        lambda n, rates: DapoFilter(), "equal groups; other prompts replace those without a gradient (2503.14476)"
    ),
    "knapsack_rl": MethodSpec(
        lambda n, rates: KnapsackRL(n), "knapsack over the latest 16 rewards, as published (Knapsack RL, 2509.25849)"
    ),
    "gvm": MethodSpec(
        lambda n, rates: Gvm(n),
        "rollouts in proportion to 1 / sqrt(p + a/p) of accepted prompts (GVM-RAFT, 2505.02391)",
    ),
    "reinforce_ada_positive": MethodSpec(
        lambda n, rates: ReinforceAda(balanced=False), "rounds until 2 are correct (Reinforce-Ada, 2510.04996)"
    ),
    "reinforce_ada_balance": MethodSpec(
        lambda n, rates: ReinforceAda(balanced=True),
        "rounds until 2 are correct and 2 wrong (Reinforce-Ada, 2510.04996)",
    ),
    "vip": MethodSpec(
        lambda n, rates: ExpectedValue(DiscountedBeta(n), VALUES["variance"]),
        "least variance of the gradient; Beta posteriors instead of a Gaussian process (VIP, 2602.01601)",
    ),
    "hora": MethodSpec(
        lambda n, rates: ExpectedValue(DiscountedBeta(n), VALUES["hit"], base=0.5),
        "half an equal group for all, the rest for the most first successes (HORA, 2605.07114)",
    ),
    "pilot_commit": MethodSpec(
        lambda n, rates: PilotCommit(), "a pilot of 16; then skip, defer or commit 48 more (Pilot-Commit, 2605.26606)"
    ),
    "cero": MethodSpec(lambda n, rates: Cero(n), "logarithmic utility of rollouts over epochs (like CERO, 2606.05606)"),
    "posterior": MethodSpec(
        lambda n, rates: ExpectedValue(DiscountedBeta(n), INFOGAIN),
        "exact knapsack under a discounted Beta for each prompt (ours; value: 2509.25849)",
    ),
    "rasch": MethodSpec(
        lambda n, rates: ExpectedValue(ItemResponse(n), INFOGAIN),
        "exact knapsack under an item-response model with one common ability (ours; value: 2509.25849)",
    ),
    "oracle_rasch_twice": MethodSpec(
        lambda n, rates: ToldTwice(ItemResponse(n), INFOGAIN, rates),
        "`rasch`, told the outcomes of twice its rollouts (ours; value: 2509.25849)",
    ),
    "oracle_exact": MethodSpec(
        lambda n, rates: KnownRates(rates, INFOGAIN), "exact knapsack at the true rates (value: 2509.25849)"
    ),
}


def make_rule(name: str, n_prompts: int, rates: Rates | None = None) -> Rule:
    """Return the rule of this name for prompts 0..n_prompts-1.

    Args:
        name: one of RULES.
        n_prompts: P.
        rates: returns the true rates of some prompts; only rules named `oracle_...` use it.

    Raises:
        ValueError: an unknown name, or an oracle without rates.
    """
    if name not in RULES:
        raise ValueError(f"Expected a rule among {', '.join(RULES)}, got {name!r}.")
    if rates is None:
        if name.startswith("oracle_"):
            raise ValueError(f"Expected the true rates for the rule `{name}`, got none.")
        rates = _unknown
    rule: Rule = RULES[name].make(n_prompts, rates)
    return rule


def _unknown(prompts: object) -> NoReturn:
    raise RuntimeError("Expected a rule that does without the true rates.")
