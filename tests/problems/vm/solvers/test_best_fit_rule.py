"""The rule `best_fit`, beside its definition in plain Python and on Google's clusters."""

import numpy as np
import pytest

import allocenv
from allocenv.problems.vm.solvers.best_fit import POTENTIAL_WEIGHT, best_fit, with_potential
from allocenv.problems.vm.solvers.layout import build_layout
from allocenv.problems.vm.solvers.moves import total_value
from tests.reference import vm_reference as reference
from tests.reference.vm_rules_reference import value_with_potential
from tests.support.vm_examples import CORE, compiled_objective_of, random_cluster, two_node_cluster

pytestmark = pytest.mark.slow


def value(cluster, places):
    return value_with_potential(cluster, places, 16 * CORE, POTENTIAL_WEIGHT)


def test_the_potential_is_that_of_its_definition():
    rng = np.random.default_rng(0)
    for _ in range(10):
        cluster = random_cluster(rng, n_pms=4, n_vms=14)
        layout = with_potential(build_layout(cluster, compiled_objective_of(cluster)), POTENTIAL_WEIGHT)

        assert total_value(layout)[0] == pytest.approx(value(cluster, reference.home(cluster)))


def test_every_move_is_the_legal_one_with_the_highest_value():
    rng = np.random.default_rng(0)
    n_moves = 0
    for _ in range(40):
        cluster = random_cluster(rng, n_pms=4, n_vms=14)

        places = reference.home(cluster)
        for move in best_fit(cluster, compiled_objective_of(cluster), max_moves=6).tolist():
            successors = [reference.with_move(places, *other) for other in reference.legal_moves(cluster, places)]
            places = reference.with_move(places, *move)
            n_moves += 1

            assert places in successors
            assert value(cluster, places) == pytest.approx(max(value(cluster, successor) for successor in successors))

    assert n_moves > 40


def test_the_plan_ends_with_its_last_gain():
    """Moving a VM of 2 cores improves the remainders, but no NUMA node can get 16 free cores."""
    cluster = two_node_cluster(1, [(0, (0,), 36), (0, (0,), 2), (0, (1,), 38)])

    assert len(best_fit(cluster, compiled_objective_of(cluster), max_moves=5)) == 0


@pytest.mark.parametrize(("seconds", "n_moves"), [(1000.0, 4), (0.0, 1)])
def test_the_plan_ends_when_its_time_is_up_and_no_earlier(seconds, n_moves, monkeypatch):
    monkeypatch.setattr("allocenv.problems.vm.solvers.greedy.LOOKUPS_PER_SLICE", 0)  # check the time after every move
    vms = [(pm, cells, cores) for cells, cores in [((0,), 28), ((0,), 8), ((1,), 36)] for pm in range(4)]
    cluster = two_node_cluster(4, vms)

    assert len(best_fit(cluster, compiled_objective_of(cluster), max_moves=10, seconds=seconds)) == n_moves


def test_the_plan_ends_at_the_goal():
    vms = [(pm, cells, cores) for cells, cores in [((0,), 28), ((0,), 8), ((1,), 36)] for pm in range(4)]
    cluster = two_node_cluster(4, vms)

    assert len(best_fit(cluster, compiled_objective_of(cluster), max_moves=10)) == 4
    assert len(best_fit(cluster, compiled_objective_of(cluster, goal=0.8), max_moves=10)) == 1


@pytest.mark.data
def test_it_is_the_best_heuristic_on_googles_clusters():
    results = allocenv.evaluate("vm", instances="google_validation", against="naive,heuristic", limit=4, progress=False)

    table = results.to_pandas()
    assert table.objective.idxmin() == "best_fit"
    assert table.score["best_fit"] == 1
