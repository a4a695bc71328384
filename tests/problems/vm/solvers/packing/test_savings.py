"""Emptying machines where their price is worth the disruption."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.kubernetes.prices import read_prices
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.table import read_table
from allocenv.problems.vm.solvers.packing.savings import disruption_of, maximise_savings
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.utils.errors import InputError
from benchmarks.clusters.karpenter import balanced, priced_cluster
from benchmarks.clusters.kubernetes_objects import cluster as kubernetes_list
from benchmarks.clusters.kubernetes_objects import node, pod
from tests.support.vm_examples import random_cluster

INSTANCE_TYPE = "node.kubernetes.io/instance-type"


def assert_legal_and_empties_its_machines(plan, cluster, objective) -> None:
    current = MutableCluster(cluster, objective)
    for move in plan.moves.tolist():
        assert current.obstacle(*move) is None
        current.move(*move)

    assert not current.n_held[plan.emptied].any()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_plan_saves_at_least_as_much_as_karpenter_with_no_more_disruption(seed: int) -> None:
    cluster = priced_cluster(seed)
    karpenter = balanced(cluster)
    max_moves = 1000
    objective = planning_problem(cluster, "empty", max_moves).compiled_objective

    plan = maximise_savings(cluster, objective, max_moves, seconds=1.0, min_ratio=0.0, budget=karpenter.disruption)

    assert_legal_and_empties_its_machines(plan, cluster, objective)
    assert cluster.cost[plan.moves[:, 0]].sum() == pytest.approx(plan.disruption)
    assert plan.disruption <= karpenter.disruption
    assert plan.price >= karpenter.saved


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_the_full_model_gives_a_legal_plan_and_a_bound_on_what_the_search_finds(seed: int) -> None:
    """The clusters have NUMA nodes, racks, anti-affinity groups and pinned VMs."""
    rng = np.random.default_rng(seed)
    cluster = random_cluster(rng, n_pms=5, n_vms=12, n_cells=1 + seed % 2)
    cluster = replace(cluster, price=rng.uniform(0.1, 1.0, cluster.n_pms))
    max_moves = 20
    min_ratio = 0.1
    objective = planning_problem(cluster, "empty", max_moves).compiled_objective

    def net_savings(plan) -> float:
        return plan.price / cluster.price[cluster.active].sum() - min_ratio * plan.disruption / disruption_of(cluster)

    model_plan = maximise_savings(cluster, objective, max_moves, seconds=1.0, min_ratio=min_ratio, use_full_model=True)
    search_plan = maximise_savings(
        cluster, objective, max_moves, seconds=1.0, min_ratio=min_ratio, use_full_model=False
    )

    assert_legal_and_empties_its_machines(model_plan, cluster, objective)
    assert net_savings(search_plan) <= net_savings(model_plan) + model_plan.gap + 1e-6


def test_a_machine_is_only_emptied_if_its_price_is_worth_the_disruption() -> None:
    instance_types = {"a": "expensive", "b": "cheap", "c": "expensive"}
    nodes = [node(name, labels={INSTANCE_TYPE: instance_type}) for name, instance_type in instance_types.items()]
    pods = [pod("x-1", "a"), *(pod(f"y-{i}", "b", cpu="250m") for i in range(6)), pod("z-1", "c", owner=None)]
    prices = {("expensive", ""): 1.0, ("cheap", ""): 0.1}
    cluster = read_kubernetes(Path("x"), json.dumps(kubernetes_list(*nodes, *pods)), prices=prices)

    plan = plan_snapshot(cluster, PlanRequest("empty"), seconds=0.5).document
    plan_at_any_disruption = plan_snapshot(cluster, PlanRequest("empty", min_savings_ratio=0.0), seconds=0.5).document

    assert plan.emptied == ("a",)
    assert plan.price == pytest.approx((2.1, 1.1))  # before and after
    assert set(plan_at_any_disruption.emptied) == {"a", "b"}


def test_a_cluster_without_an_active_machine_saves_nothing() -> None:
    cluster = build_cluster("x", [PM("a", ({"cpu": 1000},), active=False, price=2.0)], [])
    objective = planning_problem(cluster, "empty", 5).compiled_objective

    assert maximise_savings(cluster, objective, max_moves=5, seconds=0.1).moves.shape == (0, 3)


def test_a_spot_price_overrides_the_price_of_the_instance_type(tmp_path: Path) -> None:
    file = tmp_path / "prices.csv"
    file.write_text("instance_type,capacity_type,price\nm5.large,,0.096\nm5.large,spot,0.035\nbare-metal,,0\n")
    nodes = [
        node("on-demand", labels={INSTANCE_TYPE: "m5.large"}),
        node("spot", labels={INSTANCE_TYPE: "m5.large", "karpenter.sh/capacity-type": "spot"}),
        node("bare-metal"),
    ]

    cluster = read_kubernetes(Path("x"), json.dumps(kubernetes_list(*nodes)), prices=read_prices(file))

    assert cluster.price.tolist() == [0.096, 0.035, 0.0]


@pytest.mark.parametrize(
    ("labels", "missing"),
    [
        ({INSTANCE_TYPE: "large"}, "large"),
        ({INSTANCE_TYPE: "only-spot", "karpenter.sh/capacity-type": "on-demand"}, "only-spot (on-demand)"),
        ({}, "other"),
    ],
)
def test_a_node_without_a_price_is_refused_since_it_would_seem_free(labels: dict[str, str], missing: str) -> None:
    nodes = [node("priced", labels={INSTANCE_TYPE: "small"}), node("other", labels=labels)]
    prices = {("small", ""): 0.19, ("only-spot", "spot"): 0.05}

    with pytest.raises(InputError, match="no price for 1 of the 2 nodes") as caught:
        read_kubernetes(Path("x"), json.dumps(kubernetes_list(*nodes)), prices=prices)

    assert str(caught.value).endswith(f": {missing}.")


def test_an_empty_price_list_is_refused_too() -> None:
    with pytest.raises(InputError, match="no price for 1 of the 1 nodes"):
        read_kubernetes(Path("x"), json.dumps(kubernetes_list(node("a"))), prices={})


def test_a_price_list_without_instance_types_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "prices.csv"
    file.write_text("type,price\nm5.large,1\n")

    with pytest.raises(InputError, match="a column instance_type"):
        read_prices(file)


def test_prices_are_read_from_the_table_of_machines(tmp_path: Path) -> None:
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,price\na,4,16,0.2\nb,4,16,0\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nx,a,1,1\n")

    np.testing.assert_array_equal(read_table(tmp_path).price, [0.2, 0.0])
