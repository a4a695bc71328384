"""Greedy makes the best single move, whatever the objective and the rules."""

import numpy as np
import pytest

from allocenv.problems.vm.solvers import greedy as module
from allocenv.problems.vm.solvers.greedy import greedy
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster, two_node_cluster

MAX_MOVES = 6


def priced_objective(cluster, objective, places):
    return reference.objective(cluster, objective, places) + reference.price(cluster, objective, places)


def best_value_after_one_move(cluster, objective, places):
    successors = [reference.with_move(places, *move) for move in reference.legal_moves(cluster, places)]
    return min((priced_objective(cluster, objective, successor) for successor in successors), default=np.inf)


@pytest.mark.parametrize("objective", ["cpu:16", "cpu:16x2 + cpu:8", "empty + 0.5*memory:16 + 0.2*disk:3"])
@pytest.mark.parametrize("move_price", [0.0, 0.2])
def test_every_move_is_the_best_legal_one(objective, move_price):
    rng = np.random.default_rng(11)
    for _ in range(6):
        cluster = random_cluster(rng, n_pms=3, n_vms=7)
        compiled_objective = compiled_objective_of(cluster, objective, move_price=move_price)

        plan = greedy(cluster, compiled_objective, MAX_MOVES)

        places = reference.home(cluster)
        for move in plan.moves.tolist():
            assert reference.is_legal(cluster, places, *move)
            best_value = best_value_after_one_move(cluster, compiled_objective, places)
            places = reference.with_move(places, *move)
            assert priced_objective(cluster, compiled_objective, places) == pytest.approx(best_value, abs=1e-9)

        final_value = priced_objective(cluster, compiled_objective, places)
        assert plan.bin_of.tolist() == [pm for pm, _ in places]
        assert plan.objective + plan.price == pytest.approx(final_value)

        # It may stop early only if no move would gain anything.
        assert (
            len(plan.moves) == MAX_MOVES
            or best_value_after_one_move(cluster, compiled_objective, places) >= final_value - 1e-9
        )


def test_greedy_stops_at_the_goal():
    # Every node has 8 free cores. Each VM of 8 cores that moves to another node leaves a chunk of 16 behind.
    vms = [(pm, cells, cores) for cells, cores in [((0,), 28), ((0,), 8), ((1,), 36)] for pm in range(4)]
    cluster = two_node_cluster(4, vms)
    assert reference.value(cluster, compiled_objective_of(cluster)) == 1.0

    without_goal = greedy(cluster, compiled_objective_of(cluster), max_moves=10)
    with_goal = greedy(cluster, compiled_objective_of(cluster, goal=0.8), max_moves=10)

    assert len(without_goal.moves) == 4
    assert len(with_goal.moves) == 1
    assert with_goal.objective == pytest.approx(0.75)  # one chunk of 16 in 64 free cores


def test_a_limit_of_zero_moves_gives_an_empty_plan():
    cluster = two_node_cluster(2, [(0, (0,), 28)])
    assert len(greedy(cluster, compiled_objective_of(cluster), max_moves=0).moves) == 0


def test_the_time_limit_ends_the_plan_early_and_changes_none_of_its_moves(monkeypatch):
    cluster = random_cluster(np.random.default_rng(0), n_pms=30, n_vms=150)
    objective = compiled_objective_of(cluster)
    whole_plan = greedy(cluster, objective, max_moves=50).moves.tolist()

    monkeypatch.setattr(module, "LOOKUPS_PER_SLICE", 1)  # a slice for each move

    assert len(whole_plan) > 3
    assert greedy(cluster, objective, 50).moves.tolist() == whole_plan
    assert greedy(cluster, objective, 50, seconds=2.5 * module.SECONDS_PER_SLICE).moves.tolist() == whole_plan[:3]
