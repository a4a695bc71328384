"""`evaluate`, `train --input` and `plan` read a user's snapshots alike, and say how far a plan has come."""

import re

import numpy as np
import pytest

import allocenv
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers import greedy

pytestmark = pytest.mark.slow


def write_tables(folder, machines, vms):
    """Write machines (name, cores) and VMs (machine, cores)."""
    folder.mkdir(exist_ok=True)
    (folder / "pms.csv").write_text("id,cpu,memory_gib\n" + "".join(f"{pm},{cores},64\n" for pm, cores in machines))
    rows = [f"vm{index},{pm},{cores},1\n" for index, (pm, cores) in enumerate(vms)]
    (folder / "vms.csv").write_text("id,pm,cpu,memory_gib\n" + "".join(rows))
    return folder


def many_sizes(folder, n_pms):
    rng = np.random.default_rng(0)
    vms = [(f"m{pm}", round(rng.uniform(1, 15), 1)) for pm in range(n_pms) for _ in range(4)]
    return write_tables(folder, [(f"m{pm}", 64) for pm in range(n_pms)], vms)


def evaluate(folder, **options):
    return allocenv.evaluate("vm", instances=folder, progress=False, **options)


@pytest.fixture
def small_nodes(tmp_path):
    return write_tables(tmp_path / "small", [("a", 2), ("b", 2)], [("a", 1), ("b", 1)])


@pytest.fixture
def overloaded(tmp_path):
    """Machine a has VMs of twice its 16 cores. Two of them fit elsewhere, which leaves no 16 cores free anywhere."""
    return write_tables(tmp_path / "overloaded", [("a", 16), ("b", 15), ("c", 15)], [("a", 8)] * 4)


def test_evaluate_takes_the_objective_that_plan_chooses(small_nodes):
    results = evaluate(small_nodes, against="heuristic")

    assert allocenv.plan("vm", small_nodes, seconds=0.1).document.objective == "empty"
    assert results.to_pandas().objective["fewest_first"] == -0.5
    assert "objective=empty" in str(results)


def test_evaluate_keeps_the_users_objective_unless_its_chunk_fits_nowhere(small_nodes):
    assert evaluate(small_nodes, against="best_fit", objective="cpu:2").to_pandas().objective["best_fit"] == 0

    with pytest.raises(allocenv.UserError, match=r"expected a chunk that fits on a machine.*Try cpu:1 or empty"):
        evaluate(small_nodes, objective="cpu:16")


def test_an_overloaded_machine_frees_no_chunk_in_an_evaluation(overloaded):
    results = evaluate(overloaded, against="greedy,look_ahead,best_fit,exact", objective="cpu:16")

    assert (results.to_pandas().objective == 1).all()
    assert "1 overloaded machine" in " ".join(str(results).split())


def test_an_overloaded_machine_can_still_be_relieved_for_balance(overloaded):
    (cluster,) = VMRescheduling(overloaded, objective="balance").clusters.clusters

    assert cluster.can_move.all()


def test_a_plan_uses_up_no_real_chunk_to_free_an_invented_one(tmp_path):
    """No move can end the overload of a. Moving its two VMs of 9 cores would only seem to free 16."""
    vms = [("a", 9), ("a", 9), ("a", 15), ("a", 15), ("b", 2), ("c", 2)]
    folder = write_tables(tmp_path, [("a", 16), ("b", 14), ("c", 14)], vms)

    assert allocenv.plan("vm", folder, objective="cpu:16", seconds=0.2).document.moves == ()


def test_the_gap_to_the_optimum_is_given_in_chunks(tmp_path):
    plan = allocenv.plan("vm", many_sizes(tmp_path, 40), objective="cpu:32", max_moves=30, seconds=0.002)

    pattern = r"It frees (\d+) chunks, and no plan within the move limit frees more than (\d+)\."
    n_freed, max_freed = map(int, re.search(pattern, " ".join(str(plan).split())).groups())
    before = plan.planned.cluster
    after = before.after_moves(plan.planned.moves)
    n_before, n_after = (((cluster.capacity - cluster.used)[0] // 32_000).sum() for cluster in (before, after))
    assert n_freed == n_after - n_before < max_freed <= (before.capacity - before.used)[0].sum() // 32_000 - n_before


def test_a_plan_that_the_time_limit_has_cut_short_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(greedy, "LOOKUPS_PER_SLICE", 1)  # each move then counts like one on a large cluster
    folder = many_sizes(tmp_path, 30)

    def report(seconds):
        return str(allocenv.plan("vm", folder, objective="cpu:16", max_moves=30, seconds=seconds))

    assert "The time limit has cut this plan short" in report(0.03)
    assert "The time limit" not in report(2)
