"""In a sweep, each VM makes its best legal move."""

import numpy as np
import pytest

from allocenv.problems.vm.solvers.sweeps import improve_in_sweeps
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster


@pytest.mark.slow
@pytest.mark.parametrize("objective", ["balance", "cpu:16"])
def test_each_move_is_the_best_of_its_vm_and_none_is_left(objective):
    rng = np.random.default_rng(3)
    n_moves = 0
    for _ in range(20):
        cluster = random_cluster(rng, n_pms=4, n_vms=8)
        weights = compiled_objective_of(cluster, objective)
        vms = list(range(0, cluster.n_vms, 3))

        def best_objective(places, vm, cluster=cluster, weights=weights):
            moves = [move for move in reference.legal_moves(cluster, places) if move[0] == vm]
            successors = [places, *(reference.with_move(places, *move) for move in moves)]
            return min(reference.objective(cluster, weights, successor) for successor in successors)

        result = improve_in_sweeps(cluster, weights, vms, deadline=np.inf)

        places = reference.home(cluster)
        for vm, pm, variant in result.moves.tolist():
            assert vm in vms
            assert reference.is_legal(cluster, places, vm, pm, variant)
            expected = best_objective(places, vm)
            places = reference.with_move(places, vm, pm, variant)
            assert reference.objective(cluster, weights, places) == pytest.approx(expected, abs=1e-9)

        assert [best_objective(places, vm) for vm in vms] == pytest.approx([result.objective] * len(vms), abs=1e-9)
        n_moves += len(result.moves)

    assert n_moves > 10
