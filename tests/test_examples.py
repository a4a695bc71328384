"""The classical problems in `allocenv/examples`: they pass the check, and their optima are optimal."""

import itertools
from importlib import import_module

import numpy as np
import pytest

import allocenv
from allocenv.cli.export import EXAMPLE_PROBLEMS
from allocenv.examples import admission, inventory, lot_sizing, servers, tardiness


@pytest.mark.slow
@pytest.mark.parametrize("name", ["tardiness", "admission", "lot_sizing", "inventory", "servers"])
def test_an_exported_example_passes_the_check_without_a_note(name, succeeds, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    out = succeeds("export", "example", name, "--out", f"my_{name}.py")

    assert out.endswith(f"allocenv train my_{name}:{EXAMPLE_PROBLEMS[name]}\n")
    problem_class = getattr(import_module(f"my_{name}"), EXAMPLE_PROBLEMS[name])
    assert allocenv.check_problem(problem_class(), episodes=8) == []


def test_lawlers_decomposition_finds_the_best_of_all_orders():
    rng = np.random.default_rng(0)
    orders = np.array(list(itertools.permutations(range(7))))

    for _ in range(100):
        times, due_dates = instance = rng.integers(1, 8, 7), rng.integers(0, 25, 7)  # small numbers, so that many tie
        costs = (times[orders].cumsum(axis=1) - due_dates[orders]).clip(0).sum(axis=1)
        solution = tardiness.lawler(None, instance, None)

        assert solution.objective == costs.min() == costs[(orders == solution.actions[:, 0]).all(axis=1)].item()


def test_a_lot_pays_its_setup_and_the_end_of_a_period_its_stocks_and_backlogs():
    problem = lot_sizing.LotSizing()
    plant = problem.start(np.array([[9, 1, 8, 0]]))

    problem.decide(plant, 0, 1)
    assert not problem.view(plant).legal[0, 1:].any()

    problem.decide(plant, 0, 0)
    assert plant.stocks.tolist() == [-1, 5, 0, 10]
    assert plant.cost == 20 + 9 + 5 + 10


@pytest.mark.parametrize(("place", "time_in_system"), [(servers.WAIT, 2 + (3 - 1)), (4, 2 + 20)])
def test_a_job_may_wait_for_the_fast_server_or_take_a_slow_one(place, time_in_system):
    problem = servers.Servers()
    farm = problem.start((np.array([0.0, 1.0]), np.array([4.0, 2.0])))

    problem.decide(farm, 0, 0)
    problem.decide(farm, 0, place)
    assert problem.view(farm).missing == (place == servers.WAIT)

    if place == servers.WAIT:
        problem.decide(farm, 0, 0)
    assert not problem.view(farm).legal.any()
    assert farm.time_in_system == pytest.approx(time_in_system)


@pytest.mark.slow
def test_the_inventorys_optimum_has_the_published_cost():
    """Zipkin (2008) reports 4.73 for each period."""
    demands = np.random.default_rng(0).poisson(5, 200_000)

    solution = inventory.play_optimally(inventory.Inventory(), demands, None)

    assert solution.objective / len(demands) == pytest.approx(4.73, abs=0.03)


@pytest.mark.long
def test_the_optimal_admission_beats_the_tuned_rule_and_that_beats_best_fit():
    problem = admission.Admission(n_requests=1000)

    table = allocenv.evaluate(problem, against="optimum,reservation,best_fit", limit=12).to_pandas()

    assert table.index.tolist() == ["optimum", "reservation", "best_fit"]
    assert table.valid.all()
