"""Search over whole episodes: never above the bound, actions that replay."""

import numpy as np
import pytest

from allocenv.core.replay import replay
from allocenv.core.solver import SolverOptions
from allocenv.problems.task.bounds import task_bounds, upper_bound
from allocenv.problems.task.mission import build_mission
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.search import search
from allocenv.problems.task.teams.cover import initial_cover_costs

SMALL = {"n_entities": 3, "n_slots": 2, "n_tasks": 3, "horizon": 10.0}


def waiting_pays():
    """Both tasks need 4; the cheap one (cost 1) can serve both in turn: 2 * (10 - 1) = 18; at once: 11."""
    mission = build_mission([1, 8], [[4], [4]], [10, 10], [[4], [4]], slots=2)
    return Task.on(mission, horizon=20.0, action="entity"), mission


@pytest.mark.parametrize("seed", range(3))
def test_the_search_keeps_to_the_bound_and_its_actions_replay(seed):
    problem = Task("rbf", **SMALL, action="entity")
    mission = problem.sample_instance(np.random.default_rng(seed))
    held = problem.for_instances([mission])
    found = search(held, mission, SolverOptions(1.0, np.random.default_rng(0)), max_episodes=256)
    assert -found.objective <= upper_bound(held.rules, mission) + 1e-9
    assert replay(held, mission, found.actions).costs[-1] == pytest.approx(found.objective)


def test_whole_episode_search_finds_that_waiting_pays_and_repeats_itself():
    problem, mission = waiting_pays()
    found, again = (
        search(problem, mission, SolverOptions(1.0, np.random.default_rng(3)), max_episodes=512) for _ in range(2)
    )
    assert found.objective == pytest.approx(-18.0)
    np.testing.assert_array_equal(found.actions, again.actions)
    assert replay(problem, mission, found.actions).costs[-1] == pytest.approx(found.objective)


def test_the_bound_is_value_less_fractional_cover():
    """The need of 6 is covered by the 4 of cost 1 and half of the 4 of cost 8: 10 - 5 = 5. The other costs more than
    it pays: 0."""
    mission = build_mission([1, 8], [[4], [4]], [10, 2], [[6], [6]], slots=2)
    problem = Task.on(mission, decay=1.0, action="entity")
    np.testing.assert_allclose(task_bounds(problem.rules, mission), [5.0, 0.0])
    np.testing.assert_allclose(initial_cover_costs(mission), [5.0, 5.0])


def test_a_task_that_fades_may_pay_more_than_a_fresh_one():
    """At factor 2/3 the 4 of cost 1 is enough for the need of 6: 2/3 * 10 - 1 = 5.67 > 10 - (1 + 8 / 2) = 5."""
    mission = build_mission([1, 8], [[4], [4]], [10], [[6]], slots=1)
    bound = upper_bound(Task.on(mission, decay=0.9).rules, mission)
    assert 17 / 3 - 1e-9 <= bound <= 17 / 3 + 0.1


def test_what_is_out_of_reach_now_counts_where_its_need_shrinks():
    """The fleet of 4 covers half of the need of 8, when half of the value is left: 10 / 2 - 1 = 4."""
    mission = build_mission([1], [[4]], [10], [[8]], slots=1)
    assert 4.0 <= upper_bound(Task.on(mission, decay=0.9).rules, mission) <= 4.1
    assert upper_bound(Task.on(mission, decay=1.0).rules, mission) == 0.0
