"""Allocation metrics. See `Allocator.stats` for their definitions."""

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator.rewards import rewards_differ
from allocenv.problems.budget.values import Belief, Value, effective_probability, expected_value, mean_rates

# Success rates below the first threshold count as hard, and above the second as easy.
HARD_THRESHOLD = 0.1
EASY_THRESHOLD = 0.9


def expected_stats(value: Value, belief: Belief, counts: LongArray) -> dict[str, float]:
    """Return the expected metrics of an allocation of `counts` rollouts, [M]."""
    n_prompts = max(len(counts), 1)
    n_rollouts = max(int(counts.sum()), 1)
    effective_probs = effective_probability(belief, counts)
    rates = mean_rates(belief)

    stats = {
        "prompts": float(len(counts)),
        "rollouts": float(counts.sum()),
        "effective_prompts": float(effective_probs.sum() / n_prompts),
        "effective_rollouts": float((counts * effective_probs).sum() / n_rollouts),
        "value": float(expected_value(value, belief, counts).sum() / n_prompts),
        "max_rollouts": float(counts.max(initial=0)),
        "mean_rate": float(rates.sum() / n_prompts),
    }
    for difficulty, mask in (("hard", rates < HARD_THRESHOLD), ("easy", rates > EASY_THRESHOLD)):
        stats[f"{difficulty}_prompts"] = float(mask.sum() / n_prompts)
        stats[f"{difficulty}_rollouts"] = float(counts[mask].sum() / n_rollouts)
    return stats


def observed_stats(power_sums: Array) -> dict[str, float]:
    """Return the observed metrics of M groups, given their reward power sums, [4, M]."""
    group_sizes = power_sums[0]
    reward_sums = power_sums[1]
    is_effective = rewards_differ(power_sums)

    n_groups = max(int((group_sizes > 0).sum()), 1)
    n_rollouts = max(float(group_sizes.sum()), 1.0)
    return {
        "observed_rate": float(reward_sums.sum() / n_rollouts),
        "observed_effective_prompts": float(is_effective.sum() / n_groups),
        "observed_effective_rollouts": float(group_sizes[is_effective].sum() / n_rollouts),
    }
