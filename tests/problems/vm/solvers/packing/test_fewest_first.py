"""The rule `fewest_first`, beside its definition in plain Python and as the start of the search for savings."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.solvers.packing import fewest_first as module
from allocenv.problems.vm.solvers.packing.drain import drain
from allocenv.problems.vm.solvers.packing.fewest_first import fewest_first
from allocenv.problems.vm.solvers.packing.savings import maximise_savings
from tests.reference import vm_reference, vm_rules_reference
from tests.support.vm_examples import CORE, compiled_objective_of, random_cluster


def cluster_of(*machines):
    """Return machines of 16 cores, given the cores of each one's VMs."""
    pms = [PM(f"pm{pm}", ({"cpu": 16 * CORE},)) for pm in range(len(machines))]
    vms = [
        VM(f"vm{pm}-{index}", f"pm{pm}", (0,), {"cpu": cores * CORE})
        for pm, sizes in enumerate(machines)
        for index, cores in enumerate(sizes)
    ]
    return build_cluster("test", pms, vms)


def n_emptied(cluster, moves):
    return len(set(cluster.bin_of.tolist()) - {pm for pm, _ in vm_reference.replay(cluster, moves)})


@pytest.mark.parametrize("pairs_per_slice", [1, module.PAIRS_PER_SLICE])
def test_it_makes_the_moves_of_its_definition(pairs_per_slice, monkeypatch):
    monkeypatch.setattr(module, "PAIRS_PER_SLICE", pairs_per_slice)
    rng = np.random.default_rng(0)
    for _ in range(40):
        cluster = random_cluster(rng, n_pms=7, n_vms=int(rng.integers(8, 25)))
        max_moves = int(rng.integers(1, 12))

        moves = fewest_first(cluster, compiled_objective_of(cluster, "empty"), max_moves)

        assert list(map(tuple, moves.tolist())) == vm_rules_reference.fewest_first(cluster, max_moves)


def test_it_spares_the_machine_that_it_empties_next():
    """The first VM fits best beside the second, whose machine would then take two moves."""
    cluster = cluster_of([6], [9], [3, 3], [2, 2, 2])
    objective = compiled_objective_of(cluster, "empty")

    assert n_emptied(cluster, fewest_first(cluster, objective, max_moves=2)) == 2
    assert n_emptied(cluster, drain(cluster, objective, max_moves=2)) == 1


def test_it_stops_at_the_goal_and_where_moves_cost_more_than_a_machine_gains():
    cluster = cluster_of([1], [1, 1], [1, 1, 1], [1, 1, 1, 1])

    def count(**settings):
        return n_emptied(cluster, fewest_first(cluster, compiled_objective_of(cluster, "empty", **settings), 10))

    assert count() == 3
    assert count(goal=-0.25) == 1
    assert count(move_price=0.4) == 2


def test_the_search_for_savings_has_the_rules_plan_when_there_is_no_time_to_search():
    cluster = replace(cluster_of(*[[2], [5, 6]] * 150), price=np.ones(300))
    objective = compiled_objective_of(cluster, "empty")

    plan = maximise_savings(cluster, objective, max_moves=140, seconds=0.01, min_ratio=0.0)

    assert len(plan.emptied) == 140
    assert not plan.out_of_time


def test_with_prices_the_expensive_machine_comes_first():
    cluster = replace(cluster_of([1], [1], [1, 1, 1]), price=np.array([1.0, 5.0, 1.0]))

    plan = maximise_savings(cluster, compiled_objective_of(cluster, "empty"), max_moves=1, seconds=1e-6, min_ratio=0.0)

    assert plan.emptied.tolist() == [1]
