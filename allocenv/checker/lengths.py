"""Episodes that differ in length on one instance. Some wait or leave work undone, which `missing` should show."""

import numpy as np

from allocenv.checker.findings import finding
from allocenv.checker.time_limit import has_time
from allocenv.core import Instance
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.work import WorkTally

N_INSTANCES = 4
EPISODES_PER_INSTANCE = 6
MIN_CORRELATION = 0.3  # of length and cost; so few episodes often have a lower one by chance
MANY_STEPS = 150  # on a shorter episode, a critic soon learns what the work that is left will cost
ADVICE = "set `missing` to all the work that is left, including what has not arrived yet"


def length_notes(problem: EpisodeProblem) -> list[str]:
    """Return a note if random episodes differ in length, although no `missing` counts the work."""
    rng = np.random.default_rng(0)
    deviations = []  # of the lengths and the costs from their means on an instance, [2, episodes] each

    for _ in range(N_INSTANCES):
        tally = WorkTally()
        lengths, costs = _complete_episodes(problem, problem.sample_instance(rng), rng, tally)
        if tally.counts_down:
            return []
        if len(set(lengths)) < 2:
            continue

        if np.mean(lengths) >= MANY_STEPS:
            seen = f"one instance takes {min(lengths):,} to {max(lengths):,} decisions, and no `missing` counts down"
            advice = f"If a decision can wait, {ADVICE}. Without that, PPO misjudges what a wait costs"
            return [finding(problem, "view", seen, advice)]
        if len(set(costs)) > 1:
            episodes = np.array([lengths, costs])
            deviations.append(episodes - episodes.mean(axis=1, keepdims=True))

    if deviations and not problem.maximises and np.corrcoef(np.hstack(deviations))[0, 1] > MIN_CORRELATION:
        advice = f"If these leave work undone, or if the others wait more, {ADVICE}"
        return [finding(problem, "view", "episodes that end earlier cost less", advice)]
    return []


def _complete_episodes(
    problem: EpisodeProblem, instance: Instance, rng: np.random.Generator, tally: WorkTally
) -> tuple[list[int], list[float]]:
    """Play random episodes while there is time, and tally them. Return the lengths and costs of all but dead ends."""
    lengths: list[int] = []
    costs: list[float] = []

    for _ in range(EPISODES_PER_INSTANCE):
        missing = []
        for _, view in problem.random_episode(instance, rng):
            if not has_time():
                return lengths, costs
            missing.append(int(view.missing))

        tally.add(missing[:-1], missing[1:])
        if not view.missing:
            lengths.append(len(missing) - 1)
            costs.append(float(view.cost))
    return lengths, costs
