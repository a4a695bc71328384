"""Tune the three constants of the `missions` rule `hardest_first` on a grid.

python -m benchmarks.tuning.hardest_first
"""

from itertools import product, starmap

import numpy as np

from allocenv.core.batch import Batch
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.solvers.priority import PriorityRule, play_episode

SIZE_BONUSES = (0.0, 0.3, 0.6, 1.0, 1.5)
DISTANCE_BONUSES = (0.0, 0.3, 0.6, 1.0)
RISK_BONUSES = (1.0, 2.0, 3.0, 5.0)
N_MISSIONS = 600
N_SHOWN = 5


def main() -> None:
    rules = list(starmap(PriorityRule, product(SIZE_BONUSES, DISTANCE_BONUSES, RISK_BONUSES)))
    problem = Missions()
    rng = np.random.default_rng(0)

    mean_costs = np.zeros(len(rules))  # in units of reward, so that all kinds of missions weigh alike
    for _ in range(N_MISSIONS):
        mission = problem.sample_instance(rng)
        batch = Batch(problem.for_instances([mission]), 1)
        batch.load([mission])

        objectives = np.array([play_episode(batch.state, 0, rule) for rule in rules])
        mean_costs += objectives / batch.state.mission.reward_unit[0] / N_MISSIONS

    for index in np.argsort(mean_costs)[:N_SHOWN]:
        print(f"{rules[index]}: mean cost {mean_costs[index]:.4f}")


if __name__ == "__main__":
    main()
