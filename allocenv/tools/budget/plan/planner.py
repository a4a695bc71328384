"""Choose the next batch from the prompts in a history, and estimate the gain over equal groups."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from scipy.special import betainc, betaincinv, betaln

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.readers.history import RolloutHistory
from allocenv.problems.budget.reward import (
    DEFAULT_REPEAT_DISCOUNT,
    DEFAULT_SATURATION,
    GRPO_GROUP,
    MIN_GROUP,
    expected_first_value,
    freshness,
)
from allocenv.problems.budget.solvers.knapsack_rl import MAX_ROLLOUTS
from allocenv.tools.budget.allocator.allocator import DEFAULT_GROUP_SIZE, KNAPSACK_RL, VALUE_PER_TOKEN, Allocator
from allocenv.utils.errors import UserError
from allocenv.utils.options import validate_range

RULES = (VALUE_PER_TOKEN, KNAPSACK_RL)  # shuffling needs no plan

# A prompt is labelled hopeless or solved if its rate is beyond the threshold with at least VERDICT_CONFIDENCE.
HOPELESS_THRESHOLD = 0.05
SOLVED_THRESHOLD = 0.95
VERDICT_CONFIDENCE = 0.9

CREDIBLE_INTERVAL = (0.05, 0.95)  # quantiles


@dataclass(frozen=True)
class PlanOptions:
    """The options of `allocenv plan budget` (see its --help). The plan file uses the field names as keys."""

    total: int | None
    rule: str
    group: int | None
    min_share: float

    def __post_init__(self) -> None:
        if self.rule not in RULES:
            raise UserError(f"--rule: expected one of {', '.join(RULES)}, got {self.rule!r}.")
        validate_range("--total", self.total, 1)
        validate_range("--group", self.group, MIN_GROUP, MAX_ROLLOUTS)
        validate_range("--min-share", self.min_share, 0, 1)

    @property
    def group_size(self) -> int:
        """The rollouts per chosen prompt; for Knapsack RL, their mean."""
        return self.group or (GRPO_GROUP if self.rule == KNAPSACK_RL else DEFAULT_GROUP_SIZE)

    def n_groups(self, n_prompts: int) -> int:
        """Return how many of the prompts get a group. Raises UserError if the total does not suit their number."""
        if self.total is None:
            return n_prompts if self.rule == KNAPSACK_RL else max(n_prompts // self.group_size, 1)

        max_total = self.group_size * n_prompts
        if not self.group_size <= self.total <= max_total:
            raise UserError(
                f"--total: expected {self.group_size} to {max_total} rollouts for {n_prompts} prompts in groups of "
                f"{self.group_size}, got {self.total}. --group sets another size."
            )
        return self.total // self.group_size


class BatchForecast(NamedTuple):
    """The expected result of a batch. The plan file uses the field names as keys."""

    groups: float
    mixed_groups: float  # groups with both outcomes, which give a gradient
    value: float  # the sum over the groups; see `budget/reward.py`
    rollouts: int
    tokens: float | None  # None if the history has no tokens

    @property
    def value_per_cost(self) -> float:
        """The value per token or, without tokens, per rollout."""
        return self.value / (self.tokens or self.rollouts)


class Plan(NamedTuple):
    """The next batch among P prompts, with each prompt's history and estimates."""

    ids: list[str]  # [P]
    sources: list[str]  # [P]
    rollouts: LongArray  # [P]  0 for a prompt that is left out
    mixed: Array  # [P]  the probability that the planned group has both outcomes

    past_visits: LongArray  # [P]
    past_correct: Array  # [P]
    past_rollouts: LongArray  # [P]

    rate: Array  # [P]  the expected success rate
    rate_low: Array  # [P]  the lower end of the credible interval
    rate_high: Array  # [P]  the upper end
    hopeless: BoolArray  # [P]
    solved: BoolArray  # [P]
    tokens_per_rollout: Array | None  # [P]

    forecast: BatchForecast
    uniform_forecast: BatchForecast  # for as many rollouts in groups of 8, on random prompts

    @property
    def gain(self) -> float:
        """The expected value per token, as a multiple of that of groups of 8."""
        return self.forecast.value_per_cost / self.uniform_forecast.value_per_cost


class _Estimates(NamedTuple):
    """What the history says about P prompts."""

    alpha: Array  # [P]  the success rate has the posterior Beta(alpha, beta)
    beta: Array  # [P]
    n_mixed: Array  # [P]  earlier groups with both outcomes
    tokens_per_rollout: Array | None  # [P]

    def mixed_probabilities(self, rollouts: LongArray) -> Array:
        """Return the probability, [P], that a group of each size, [P], has both outcomes."""
        log_normaliser = betaln(self.alpha, self.beta)
        all_correct = np.exp(betaln(self.alpha + rollouts, self.beta) - log_normaliser)
        all_wrong = np.exp(betaln(self.alpha, self.beta + rollouts) - log_normaliser)

        probabilities: Array = np.maximum(1.0 - all_correct - all_wrong, 0.0)
        return probabilities

    def forecast(self, rollouts: LongArray, total: int) -> BatchForecast:
        """Return the expected result of `total` rollouts in a random share of the groups with these sizes, [P]."""
        share = total / int(rollouts.sum())
        value = sum(
            expected_first_value(DEFAULT_SATURATION, self.alpha[prompt], self.beta[prompt], rollouts[prompt])
            * freshness(DEFAULT_REPEAT_DISCOUNT, self.n_mixed[prompt])
            for prompt in np.flatnonzero(rollouts)
        )
        return BatchForecast(
            groups=share * int(np.count_nonzero(rollouts)),
            mixed_groups=share * float(self.mixed_probabilities(rollouts).sum()),
            value=share * value,
            rollouts=total,
            tokens=None if self.tokens_per_rollout is None else share * float(rollouts @ self.tokens_per_rollout),
        )


def make_plan(history: RolloutHistory, options: PlanOptions) -> Plan:
    """Learn from a history, and choose the next batch among all its prompts. Raises UserError for a bad total."""
    n_prompts = len(history.ids)
    n_groups = options.n_groups(n_prompts)

    allocator = Allocator(
        n_prompts, history.sources, group_size=options.group_size, rule=options.rule, min_share=options.min_share
    )
    tokens = history.tokens if history.has_tokens else None
    allocator.observe_groups(history.prompt, history.correct, history.rollouts, tokens)

    def sum_by_prompt(amounts: Array) -> Array:
        return np.bincount(history.prompt, weights=amounts, minlength=n_prompts)

    # Knapsack RL takes the candidates in their order, so those with the fewest visits come first.
    past_visits = sum_by_prompt(history.rollouts > 0).astype(np.int64)
    rows = allocator.choose(n_groups, candidates=np.argsort(past_visits, kind="stable"))
    rollouts = np.bincount(rows, minlength=n_prompts)

    alpha, beta, lengths = allocator.estimates(np.arange(n_prompts))
    n_mixed = sum_by_prompt((history.correct > 0) & (history.correct < history.rollouts))
    estimates = _Estimates(alpha, beta, n_mixed, tokens_per_rollout=lengths if history.has_tokens else None)

    return Plan(
        ids=history.ids,
        sources=history.sources,
        rollouts=rollouts,
        mixed=estimates.mixed_probabilities(rollouts),
        past_visits=past_visits,
        past_correct=sum_by_prompt(history.correct),
        past_rollouts=sum_by_prompt(history.rollouts).astype(np.int64),
        rate=alpha / (alpha + beta),
        rate_low=betaincinv(alpha, beta, CREDIBLE_INTERVAL[0]),
        rate_high=betaincinv(alpha, beta, CREDIBLE_INTERVAL[1]),
        hopeless=betainc(alpha, beta, HOPELESS_THRESHOLD) >= VERDICT_CONFIDENCE,
        solved=betainc(alpha, beta, SOLVED_THRESHOLD) <= 1 - VERDICT_CONFIDENCE,
        tokens_per_rollout=estimates.tokens_per_rollout,
        forecast=estimates.forecast(rollouts, len(rows)),
        uniform_forecast=estimates.forecast(np.full(n_prompts, GRPO_GROUP), len(rows)),
    )
