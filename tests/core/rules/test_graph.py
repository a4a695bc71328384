import numpy as np
import pytest

from allocenv.core.graph.graph import rows_of
from allocenv.core.rules.graph import without_forbidden
from tests.support.random_graphs import N_PLACEMENTS, N_SLOTS, random_graph


def decisions(graph, row):
    return sorted(map(tuple, graph.decisions(row).tolist()))


@pytest.mark.parametrize("n_variants", [1, 2])
@pytest.mark.parametrize("share", [0.1, 0.5, 1.0])
def test_exactly_the_forbidden_decisions_go(share, n_variants):
    for seed in range(30):
        rng = np.random.default_rng(seed)
        graph = random_graph(range(3 * seed, 3 * seed + 3))
        patterns = rng.random((3, N_PLACEMENTS // n_variants)) < share  # few, so that picks share them
        forbidden = patterns[rng.integers(3, size=(3, N_SLOTS))]

        result = without_forbidden(graph, forbidden[rows_of(graph.picks), graph.picks.slots], n_variants)

        for row in range(3):
            allowed = [each for each in decisions(graph, row) if not forbidden[row, each[0], each[1] // n_variants]]
            assert decisions(result, row) == allowed
            assert len(result.take([row]).decisions()) == len(allowed)  # all indices stay within their rows
        assert (np.diff(result.exclusions.picks) >= 0).all()
