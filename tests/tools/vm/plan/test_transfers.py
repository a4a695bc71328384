"""Useless transfers are dropped without replaying the whole plan for each."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.tools.vm.plan.transfers import drop_useless
from tests.reference import vm_reference as reference
from tests.support.vm_examples import compiled_objective_of, random_cluster


def final_objective(cluster, objective, transfers):
    """Return the objective after the transfers, or infinity if one is illegal."""
    places = reference.home(cluster)
    for transfer in transfers:
        if not reference.is_legal(cluster, places, *transfer):
            return np.inf
        places = reference.with_move(places, *transfer)
    return reference.objective(cluster, objective, places)


@pytest.mark.slow
@settings(max_examples=100)
@given(seed=st.integers(0, 2**32), n_pms=st.integers(3, 16))
def test_the_kept_transfers_are_legal_and_as_good_and_each_is_needed(seed, n_pms):
    rng = np.random.default_rng(seed)
    cluster = random_cluster(rng, n_pms, n_vms=16)
    compiled_objective = compiled_objective_of(cluster)

    transfers = []
    for transfer in map(tuple, rng.permutation(reference.all_moves(cluster))[:16].tolist()):
        if final_objective(cluster, compiled_objective, [*transfers, transfer]) < np.inf:
            transfers.append(transfer)

    kept = drop_useless(cluster, compiled_objective, transfers)

    objective = final_objective(cluster, compiled_objective, kept)
    assert objective <= final_objective(cluster, compiled_objective, transfers) + 1e-9
    moved_vms = [vm for vm, _, _ in kept]
    for i, vm in enumerate(moved_vms):
        if moved_vms.count(vm) == 1:
            assert final_objective(cluster, compiled_objective, kept[:i] + kept[i + 1 :]) > objective + 1e-9
