"""The terminal report for a plan: tables and remarks. A remark that does not apply is an empty string."""

from itertools import pairwise

import numpy as np
from rich.table import Table

from allocenv.core import BoolArray
from allocenv.problems.budget.readers.history import RolloutHistory
from allocenv.problems.budget.reward import GRPO_GROUP
from allocenv.tools.budget.plan.planner import (
    HOPELESS_THRESHOLD,
    SOLVED_THRESHOLD,
    VERDICT_CONFIDENCE,
    BatchForecast,
    Plan,
    PlanOptions,
)
from allocenv.utils.errors import one_line

RATE_BIN_EDGES = (0.0, 0.05, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 1.0)
MAX_LISTED_PROMPTS = 5
MAX_ID_LENGTH = 60  # characters


def summary_title(log_name: str, history: RolloutHistory, options: PlanOptions) -> str:
    """Return a title that gives the history's size and the plan's rule."""
    size = f"{len(history.ids):,} prompts, {len(history.prompt):,} visits, {history.rollouts.sum():,} rollouts"
    return f"{log_name}: {size}; {options.rule}"


def summary_table(plan: Plan, title: str) -> Table:
    """Return the expected results of equal groups and of the plan."""
    table = Table("next batch", title=title)
    for header in ("rollouts", "tokens", "groups", "groups with a gradient", "value"):
        table.add_column(header, justify="right")

    table.add_row(f"groups of {GRPO_GROUP}", *_forecast_cells(plan.uniform_forecast))
    table.add_row("plan", *_forecast_cells(plan.forecast))
    return table


def _forecast_cells(forecast: BatchForecast) -> list[str]:
    return [
        f"{forecast.rollouts:,}",
        "unknown" if forecast.tokens is None else f"{forecast.tokens:,.0f}",
        f"{forecast.groups:,.0f}",
        f"{forecast.mixed_groups:,.1f}",
        f"{forecast.value:,.2f}",
    ]


def rates_table(plan: Plan) -> Table:
    """Return the planned rollouts by expected success rate."""
    table = Table("expected success rate", title="Where the rollouts go")
    for header in ("prompts", "chosen", "rollouts", "share", "groups with a gradient"):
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
            f"{np.count_nonzero(rollouts):,}",
            f"{rollouts.sum():,}",
            f"{rollouts.sum() / plan.forecast.rollouts:.1%}",
            f"{plan.mixed[in_bin].sum():,.1f}",
        )
    return table


def remarks(history: RolloutHistory, plan: Plan) -> list[str]:
    """Return the lines that follow the tables."""
    lines = []
    if history.distinct_rewards and not history.has_steps:
        lines.append("The log has no step column, so all of a prompt's rollouts count as a single visit.")
    if history.n_unscored:
        lines.append(f"Left out: {history.n_unscored:,} rollouts without a reward.")
    if history.tokens.any() and not history.has_tokens:
        lines.append("Only some visits have tokens, so the plan counts rollouts instead.")

    lines += [
        describe_rewards(history),
        _list_prompts(plan, plan.hopeless, "hopeless", f"below {HOPELESS_THRESHOLD}"),
        _list_prompts(plan, plan.solved, "solved", f"above {SOLVED_THRESHOLD}"),
        _describe_gain(plan),
    ]
    return [line for line in lines if line]


def describe_rewards(history: RolloutHistory) -> str:
    """Explain how the rewards were converted to success rates, unless they were simply right or wrong."""
    rewards = history.distinct_rewards
    if len(rewards) == 2 and rewards != (0, 1):
        return f"Rewards are {rewards[0]:g} or {rewards[1]:g}: {rewards[1]:g} counts as correct."

    if len(rewards) > 2:
        return (
            f"Rewards are graded, from {rewards[0]:g} to {rewards[-1]:g}. The large difference that recurs within "
            "groups is taken for that between wrong and right, and smaller ones for penalties. If the log has a column "
            "of correctness alone, select it with --columns reward=NAME."
        )

    if (history.correct % 1).any():
        return "Some counts of correct rollouts are fractional, and are treated as partial credit."
    return ""


def _list_prompts(plan: Plan, mask: BoolArray, verdict: str, rate_range: str) -> str:
    prompts = np.flatnonzero(mask)
    line = f"Probably {verdict} (rate {rate_range} with {100 * VERDICT_CONFIDENCE:g}% probability): {len(prompts)}"

    if len(prompts) > 0:
        line += ": " + ", ".join(one_line(plan.ids[prompt], MAX_ID_LENGTH) for prompt in prompts[:MAX_LISTED_PROMPTS])
    if len(prompts) > MAX_LISTED_PROMPTS:
        line += f" and {len(prompts) - MAX_LISTED_PROMPTS} more"
    return line


def _describe_gain(plan: Plan) -> str:
    unit = "rollout" if plan.tokens_per_rollout is None else "token"
    return (
        f"Expected value per {unit}: {plan.gain:.2f} times that of groups of {GRPO_GROUP}. The value is a proxy for "
        "learning, and over a whole run the gain is smaller than in one batch."
    )
