"""Slow, obvious twins of the rollout budget's kernels and of Knapsack RL's solver."""

import numpy as np
from scipy.stats import betabinom


def group_value(n_correct, n_rollouts, n_earlier_mixed=0, saturation=4.0, repeat_discount=0.25):
    spread = n_correct * (n_rollouts - n_correct) / n_rollouts
    return spread / (1 + saturation * spread) / (1 + repeat_discount * n_earlier_mixed)


def expected_value(alpha, beta, n_rollouts, saturation):
    outcomes = np.arange(n_rollouts + 1)
    return betabinom.pmf(outcomes, n_rollouts, alpha, beta) @ group_value(outcomes, n_rollouts, 0, saturation)


def estimate(groups, sources, prompt, guessed_length):
    """Return alpha, beta and the length of a prompt, from all groups so far as (prompt, correct, rollouts, tokens)."""
    first_visits = {}
    for group in groups:
        first_visits.setdefault(group[0], group)
    of_all = [group for group in first_visits.values() if group[2] > 1]
    of_source = [group for group in of_all if sources[group[0]] == sources[prompt]]

    def mean(visits, statistic, prior, prior_weight):
        weights = 0.998 ** np.arange(len(visits))[::-1]
        total = weights @ np.array([statistic(*group[1:]) for group in visits])
        return (total + prior * prior_weight) / (weights.sum() + prior_weight)

    def rate_of(correct, rollouts, tokens):
        return correct / rollouts

    def variance_of(correct, rollouts, tokens):
        return np.var([1] * correct + [0] * (rollouts - correct), ddof=1)

    def length_of(correct, rollouts, tokens):
        return tokens / rollouts

    rate = mean(of_source, rate_of, mean(of_all, rate_of, 0.5, 4), 6)
    variance = mean(of_source, variance_of, mean(of_all, variance_of, 0.1, 4), 12)
    length = mean(of_source, length_of, mean(of_all, length_of, 0, 0) if of_all else guessed_length, 2)
    prior_weight = 1 / (1 / min(variance / (rate * (1 - rate)), 0.8) - 1)

    own = np.array([group[1:] for group in groups if group[0] == prompt]).reshape(-1, 3)
    correct, rollouts, tokens = 0.85 ** np.arange(len(own))[::-1] @ own
    return (
        correct + prior_weight * rate,
        rollouts - correct + prior_weight * (1 - rate),
        (tokens + 0.3 * length) / (rollouts + 0.3),
    )


def wear(groups, prompt):
    is_mixed = [0 < correct < rollouts for other, correct, rollouts, _ in groups if other == prompt]
    forgotten = is_mixed[:-7]
    return max(sum(is_mixed), len(forgotten))


class ReferenceEpisode:
    """An episode that is told the outcomes and lengths of its groups."""

    def __init__(self, problem, instance):
        self.problem = problem
        self.pool = instance.pool
        self.n_offered = min(problem.offered, self.pool.n_prompts)
        self.n_updates = max(round(8 * instance.passes * self.pool.n_prompts / self.n_offered), 1)
        self.budget = round(self.n_updates * self.n_offered * self.pool.mean_length)

        self.revealed = []  # groups as (prompt, correct, rollouts, tokens)
        self.pending = {}  # the current update's groups by slot
        self.update = 0
        self.value = 0.0

    @property
    def is_over(self):
        return self.update >= self.n_updates

    def prompt_in(self, slot):
        return (self.update * self.n_offered + slot) % self.pool.n_prompts

    def available_tokens(self):
        return self.budget * (self.update + 1) // self.n_updates - sum(group[3] for group in self.revealed)

    def reserved_tokens(self):
        return sum(
            int(rollouts * estimate(self.revealed, self.pool.source, prompt, self.pool.mean_length)[2] + 0.5)
            for prompt, _, rollouts, _ in self.pending.values()
        )

    def add_group(self, slot, n_correct, n_rollouts, tokens):
        prompt = self.prompt_in(slot)
        self.pending[slot] = (prompt, n_correct, n_rollouts, tokens)

        if sum(group[3] for group in [*self.revealed, *self.pending.values()]) <= self.budget:
            n_mixed = sum(other == prompt and 0 < correct < size for other, correct, size, _ in self.revealed)
            constants = (self.problem.saturation, self.problem.repeat_discount)
            self.value += group_value(n_correct, n_rollouts, n_mixed, *constants)

        if self.reserved_tokens() >= self.available_tokens() or len(self.pending) == self.n_offered:
            self.end_update()

    def end_update(self):
        self.revealed += [self.pending[slot] for slot in sorted(self.pending)]
        self.pending = {}
        self.update += 1
        while not self.is_over and self.available_tokens() <= 0:
            self.update += 1


def published_objective(rate, n_extra):
    """Return the worth of `n_extra` rollouts beyond the first two in the code of Knapsack RL."""
    n_rollouts = 2 + n_extra
    return 0.0 if n_extra == 0 else (1 - rate**n_rollouts - (1 - rate) ** n_rollouts) * rate * (1 - rate) ** 2


def published_optimum(rates, n_extra):
    """Return the optimum of the dynamic program of Knapsack RL."""
    best = [0.0] * (n_extra + 1)
    for rate in rates:
        best = [
            max(best[room - taken] + published_objective(rate, taken) for taken in range(room + 1))
            for room in range(n_extra + 1)
        ]
    return best[n_extra]
