"""The exact solver, checked against brute-force search on small random clusters."""

from typing import NamedTuple

import numpy as np
import pytest

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import coefficients_of, objective_of
from allocenv.problems.vm.solvers.exact import solver
from allocenv.problems.vm.solvers.exact.columns import ColumnGeneration
from allocenv.problems.vm.solvers.exact.lattice import lattice_of
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.exact.vm_classes import vm_classes_of
from tests.reference import vm_reference as reference
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import compiled_objective_of, random_cluster

SECONDS = 20.0
OBJECTIVES = [
    "cpu:4",
    "cpu:4x2",
    "0.7*cpu:4 + 0.3*cpu:8x2",
    "memory:3",
    "0.5*cpu:4 + 0.5*memory:4",
    "empty",
    "cpu:3 + 0.5*empty",
    "cpu:4",
]
OBJECTIVES_WITH_DISKS = ["cpu:16", "cpu:16x2", "disk:4", "cpu:16 + disk:4", "0.7*cpu:8 + 0.3*memory:16"]


class Case(NamedTuple):
    cluster: Cluster
    objective: str
    move_price: float
    max_moves: int


def random_case(seed: int) -> Case:
    n_cells = 1 + (seed % 4 > 0) + (seed % 7 == 6)  # mostly two
    return Case(
        cluster=crowded_cluster(seed, cells=n_cells, tied_memory=seed % 3 == 0),
        objective=OBJECTIVES[seed % len(OBJECTIVES)],
        move_price=0.3 if seed % 5 == 0 else 0.0,
        max_moves=1 + seed % 3,
    )


def assert_exact_finds_the_optimum(case: Case) -> None:
    objective = compiled_objective_of(case.cluster, case.objective, move_price=case.move_price)
    assignments = reference.after_displacing(case.cluster, case.max_moves)
    optimum = reference.lowest_value(case.cluster, objective, assignments)

    result = solve_exact(case.cluster, objective, case.max_moves, SECONDS)

    places = reference.as_places(result.bin_of, result.variant_of)
    assert result.proven
    assert result.value == pytest.approx(optimum, abs=1e-9)
    assert result.bound == pytest.approx(optimum, abs=1e-9)
    assert result.objective == pytest.approx(reference.objective(case.cluster, objective, places), abs=1e-9)
    assert places in assignments


@pytest.mark.parametrize("seed", range(60))
def test_exact_finds_the_best_assignment(seed, monkeypatch):
    if seed % 2:
        monkeypatch.setattr(solver, "FEW_PLACES", 0)  # start with column generation, as in larger clusters

    assert_exact_finds_the_optimum(random_case(seed))


@pytest.mark.parametrize("seed", range(30))
def test_exact_finds_the_best_assignment_with_host_level_resources(seed):
    n_cells = 1 + (seed % 5 > 0) + (seed % 11 == 10)  # mostly two
    cluster = random_cluster(np.random.default_rng(seed), n_pms=2 + seed % 2, n_vms=5, n_cells=n_cells)
    objective = OBJECTIVES_WITH_DISKS[seed % len(OBJECTIVES_WITH_DISKS)]

    assert_exact_finds_the_optimum(Case(cluster, objective, move_price=0.0, max_moves=1 + seed % 3))


@pytest.mark.parametrize("seed", range(100, 116))
def test_the_full_model_alone_finds_the_best_assignment(seed, monkeypatch):
    monkeypatch.setattr(solver, "_column_generation", lambda *_: None)
    assert_exact_finds_the_optimum(random_case(seed))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200, 230))
def test_the_bound_from_column_generation_is_never_above_the_optimum(seed):
    cluster, objective, move_price, max_moves = random_case(seed)
    compiled_objective = compiled_objective_of(cluster, objective, move_price=move_price)
    coefficients = coefficients_of(cluster, compiled_objective)
    vm_classes = vm_classes_of(cluster, compiled_objective)
    lattice = lattice_of(cluster, compiled_objective, coefficients, vm_classes)
    if lattice is None:  # column generation does not apply
        return

    generation = ColumnGeneration(cluster, compiled_objective, coefficients, vm_classes, lattice)
    generation.run(max_moves, np.inf)

    # The prices found for one limit on the moves also give a bound for any other limit.
    for n_moves in range(max_moves + 1):
        optimum = reference.lowest_value(cluster, compiled_objective, reference.after_displacing(cluster, n_moves))
        assert coefficients.base - coefficients.unit * generation.bound(n_moves) <= optimum + 1e-9


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(300, 330))
def test_exact_reaches_a_goal_with_the_fewest_moves(seed):
    cluster, objective, _, max_moves = random_case(seed)
    assignments = reference.after_displacing(cluster, max_moves)
    values = sorted(
        {reference.objective(cluster, compiled_objective_of(cluster, objective), places) for places in assignments}
    )
    goal = values[len(values) // 3] + 1e-9
    compiled_objective = compiled_objective_of(cluster, objective, goal=goal)

    result = solve_exact(cluster, compiled_objective, max_moves, SECONDS)

    assert result.proven
    assert result.value == reference.fewest_moves(cluster, compiled_objective, assignments)
    assert result.objective <= goal


@pytest.mark.parametrize("seed", range(400, 420))
def test_no_sequence_of_moves_beats_exact(seed):
    """Exact may be better than every sequence, because VMs that trade places can need an extra move."""
    cluster, objective, move_price, max_moves = random_case(seed)
    compiled_objective = compiled_objective_of(cluster, objective, move_price=move_price)

    best_sequence_value = reference.lowest_value(
        cluster, compiled_objective, reference.after_sequences(cluster, max_moves)
    )

    assert solve_exact(cluster, compiled_objective, max_moves, SECONDS).value <= best_sequence_value + 1e-9


@pytest.mark.parametrize("seed", range(500, 530))
def test_the_objective_of_an_assignment_matches_the_reference(seed):
    cluster, objective, _, _ = random_case(seed)
    compiled_objective = compiled_objective_of(cluster, objective)

    value = objective_of(cluster, compiled_objective, cluster.bin_of, cluster.variant_of)

    assert value == pytest.approx(reference.value(cluster, compiled_objective), abs=1e-12)
