"""Allocate the next rollouts to the prompts in a history, and estimate the gain over equal groups."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from scipy.special import betainc

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.allocator.allocator import Allocator
from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.readers.history import History
from allocenv.problems.budget.solvers.rules.apportion import equal_groups
from allocenv.problems.budget.values import Belief, Value, effective_probability, expected_value, mean_rates
from allocenv.utils.errors import UserError

RULE_ESTIMATORS = {"posterior": "beta", "rasch": "rasch"}

# A prompt is labelled hopeless or solved if its rate is beyond the threshold with at least VERDICT_CONFIDENCE.
HOPELESS_THRESHOLD = 0.05
SOLVED_THRESHOLD = 0.95
VERDICT_CONFIDENCE = 0.9

CREDIBLE_INTERVAL = (0.05, 0.95)  # quantiles
BISECTION_STEPS = 40


@dataclass(frozen=True)
class PlanOptions:
    """The options of `allocenv plan budget` (see its --help). The plan file uses the field names as keys."""

    total: int
    rule: str = "posterior"
    value: str = "grpo"
    low: int = 2
    up: int = 128
    costs: bool = False
    forget: float | None = None

    def make_allocator(self, n_prompts: int = 0) -> Allocator:
        """Return a new allocator with these options. Raises ValueError if one is invalid."""
        if self.rule not in RULE_ESTIMATORS:
            raise UserError(f"--rule: expected one of {', '.join(RULE_ESTIMATORS)}, got {self.rule!r}.")

        return Allocator(
            n_low=self.low,
            n_up=self.up,
            value=self.value,
            estimator=RULE_ESTIMATORS[self.rule],
            forget=self.forget,
            n_prompts=n_prompts,
        )

    def validate_total(self, n_prompts: int) -> None:
        """Raise ValueError if the bounds do not allow the total for this many prompts."""
        min_total = self.low * n_prompts
        max_total = self.up * n_prompts

        if not min_total <= self.total <= max_total:
            hint = "; --low 0 lets prompts be skipped" if self.total < min_total else ""
            raise UserError(
                f"--total: expected {min_total} to {max_total} rollouts for {n_prompts} prompts "
                f"with {self.low} to {self.up} each, got {self.total}{hint}."
            )


class Forecast(NamedTuple):
    """The expected result of an allocation. The plan file uses the field names as keys."""

    value: float  # the mean value per prompt
    effective_prompts: float  # the fraction of prompts whose group has both outcomes
    effective_rollouts: float  # the fraction of rollouts in such groups
    rollouts: int
    tokens: float | None  # None if the history has no tokens


class Gain(NamedTuple):
    """A plan's gain over equal groups. The plan file uses the field names as keys."""

    value: float | None  # the relative gain; None if equal groups have no value
    effective_prompts: float  # the absolute difference in the fraction
    effective_rollouts: float


class Plan(NamedTuple):
    """An allocation for P prompts, with each prompt's history and estimates."""

    ids: list[str]  # [P]
    rollouts: LongArray  # [P]
    effective: Array  # [P]  the probability that the planned group has both outcomes

    past_visits: LongArray  # [P]
    past_correct: Array  # [P]
    past_rollouts: LongArray  # [P]

    rate: Array  # [P]  the expected success rate
    rate_low: Array  # [P]  the lower end of the credible interval
    rate_high: Array  # [P]  the upper end
    hopeless: BoolArray  # [P]
    solved: BoolArray  # [P]
    tokens_per_rollout: Array | None  # [P]

    forecast: Forecast
    uniform_forecast: Forecast  # the forecast for equal groups
    allocator: Allocator  # the allocator after observing the history

    @property
    def gain(self) -> Gain:
        """The gain over equal groups."""
        planned = self.forecast
        uniform = self.uniform_forecast
        return Gain(
            value=planned.value / uniform.value - 1 if uniform.value > 0 else None,
            effective_prompts=planned.effective_prompts - uniform.effective_prompts,
            effective_rollouts=planned.effective_rollouts - uniform.effective_rollouts,
        )


def make_plan(history: History, options: PlanOptions) -> Plan:
    """Learn from a history, and allocate the next rollouts to its prompts.

    With `options.costs`, the budget is the number of tokens that `options.total` rollouts in equal groups would take.

    Raises:
        ValueError: an option is invalid, the bounds do not allow the total, or `costs` is set without token counts.
    """
    ids = history.ids
    n_prompts = len(ids)
    options.validate_total(n_prompts)

    allocator = options.make_allocator(n_prompts)
    _observe_history(allocator, history)
    tokens_per_rollout = allocator.expected_tokens(ids) if (history.tokens > 0).any() else None

    uniform_rollouts = equal_groups(options.total, n_prompts)
    if not options.costs:
        rollouts = allocator.allocate(ids, options.total)
    elif tokens_per_rollout is None:
        raise UserError("--costs: expected a tokens column in the history, found none.")
    else:
        token_budget = float(uniform_rollouts @ tokens_per_rollout)
        rollouts = allocator.allocate(ids, token_budget, costs=tokens_per_rollout)

    belief = allocator.posterior(ids)
    return Plan(
        ids=ids,
        rollouts=rollouts,
        effective=effective_probability(belief, rollouts),
        past_visits=np.bincount(history.prompt, minlength=n_prompts),
        past_correct=np.bincount(history.prompt, weights=history.correct, minlength=n_prompts),
        past_rollouts=np.bincount(history.prompt, weights=history.rollouts, minlength=n_prompts).astype(np.int64),
        rate=mean_rates(belief),
        rate_low=_quantiles(belief, CREDIBLE_INTERVAL[0]),
        rate_high=_quantiles(belief, CREDIBLE_INTERVAL[1]),
        hopeless=_cdf(belief, np.full(n_prompts, HOPELESS_THRESHOLD)) >= VERDICT_CONFIDENCE,
        solved=_cdf(belief, np.full(n_prompts, SOLVED_THRESHOLD)) <= 1 - VERDICT_CONFIDENCE,
        tokens_per_rollout=tokens_per_rollout,
        forecast=_forecast(allocator.value, belief, rollouts, tokens_per_rollout),
        uniform_forecast=_forecast(allocator.value, belief, uniform_rollouts, tokens_per_rollout),
        allocator=allocator,
    )


def sufficient_total(plan: Plan, value_fraction: float) -> int:
    """Return the smallest total whose best allocation keeps this fraction of the plan's expected value."""
    allocator = plan.allocator
    belief = allocator.posterior(plan.ids)
    target_value = value_fraction * plan.forecast.value

    # Bisection, since the value rises with the total
    lower = allocator.n_low * len(plan.ids)
    upper = plan.forecast.rollouts
    while lower < upper:
        total = (lower + upper) // 2
        counts = allocate(allocator.value, belief, total, allocator.n_low, allocator.n_up)
        if expected_value(allocator.value, belief, counts).mean() >= target_value:
            upper = total
        else:
            lower = total + 1
    return upper


def _observe_history(allocator: Allocator, history: History) -> None:
    def observe(visits: LongArray, tokens: LongArray | None) -> None:
        ids = [history.ids[prompt] for prompt in history.prompt[visits].tolist()]
        allocator.observe(ids, history.correct[visits], history.rollouts[visits], tokens, allow_new=True)

    for visits in _batches(history):
        has_tokens = history.tokens[visits] > 0
        observe(visits[has_tokens], history.tokens[visits[has_tokens]])
        observe(visits[~has_tokens], None)


def _batches(history: History) -> Iterator[LongArray]:
    """Yield visit indices in chronological batches. A batch covers one step and has no repeated prompts."""
    steps = history.step.tolist()
    start = 0
    batch_prompts: set[int] = set()

    for visit, prompt in enumerate(history.prompt.tolist()):
        if prompt in batch_prompts or steps[visit] != steps[start]:
            yield np.arange(start, visit)
            start = visit
            batch_prompts.clear()
        batch_prompts.add(prompt)

    yield np.arange(start, len(steps))


def _forecast(value: Value, belief: Belief, rollouts: LongArray, tokens_per_rollout: Array | None) -> Forecast:
    effective_probs = effective_probability(belief, rollouts)
    total = int(rollouts.sum())
    return Forecast(
        value=float(expected_value(value, belief, rollouts).mean()),
        effective_prompts=float(effective_probs.mean()),
        effective_rollouts=float((effective_probs * rollouts).sum() / max(total, 1)),
        rollouts=total,
        tokens=None if tokens_per_rollout is None else float(rollouts @ tokens_per_rollout),
    )


def _cdf(belief: Belief, rates: Array) -> Array:
    """Return the probability, [M], that each prompt's success rate is at most `rates`, [M]."""
    if belief.increment > 0:
        component_cdfs = betainc(belief.alpha, belief.beta, rates[:, None])
    else:  # the components are known rates
        component_cdfs = belief.alpha <= rates[:, None]

    probabilities: Array = (belief.weight * component_cdfs).sum(axis=1)
    return probabilities


def _quantiles(belief: Belief, probability: float) -> Array:
    """Return a quantile of each prompt's success rate, [M], by bisection."""
    lower: Array = np.zeros(len(belief.alpha))
    upper: Array = np.ones(len(belief.alpha))

    for _ in range(BISECTION_STEPS):
        middle = (lower + upper) / 2
        is_above = _cdf(belief, middle) >= probability
        lower = np.where(is_above, lower, middle)
        upper = np.where(is_above, middle, upper)
    return upper
