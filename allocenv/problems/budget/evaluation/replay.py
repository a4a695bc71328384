"""Replay a recorded GRPO run under one allocation rule.

- New outcomes are sampled from the run's success rates, and are the same for all rules.
- A pass visits every prompt once, in batches of equal size.
- After a warm-up with equal groups, the rule allocates each batch. It sees the outcomes but never the rates.
- The allocation does not affect learning: the rates always follow the recorded run.

Metrics are expectations at the true rates, given the allocation. Multi-round rules adapt their counts to the outcomes,
so they are scored on observed values instead, which have the same mean but a higher variance. A group is "effective"
if it has both correct and wrong rollouts.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import ceil
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.allocator.stats import HARD_THRESHOLD
from allocenv.problems.budget.solvers.rules.base import StepResult, run_step
from allocenv.problems.budget.solvers.rules.registry import make_rule
from allocenv.problems.budget.values import VALUES, effective_probability, expected_value, known_rates

OUTCOME_BLOCK = 64  # rollouts sampled at a time for each prompt
MAX_REFILLS = 10  # refills per batch, as in DAPO's recipe (max_num_gen_batches)
RULE_STREAM = 1  # keeps the rule's random stream separate from the outcome stream


class ReplaySettings(NamedTuple):
    """The settings of a replay."""

    group: int = 8  # the mean number of rollouts per prompt
    batch: int = 256  # the maximum number of prompts per step
    warm_up: int = 2  # the passes with equal groups before the rule takes over; they are not measured


DEFAULT_SETTINGS = ReplaySettings()


class ReplayStep(NamedTuple):
    """One allocated batch of M prompts."""

    visit: int  # the pass index
    rates: Array  # [M]  the true success rates
    rollouts: LongArray  # [M]


class ReplayMetrics(NamedTuple):
    """The results of one rule with one seed."""

    value: float  # Knapsack RL's value of a group, per prompt
    effective_rollouts: float  # the fraction of rollouts in effective groups
    effective_prompts: float  # the fraction of prompts with an effective group
    hard_solved: float  # the number of hard prompts with a correct rollout, per pass
    effective_trained: float  # the fraction of effective groups among those that the update uses
    budget_used: float  # the rollouts generated, as a fraction of the budget
    largest_group: float

    @property
    def comparable_value(self) -> float:
        """The value, scaled down for a rule that refills its batches and so exceeds the budget."""
        return self.value / max(self.budget_used, 1.0)


def replay(
    rates: Array,
    rule_name: str,
    seed: int = 0,
    settings: ReplaySettings = DEFAULT_SETTINGS,
    on_step: Callable[[ReplayStep], None] = lambda step: None,
) -> ReplayMetrics:
    """Replay a run under one rule.

    Args:
        rates: the true success rates of P prompts at V visits, [P, V].
        rule_name: a key of `RULES`.
        seed: the random seed for the prompt order, the outcomes and the rule's random choices.
        settings: the group size, batch size and warm-up length.
        on_step: a callback that receives every batch that the rule allocates.
    """
    return _Replay(rates, rule_name, seed, settings, on_step).run()


class _Outcomes:
    """The outcomes of one batch's rollouts. The n-th rollout of a prompt has the same outcome under every rule."""

    def __init__(self, rates: Array, rng: np.random.Generator) -> None:
        self.rates = rates
        self.rng = rng
        self.cumulative_correct = np.zeros((len(rates), 1), np.int64)  # column n counts the first n rollouts
        self.n_generated = np.zeros(len(rates), np.int64)

    def generate(self, counts: LongArray) -> LongArray:
        """Return how many of each prompt's next `counts` rollouts are correct, [M]."""
        start = self.n_generated
        end = start + counts
        while end.max(initial=0) >= self.cumulative_correct.shape[1]:
            self._sample_block()

        self.n_generated = end
        prompts = np.arange(len(self.rates))
        n_correct: LongArray = self.cumulative_correct[prompts, end] - self.cumulative_correct[prompts, start]
        return n_correct

    def _sample_block(self) -> None:
        is_correct = self.rng.random((len(self.rates), OUTCOME_BLOCK)) < self.rates[:, None]
        block = self.cumulative_correct[:, -1:] + is_correct.cumsum(axis=1)
        self.cumulative_correct = np.hstack([self.cumulative_correct, block])


@dataclass
class _Totals:
    """Sums over all measured batches."""

    value: float = 0.0
    effective_groups: float = 0.0
    effective_rollouts: float = 0.0
    hard_solved: float = 0.0
    trained_groups: int = 0
    trained_effective_groups: int = 0
    rollouts: int = 0
    largest_group: int = 0

    def add(self, result: StepResult, rates: Array, is_trained: BoolArray) -> None:
        counts = result.rollouts
        is_effective = (result.correct > 0) & (result.correct < counts)

        had_one_round = result.first_round.sum() == counts.sum()
        if had_one_round:
            belief = known_rates(rates)
            effective_probs = effective_probability(belief, counts)
            solved_probs = expected_value(VALUES["hit"], belief, counts)
        else:
            effective_probs = is_effective.astype(np.float64)
            solved_probs = (result.correct > 0).astype(np.float64)

        information_gain = rates * (1 - rates) ** 2
        self.value += float((information_gain * effective_probs).sum())
        self.effective_groups += float(effective_probs.sum())
        self.effective_rollouts += float((counts * effective_probs).sum())
        self.hard_solved += float(solved_probs[rates < HARD_THRESHOLD].sum())

        self.trained_groups += int(is_trained.sum())
        self.trained_effective_groups += int((is_trained & is_effective).sum())
        self.rollouts += int(counts.sum())
        self.largest_group = max(self.largest_group, int(counts.max()))


class _Replay:
    """The mutable state of one `replay` call."""

    def __init__(
        self, rates: Array, rule_name: str, seed: int, settings: ReplaySettings, on_step: Callable[[ReplayStep], None]
    ) -> None:
        self.rates = rates
        self.seed = seed
        self.settings = settings
        self.on_step = on_step

        self.n_prompts, self.n_visits = rates.shape
        self.visit = 0
        self.rule = make_rule(rule_name, self.n_prompts, self._current_rates)
        self.totals = _Totals()

    def run(self) -> ReplayMetrics:
        batches_per_pass = ceil(self.n_prompts / self.settings.batch)
        step = 0

        for visit in range(self.n_visits):
            self.visit = visit
            order = np.random.default_rng([self.seed, visit]).permutation(self.n_prompts)

            for prompts in np.array_split(order, batches_per_pass):
                outcomes = _Outcomes(self._current_rates(prompts), np.random.default_rng([self.seed, visit, step]))
                step += 1

                if visit < self.settings.warm_up:
                    counts = np.full(len(prompts), self.settings.group)
                    self.rule.observe(prompts, outcomes.generate(counts), counts)
                else:
                    self._run_batch(prompts, outcomes, np.random.default_rng([self.seed, visit, step, RULE_STREAM]))

        return self._metrics()

    def _current_rates(self, prompts: LongArray) -> Array:
        rates: Array = self.rates[prompts, self.visit]
        return rates

    def _run_batch(self, prompts: LongArray, outcomes: _Outcomes, rng: np.random.Generator) -> None:
        """Let the rule allocate one batch, then refill any groups it drops with other prompts."""
        for _ in range(1 + MAX_REFILLS):
            result = run_step(self.rule, prompts, self.settings.group * len(prompts), outcomes.generate, rng)
            is_trained = self.rule.trains_on(result.correct, result.rollouts)
            self.totals.add(result, outcomes.rates, is_trained)
            self.on_step(ReplayStep(self.visit, outcomes.rates, result.rollouts))

            n_dropped = int((~is_trained).sum())
            if not self.rule.refills_batch or n_dropped == 0:
                return
            prompts = rng.choice(self.n_prompts, n_dropped, replace=False)
            outcomes = _Outcomes(self._current_rates(prompts), rng)

    def _metrics(self) -> ReplayMetrics:
        totals = self.totals
        n_passes = self.n_visits - self.settings.warm_up
        n_groups = self.n_prompts * n_passes

        return ReplayMetrics(
            value=totals.value / n_groups,
            effective_rollouts=totals.effective_rollouts / totals.rollouts,
            effective_prompts=totals.effective_groups / n_groups,
            hard_solved=totals.hard_solved / n_passes,
            effective_trained=totals.trained_effective_groups / max(totals.trained_groups, 1),
            budget_used=totals.rollouts / (self.settings.group * n_groups),
            largest_group=float(totals.largest_group),
        )
