"""The terminal report for a plan: tables and remarks. A remark that does not apply is an empty string."""

from itertools import pairwise
from math import ceil

import numpy as np
from rich.table import Table

from allocenv.core import BoolArray
from allocenv.problems.budget.readers.history import History
from allocenv.tools.budget.plan.planner import (
    HOPELESS_THRESHOLD,
    SOLVED_THRESHOLD,
    VERDICT_CONFIDENCE,
    Forecast,
    Plan,
    PlanOptions,
    sufficient_total,
)
from allocenv.utils.errors import one_line

RATE_BIN_EDGES = (0.0, 0.05, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 1.0)
MAX_LISTED_PROMPTS = 5
MAX_ID_LENGTH = 60  # characters

# If more than this fraction of rollouts is surplus, the report suggests a smaller total that keeps most of the value.
MAX_SURPLUS_FRACTION = 0.1
TARGET_VALUE_FRACTION = 0.95


def summary_title(log_name: str, history: History, options: PlanOptions) -> str:
    """Return a title that gives the history's size and the plan's options."""
    budget = f"{options.total:,} rollouts"
    if options.costs:
        budget = f"the tokens of {budget} in equal groups"

    return (
        f"{log_name}: {len(history.ids):,} prompts, {len(history.prompt):,} visits, "
        f"{history.rollouts.sum():,} rollouts; {budget}, {options.low} to {options.up} per prompt; {options.rule}"
    )


def summary_table(plan: Plan, title: str) -> Table:
    """Return the expected results of equal groups and of the plan."""
    table = Table("", title=title)
    for header in (
        "value per prompt",
        "effective prompts",
        "effective rollouts",
        "rollouts",
        "largest group",
        "tokens",
    ):
        table.add_column(header, justify="right")

    largest_equal_group = ceil(plan.uniform_forecast.rollouts / len(plan.ids))
    table.add_row("equal groups", *_forecast_cells(plan.uniform_forecast, largest_equal_group))
    table.add_row("plan", *_forecast_cells(plan.forecast, int(plan.rollouts.max())))
    return table


def _forecast_cells(forecast: Forecast, largest_group: int) -> list[str]:
    return [
        f"{forecast.value:.5f}",
        f"{forecast.effective_prompts:.1%}",
        f"{forecast.effective_rollouts:.1%}",
        f"{forecast.rollouts:,}",
        f"{largest_group}",
        "unknown" if forecast.tokens is None else f"{forecast.tokens:,.0f}",
    ]


def rates_table(plan: Plan) -> Table:
    """Return the planned rollouts by expected success rate."""
    table = Table("expected success rate", title="Where the rollouts go")
    for header in ("prompts", "rollouts", "per prompt", "share", "effective prompts"):
        table.add_column(header, justify="right")

    rate_bins = np.digitize(plan.rate, RATE_BIN_EDGES[1:-1])
    for rate_bin, (lower, upper) in enumerate(pairwise(RATE_BIN_EDGES)):
        in_bin = rate_bins == rate_bin
        if not in_bin.any():
            continue

        rollouts = plan.rollouts[in_bin]
        table.add_row(
            f"{lower:.2f} to {upper:.2f}",
            f"{in_bin.sum():,}",
            f"{rollouts.sum():,}",
            f"{rollouts.mean():.1f}",
            f"{rollouts.sum() / max(plan.forecast.rollouts, 1):.1%}",
            f"{plan.effective[in_bin].mean():.1%}",
        )
    return table


def remarks(history: History, plan: Plan, options: PlanOptions) -> list[str]:
    """Return the lines that follow the tables."""
    lines = []
    if history.distinct_rewards and not history.has_steps:
        lines.append("The log has no step column, so all of a prompt's rollouts count as a single visit.")
    if history.n_unscored:
        lines.append(f"Left out: {history.n_unscored:,} rollouts without a reward.")

    lines += [
        describe_rewards(history),
        _list_prompts(plan, plan.hopeless, "hopeless", f"below {HOPELESS_THRESHOLD}"),
        _list_prompts(plan, plan.solved, "solved", f"above {SOLVED_THRESHOLD}"),
        _describe_surplus(plan, options),
        _describe_gain(plan),
    ]
    return [line for line in lines if line]


def describe_rewards(history: History) -> str:
    """Explain how the rewards were converted to success rates, unless they were simply right or wrong."""
    rewards = history.distinct_rewards
    if len(rewards) == 2 and rewards != (0, 1):
        return f"Rewards are {rewards[0]:g} or {rewards[1]:g}: {rewards[1]:g} counts as correct."

    if len(rewards) > 2:
        return (
            f"Rewards are graded, from {rewards[0]:g} to {rewards[-1]:g}. Only differences between the rollouts of a "
            "prompt give a gradient, so each group is treated as having two reward values with the same mean, variance "
            "and skewness. Its success rate is the fraction at the higher value. Length or format penalties make "
            "unsolved prompts look half solved: if there are any, select a correctness column with --columns "
            "reward=NAME."
        )

    if (history.correct % 1).any():
        return "Some counts of correct rollouts are fractional, and are treated as partial credit."
    return ""


def _list_prompts(plan: Plan, mask: BoolArray, verdict: str, rate_range: str) -> str:
    prompts = np.flatnonzero(mask)
    line = f"Probably {verdict} (rate {rate_range} with {100 * VERDICT_CONFIDENCE:g} % probability): {len(prompts)}"

    if len(prompts) > 0:
        line += ": " + ", ".join(one_line(plan.ids[prompt], MAX_ID_LENGTH) for prompt in prompts[:MAX_LISTED_PROMPTS])
    if len(prompts) > MAX_LISTED_PROMPTS:
        line += f" and {len(prompts) - MAX_LISTED_PROMPTS} more"
    return line


def _describe_surplus(plan: Plan, options: PlanOptions) -> str:
    """Explain why many rollouts go to prompts that rarely give a gradient, and suggest a smaller total."""
    is_settled = plan.hopeless | plan.solved
    total = plan.forecast.rollouts
    n_surplus = int((plan.rollouts[is_settled] - options.low).sum())
    if n_surplus <= MAX_SURPLUS_FRACTION * total or is_settled.all():
        return ""

    n_wasted = int(plan.rollouts[is_settled].sum())
    effective_prob = plan.effective[~is_settled].mean()
    reason = (
        f"{n_wasted:,} of {total:,} rollouts go to prompts that are probably hopeless or solved: "
        f"the other groups already have both outcomes with {effective_prob:.1%} probability."
    )
    if options.costs:
        return reason

    smaller_total = sufficient_total(plan, TARGET_VALUE_FRACTION)
    return f"{reason} --total {smaller_total} would keep {TARGET_VALUE_FRACTION:.0%} of the value."


def _describe_gain(plan: Plan) -> str:
    gain = plan.gain
    if gain.value is None:
        value = f"{plan.forecast.value - plan.uniform_forecast.value:+.5f} value per prompt"
    else:
        value = f"{gain.value:+.1%} expected value"

    return (
        f"Gain over equal groups: {value}, {100 * gain.effective_rollouts:+.1f} points of effective rollouts, "
        f"{100 * gain.effective_prompts:+.1f} points of effective prompts."
    )
