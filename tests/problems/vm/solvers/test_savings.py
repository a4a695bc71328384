"""Emptying machines where their price is worth the disruption."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.kubernetes.prices import read_prices
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.table import read_table
from allocenv.problems.vm.solvers.savings import disruption_of, maximise_savings
from allocenv.tools.vm.planner import plan_snapshot
from allocenv.utils.errors import InputError
from benchmarks.karpenter import balanced, priced_cluster
from benchmarks.kubernetes_objects import cluster, node, pod
from tests.support.vm_examples import random_cluster

TYPE = "node.kubernetes.io/instance-type"


@pytest.mark.parametrize("seed", range(3))
def test_more_is_saved_than_by_balanced_consolidation_at_no_more_disruption(seed: int) -> None:
    found = priced_cluster(seed)
    theirs = balanced(found)
    rules = planning_problem(found, "empty", 1000).rules
    ours = maximise_savings(found, rules, 1000, 1.0, min_ratio=0.0, budget=theirs.disruption)
    now = Placement(found, rules)
    for vm, pm, variant in ours.moves.tolist():
        assert now.obstacle(vm, pm, variant) is None
        now.move(vm, pm, variant)
    assert not now.n_held[ours.emptied].any()
    assert found.cost[ours.moves[:, 0]].sum() == pytest.approx(ours.disruption)
    assert ours.disruption <= theirs.disruption
    assert ours.price >= theirs.saved


@pytest.mark.parametrize("seed", range(8))
def test_moves_are_legal_and_bounds_hold_on_machines_of_any_kind(seed: int) -> None:
    """NUMA nodes, racks, groups, pins. What the search alone finds never exceeds the bound of the complete model."""
    rng = np.random.default_rng(seed)
    found = replace(random_cluster(rng, 5, 12, 1 + seed % 2), price=rng.uniform(0.1, 1.0, 5))
    rules = planning_problem(found, "empty", 20).rules
    ours, quick = (
        maximise_savings(found, rules, 20, 1.0, min_ratio=0.1, use_full_model=exact) for exact in (True, False)
    )
    now = Placement(found, rules)
    for vm, pm, variant in ours.moves.tolist():
        assert now.obstacle(vm, pm, variant) is None
        now.move(vm, pm, variant)
    assert not now.n_held[ours.emptied].any()
    total, disruption = found.price[found.active].sum(), disruption_of(found)
    value, other = (one.price / total - 0.1 * one.disruption / disruption for one in (ours, quick))
    assert other <= value + ours.gap + 1e-6


def test_a_machine_is_only_emptied_if_its_price_is_worth_the_disruption() -> None:
    nodes = [node(name, labels={TYPE: kind}) for name, kind in (("a", "dear"), ("b", "cheap"), ("c", "dear"))]
    pods = [pod("x-1", "a"), *(pod(f"y-{i}", "b", "250m") for i in range(6)), pod("z-1", "c", "1", owner=None)]
    prices = {("dear", ""): 1.0, ("cheap", ""): 0.1}
    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(*nodes, *pods)), prices=prices)
    plan = plan_snapshot(snapshot, "empty", seconds=0.5).document
    assert plan.emptied == ("a",)
    assert plan.price == pytest.approx((2.1, 1.1))
    assert set(plan_snapshot(snapshot, "empty", seconds=0.5, min_savings_ratio=0.0).document.emptied) == {"a", "b"}


def test_prices_of_spot_instances_come_before_those_of_the_type(tmp_path: Path) -> None:
    file = tmp_path / "prices.csv"
    file.write_text("instance_type,capacity_type,price\nm5.large,,0.096\nm5.large,spot,0.035\n")
    spot = {TYPE: "m5.large", "karpenter.sh/capacity-type": "spot"}
    nodes = [node("a", labels={TYPE: "m5.large"}), node("b", labels=spot)]
    found = read_kubernetes(Path("x"), json.dumps(cluster(*nodes, node("c"))), prices=read_prices(file))
    assert found.price.tolist() == [0.096, 0.035, 0.0]
    assert "1 of 3 nodes are of no type in the price list" in found.notes[-1]
    file.write_text("type,price\nm5.large,1\n")
    with pytest.raises(InputError, match="a column instance_type"):
        read_prices(file)


def test_tables_have_a_column_for_prices(tmp_path: Path) -> None:
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,price\na,4,16,0.2\nb,4,16,\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nx,a,1,1\n")
    np.testing.assert_array_equal(read_table(tmp_path).price, [0.2, 0.0])
