"""The cover cost against a general solver of linear programs, and the cheapest team against all teams."""

from itertools import product

import numpy as np
import pytest
from scipy.optimize import linprog

from allocenv.problems.task.teams.branch_and_bound import find_cheaper_team
from allocenv.problems.task.teams.simplex import empty_workspace, solve_relaxation

ROW = 1  # not the first, so that a kernel which ignores its row fails
WIDE_GAP = 100.0


def cover_cost(cost, ability, need):
    """Return the kernel's cover cost. Abilities that are not needed are left out, as in the model."""
    needed = np.flatnonzero(need)
    workspace = empty_workspace(ROW + 1, *ability.shape)
    workspace.cost[ROW] = cost
    workspace.ability[ROW, :, : len(needed)] = ability[:, needed] / need[needed]
    return solve_relaxation(workspace, ROW, len(cost), len(needed))


def test_the_cheapest_entities_are_sent_and_the_last_in_part():
    cost = cover_cost(cost=np.array([1.0, 6.0, 1.0]), ability=np.array([[2], [3], [2]]), need=np.array([5]))

    assert cost == pytest.approx(1 + 1 + 6 / 3)


def test_a_need_that_the_fleet_cannot_cover_costs_infinitely_much():
    assert cover_cost(cost=np.array([1.0]), ability=np.array([[2, 1]]), need=np.array([2, 2])) == np.inf


@pytest.mark.slow
def test_the_cover_cost_is_that_of_a_general_solver():
    rng = np.random.default_rng(0)
    n_infeasible = 0

    for case in range(250):
        shape = (rng.integers(1, 60), rng.integers(1, 9))
        ability = rng.integers(0, 18, shape) if case % 3 else (rng.random(shape) < 0.3).astype(int)
        cost = np.round(rng.random(len(ability)), 1)
        need = rng.integers(0, int(ability.sum(axis=0).mean() * 0.6) + 2, ability.shape[1])
        need[0] = max(need[0], 1)

        solution = linprog(cost, A_ub=-ability.T, b_ub=-need, bounds=(0, 1))
        expected = solution.fun if solution.success else np.inf
        assert cover_cost(cost, ability, need) == pytest.approx(expected, abs=1e-6)
        n_infeasible += not solution.success

    assert 10 < n_infeasible < 200


def test_branch_and_bound_finds_the_cheapest_of_all_teams():
    rng = np.random.default_rng(0)
    workspace = empty_workspace(ROW + 1, 10, 4)
    n_fractional_covers = 0

    for _ in range(300):
        n_entities = int(rng.integers(1, 11))
        n_abilities = int(rng.integers(1, 5))
        ability = rng.integers(1, 18, (n_entities, n_abilities))
        cost = np.round(rng.random(n_entities), 1)
        need = rng.integers(1, ability.sum(axis=0) + 1)

        all_teams = np.array(list(product((0, 1), repeat=n_entities)))
        least_cost = (all_teams @ cost)[(all_teams @ ability >= need).all(axis=1)].min()

        workspace.cost[ROW, :n_entities] = cost
        workspace.ability[ROW, :n_entities, :n_abilities] = ability / need
        arguments = (workspace, ROW, n_entities, n_abilities)
        solve_relaxation(*arguments)
        assert find_cheaper_team(*arguments, WIDE_GAP)

        team = workspace.is_member[ROW, :n_entities]
        assert (team @ ability >= need).all()
        assert team @ cost == pytest.approx(least_cost)

        gap = least_cost - solve_relaxation(*arguments)
        assert not find_cheaper_team(*arguments, gap)
        n_fractional_covers += gap > 0.01

    assert n_fractional_covers > 200
