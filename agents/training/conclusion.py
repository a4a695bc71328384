"""The last word of a training: which of its runs to use, and how that compares with the best rule.

A run may have been lucky on the instances that chose it and its checkpoint, so it is judged on fresh ones.
"""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple, TypeAlias

import numpy as np
from rich.table import Table

from allocenv.agents.sb3.inference import without_torch
from allocenv.agents.training.baselines import NO_NAIVE_PLANS, Baselines, scale_costs
from allocenv.agents.training.validation import Rank, Validation
from allocenv.core import Array
from allocenv.core.reporting.decimals import decimals_beside, decimals_for, format_number
from allocenv.core.reporting.score import ObjectiveLabel, Scale, Verdict, verdict
from allocenv.core.reporting.statistics import Interval, difference_interval
from allocenv.core.solving.rollout import BATCH_INSTANCES, Policy, rollout
from allocenv.utils.console import summary_table

VERDICT_PHRASES = {"better": "better than", "worse": "worse than", "undecided": "not clearly different from"}
NO_FRESH_INSTANCES = "No verdict: the problem has no validation instances besides those of the curve."
ABOUT_FRESH_INSTANCES = (
    "Fresh instances had no part in training or choosing an agent, so they show whether it was lucky."
)
ABOUT_VERDICTS = (
    "The difference is in per cent of the last row's objective, and ± is half its 95 % interval.\n"
    "`undecided` means that the difference may be chance."
)

TIME_SHARE = 0.1  # the share of the training's time that the fresh instances may take
MAX_FRESH_INSTANCES = 5_000

#: The cost of each method on each instance, by name; inf for an invalid plan.
Costs: TypeAlias = Mapping[str, Array]


class FreshCosts(NamedTuple):
    """The results on the fresh instances."""

    agents: Costs
    baselines: Costs  # the naive method's may cover only the first instances, which suffice for the scale


class Comparison(NamedTuple):
    """An agent beside the best rule, or beside the naive method if that is better than every rule."""

    opponent: str
    verdict: Verdict
    # The difference in per cent of the opponent's mean objective, in its natural sign; None if that mean is zero.
    percent: Interval | None
    score: Interval | None
    why_no_score: str = ""


def choose_agent(policies: Mapping[str, Policy], validation: Validation) -> str:
    """Return the name of the policy that does best on the validation instances."""
    return min(policies, key=lambda name: Rank.of(validation(without_torch(policies[name], validation.problem.sizes))))


def play_fresh(
    policies: Mapping[str, Policy],
    validation: Validation,
    baselines: Baselines,
    training_seconds: float,
    cache_folder: Path | None = None,
) -> FreshCosts | None:
    """Play the policies and the baselines on instances that the validation does not have; None if there are none.

    Unless their number is fixed, there are as many as take `TIME_SHARE` of the training's time.
    """
    fresh = validation.fresh
    if not fresh.instances:
        return None

    start_time = time.perf_counter()
    naive_costs = scale_costs(fresh, cache_folder, [baselines.naive] if baselines.naive else [])

    def play(instances: Validation) -> FreshCosts:
        agent_costs = {name: _costs_of(policy, instances) for name, policy in policies.items()}
        return FreshCosts(agent_costs, scale_costs(instances, cache_folder, [baselines.rule] if baselines.rule else []))

    round_start = time.perf_counter()
    costs = play(fresh)
    now = time.perf_counter()

    seconds_left = TIME_SHARE * training_seconds - (now - start_time)
    n_more = min(int(seconds_left / (now - round_start) * len(fresh.instances)), MAX_FRESH_INSTANCES)
    if validation.may_grow and n_more > 0 and (further := fresh.further(n_more)).instances:
        costs = FreshCosts(*map(_joined, costs, play(further)))
    return costs._replace(baselines={**naive_costs, **costs.baselines})


def compare(costs: Array, baselines: Baselines, baseline_costs: Costs, label: ObjectiveLabel) -> Comparison | None:
    """Return how valid costs compare with the baselines'; None if no rule has a valid plan for each instance."""
    if baselines.rule is None or not np.isfinite(baseline_costs[baselines.rule]).all():
        return None

    def against(opponent: str, scale: Scale | None, why_no_score: str = "") -> Comparison:
        opponent_costs = baseline_costs[opponent]
        difference = difference_interval(costs[: len(opponent_costs)] - opponent_costs)
        size = abs(float(np.mean(opponent_costs)))
        mean, *ends = (label.natural(100 * value / (size or 1)) for value in difference)
        percent = Interval(mean, *sorted(ends)) if size else None
        return Comparison(
            opponent, verdict(difference), percent, scale and scale.score_interval(difference), why_no_score
        )

    rule_costs = baseline_costs[baselines.rule]
    if baselines.naive is None or not np.isfinite(baseline_costs[baselines.naive]).all():
        return against(baselines.rule, None, NO_NAIVE_PLANS)

    naive_costs = baseline_costs[baselines.naive]
    paired_rule_costs = rule_costs[: len(naive_costs)]
    if np.mean(naive_costs) < np.mean(paired_rule_costs):
        return against(baselines.naive, None, "every rule is worse than that")

    scale = Scale.between(naive_costs, paired_rule_costs)
    return against(baselines.rule, scale, "" if scale else "that rule is not clearly better than the naive method")


def has_clear_lead(costs: Array, baseline_costs: Costs) -> bool:
    """Return whether an agent's costs are valid, and significantly lower than those of each valid baseline."""
    opponents = [other for other in baseline_costs.values() if np.isfinite(other).all()]
    verdicts = [verdict(difference_interval(costs[: len(other)] - other)) for other in opponents]
    return bool(np.isfinite(costs).all()) and all(outcome == "better" for outcome in verdicts)


def verdict_text(costs: Array, baselines: Baselines, baseline_costs: Costs, label: ObjectiveLabel) -> str:
    """Return the verdict on one agent, its objective and its score on the fresh instances, each on a line."""

    def opening(of_costs: Array) -> str:
        return f"{_heading(of_costs)}, which validation did not use, the agent"

    def format_mean(of_costs: Array) -> str:
        return format_number(label.natural(of_costs.mean()), decimals_for([of_costs.mean()]))

    if n_invalid := np.sum(~np.isfinite(costs)):
        return f"{opening(costs)} gets no verdict:\n{n_invalid} of its episodes are unfinished or illegal."

    comparison = compare(costs, baselines, baseline_costs, label)
    if comparison is None:
        reason = "no rule has a valid plan for each instance"
        return f"{opening(costs)} gets no verdict.\nIts objective is {format_mean(costs)}, but {reason}."

    # The naive method may have played only the first instances.
    opponent_costs = baseline_costs[comparison.opponent]
    paired_costs = costs[: len(opponent_costs)]

    outcome = f"{opening(paired_costs)} is {VERDICT_PHRASES[comparison.verdict]} {comparison.opponent}."
    objective = f"Its objective there is {format_mean(paired_costs)}, against {format_mean(opponent_costs)}"
    if comparison.percent is not None:
        objective += f": a difference of {_format_percent(comparison.percent)}"

    if comparison.score is None:
        score = f"The agent has no score, since {comparison.why_no_score}."
    else:
        score = f"Its score is {comparison.score.mean:.2f}{_format_margin(comparison.score)}."

    text = f"{outcome}\n{objective}.\n{score}"
    return f"{text} ± is half the 95 % interval." if "±" in text else text


def verdict_table(fresh: FreshCosts, baselines: Baselines, label: ObjectiveLabel) -> Table:
    """Return a row for each agent, and one for the baseline that they are compared with."""
    rule_cost = fresh.baselines[baselines.rule].mean() if baselines.rule else 0.0
    decimals = decimals_beside((costs.mean() for costs in fresh.agents.values()), rule_cost)

    def format_mean(costs: Array) -> str:
        return format_number(label.natural(costs.mean()), decimals)

    rows = []
    opponent = None
    for name, costs in fresh.agents.items():
        is_valid = np.isfinite(costs).all()
        row = [name, format_mean(costs) if is_valid else "invalid plans", "", "", ""]
        if is_valid and (comparison := compare(costs, baselines, fresh.baselines, label)):
            opponent = comparison.opponent
            percent = _format_percent(comparison.percent) if comparison.percent else ""
            row[2:] = [f"{comparison.score.mean:.2f}" if comparison.score else "", percent, comparison.verdict]
        rows.append(row)

    if opponent is not None:
        kind = "best rule" if opponent == baselines.rule else "naive"
        rows.append([f"{opponent} ({kind})", format_mean(fresh.baselines[opponent]), "", "", ""])

    title = f"{_heading(next(iter(fresh.agents.values())))}: {label}"
    headers = ["method", "objective", "score", f"difference to {opponent}", "verdict"]
    n_columns = len(headers) if opponent else 2
    caption = f"{ABOUT_FRESH_INSTANCES}\n{ABOUT_VERDICTS}" if opponent else ABOUT_FRESH_INSTANCES
    return summary_table(title, headers[:n_columns], [row[:n_columns] for row in rows], caption)


def advice_against(costs: Array, baselines: Baselines, baseline_costs: Costs, label: ObjectiveLabel) -> str | None:
    """Return why even the best agent should not be used, given its costs on the fresh instances; None if it may be."""
    if not np.isfinite(costs).all():
        return "Do not use an agent yet, since even the best one has invalid plans. More --steps may help."

    comparison = compare(costs, baselines, baseline_costs, label)
    if comparison is not None and comparison.verdict == "worse":
        return f"Use {comparison.opponent} for now, since it beats the best agent. More --steps may change that."
    return None


def _costs_of(policy: Policy, fresh: Validation) -> Array:
    problem, instances = fresh.problem, fresh.instances
    parts = (instances[first : first + BATCH_INSTANCES] for first in range(0, len(instances), BATCH_INSTANCES))
    episodes = [episode for part in parts for episode in rollout(problem, part, without_torch(policy, problem.sizes))]
    return np.array([episode.cost if episode.valid else np.inf for episode in episodes])


def _joined(first: Costs, second: Costs) -> Costs:
    return {name: np.append(costs, second[name]) for name, costs in first.items()}


def _heading(costs: Array) -> str:
    return f"On {len(costs):,} fresh {'instance' if len(costs) == 1 else 'instances'}"


def _format_percent(percent: Interval) -> str:
    return f"{percent.mean:+.2f} %{_format_margin(percent)}"


def _format_margin(interval: Interval) -> str:
    return f" ± {interval.margin:.2f}" if np.isfinite(interval.margin) else ""
