"""Score voting's rules and agents on many batches of recorded samples, with the default parameters.

    python -m benchmarks.sampling.voting_recorded [RULE_OR_AGENT...]

An agent is anything that `allocenv.load` takes. The set `boinf` has too few batches to tell good methods apart.
It needs `allocenv data get voting`, and up to half a CPU minute for each method.
"""

import sys
from collections.abc import Sequence

import numpy as np

import allocenv
from allocenv.core import Array
from allocenv.core.reporting.score import Scale
from allocenv.core.reporting.statistics import difference_interval
from allocenv.core.solving.rollout import rollout
from allocenv.problems.voting.instances.samples import Questions, draw_questions
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.problems.voting.solvers.registry import policies_for

SEED = 600_004
BATCHES_PER_DATASET = 1000
ROWS = 100  # episodes that are played side by side
NAIVE = "self_consistency"
RULES = ("index", "index_vote")


def recorded_batches(problem: Voting) -> list[Questions]:
    """Return equally many batches of each data set, sorted by budget so that neighbours take about equally long."""
    recordings = load_recordings("boinf")
    rng = np.random.default_rng(SEED)

    batches = []
    for budget in np.geomspace(*problem.budget_range, BATCHES_PER_DATASET):
        for dataset in sorted({recording.dataset for recording in recordings}):
            models = [recording for recording in recordings if recording.dataset == dataset]
            model = models[rng.integers(len(models))]
            batches.append(draw_questions(model, rng, problem.questions, problem.max_samples, budget))
    return batches


def play(problem: Voting, batches: Sequence[Questions], name: str) -> tuple[Array, float]:
    """Return a method's objective on each batch, and the share of the episodes that it stops."""
    policy = policies_for(problem).get(name) or allocenv.load(name).policy(problem)

    episodes = []
    for first in range(0, len(batches), ROWS):
        episodes += rollout(problem, batches[first : first + ROWS], policy)

    stops = [tuple(episode.actions[-1]) == problem.noop_action for episode in episodes]
    return np.array([episode.cost for episode in episodes]), float(np.mean(stops))


def main() -> None:
    problem = Voting()
    batches = recorded_batches(problem)
    results = {name: play(problem, batches, name) for name in (NAIVE, *RULES, *sys.argv[1:])}
    naive_costs, _ = results[NAIVE]

    for name, (costs, stop_share) in results.items():
        scores = []
        for rule in RULES:
            rule_costs, _ = results[rule]
            score = Scale(naive_costs.mean(), rule_costs.mean()).score_interval(difference_interval(costs - rule_costs))
            scores.append(f"{score.mean:.2f} ± {score.margin:.2f} against {rule}")
        print(f"{name}: {', '.join(scores)}; stops in {stop_share:.0%}")


if __name__ == "__main__":
    main()
