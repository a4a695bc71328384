"""A solver that keeps the best of many noisy episodes of a priority rule."""

from dataclasses import dataclass

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.jit.random import make_rng
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.solvers.priority import PriorityRule, play_episode

NOISE = 0.08  # the standard deviation of the scores' noise, in the observation's unit of time
MAX_EPISODES = 256
SECONDS_PER_STEP = 1.5e-8  # for the counted clock; an episode takes about tasks^2 * entities steps


@dataclass(frozen=True)
class PrioritySampler:
    """Plays one episode without noise, and then noisy ones until the time is up or MAX_EPISODES have been played.

    Args:
        rule: the rule whose scores are perturbed.
        name: the solver name reported in `Solution.found_by`.
    """

    rule: PriorityRule
    name: str

    def __call__(self, problem: Missions, instance: MissionInstance, options: SolverOptions) -> Solution:
        start_time = clock.now()
        batch = Batch(problem, 1)
        batch.load([instance])
        schedule = batch.state.schedule

        rng = make_rng(options.draw_seed())
        episode_seconds = SECONDS_PER_STEP * instance.routing.n_tasks**2 * instance.routing.n_entities
        best = options.start

        for episode in range(MAX_EPISODES):
            objective = play_episode(batch.state, 0, self.rule, NOISE if episode else 0.0, rng)
            elapsed = clock.charge(episode_seconds) - start_time

            if best is None or objective < best.objective:
                actions = schedule.actions[0, : schedule.n_served[0]].copy()
                if len(actions) == 0:  # no task can be served, but the episode still has to be ended
                    actions = np.array([problem.noop_action], np.int32)
                best = Solution(actions, objective, found_by=self.name, seconds=elapsed)

            if elapsed >= options.seconds or options.stop():
                break

        assert best is not None
        return best
