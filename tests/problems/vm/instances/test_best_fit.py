"""The trees of the cluster generator place every VM where a scan of all machines would."""

from unittest.mock import patch

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.vm.instances import best_fit
from tests.reference import best_fit_reference

N_SHAPES = 4


@settings(max_examples=60)
@given(n_pms=st.integers(1, 9), n_cells=st.integers(1, 3), seed=st.integers(0, 2**32), target_free=st.integers(0, 40))
@patch.multiple(best_fit, ARRIVALS_PER_BATCH=7)  # the trees must stay right from one batch to the next
def test_arrivals_are_placed_as_by_the_reference(n_pms, n_cells, seed, target_free):
    rng = np.random.default_rng(seed)
    demand = rng.integers(0, 3, (N_SHAPES, n_cells, 2 * n_cells), np.int32)
    demand[:, :, -1] += 1
    machines = best_fit.Machines(
        free=rng.choice([0, 6, 6, 6, 9], (n_pms, 2 * n_cells)),
        is_open=rng.random(n_pms) < 0.8,
        cpu_rows=np.arange(0, 2 * n_cells, 2, dtype=np.int32),
        demand=demand,
        n_variants=rng.integers(1, n_cells + 1, N_SHAPES, np.int32),
    )
    pool = rng.integers(N_SHAPES, size=6, dtype=np.int32)
    expected = best_fit_reference.fill(machines, pool, target_free, np.random.default_rng(seed))

    arrivals = best_fit.fill(machines, pool, target_free, np.random.default_rng(seed))

    assert list(zip(arrivals.shape_of, arrivals.bin_of, arrivals.variant_of, strict=True)) == expected
