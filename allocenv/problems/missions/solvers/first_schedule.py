"""The schedule from which the search starts. It moves a few tasks at a time, and cannot undo a late critical path."""

import numpy as np

from allocenv.core.solving import clock
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.loading import load_mission
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.problems.missions.solvers.priority import CRITICAL_PATH, HARDEST_FIRST, PriorityRule, play_episode

#: Where teams travel, starts are never tied. So the last two let a long tail outweigh a later start.
RULES = (CRITICAL_PATH, HARDEST_FIRST, PriorityRule(tail_bonus=0.2), PriorityRule(tail_bonus=1.0))
TIME_FRACTION = 0.3  # of a search's time limit, for all rules together
SECONDS_PER_TRIPLE = 1.3e-8  # an episode looks at each entity for each task in each step


def best_rule_schedule(routing: Routing, search_seconds: float) -> Schedule | None:
    """Return the best schedule of those priority rules that a search of this length has time for; None if of none."""
    episode_seconds = SECONDS_PER_TRIPLE * routing.n_tasks**2 * routing.n_entities
    n_rules = int(min(TIME_FRACTION * search_seconds / episode_seconds, len(RULES)))
    if n_rules <= 0 or routing.breaks:  # the rules play in the environment, which has no breaks
        return None

    problem = Missions(source=(MissionInstance(routing),))
    state = problem.allocate_state(1)
    load_mission(state, 0, routing)

    objectives = []
    schedules = []
    for rule in RULES[:n_rules]:
        objectives.append(play_episode(state, 0, rule))
        schedules.append(problem.schedule(state, 0))
        clock.charge(episode_seconds)
    return schedules[int(np.argmin(objectives))]
