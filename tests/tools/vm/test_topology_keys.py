"""Drains under rules over several topology keys, and the reasons for the pods that stay."""

import json

import pytest

import allocenv
from allocenv.core.solving.clock import counted
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from benchmarks.clusters.kubernetes_objects import ZONE, cluster, node, pod
from tests.reference.kubernetes_scheduler import ReferenceScheduler
from tests.support.kubernetes_clusters import REQUIRED
from tests.support.paths import DATA

# Under each key, n0 is a domain of its own, and another node is the only one that shares no domain with n1.
FREE_NODE = {"rack": "n2", "power": "n3", "switch": "n4", ZONE: "n5"}
NODES = [
    node(name, labels={key: name if name in ("n0", free_node) else "rest" for key, free_node in FREE_NODE.items()})
    for name in ("n0", "n1", "n2", "n3", "n4", "n5")
]


def term(app, key):
    return {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key}


def anti_affinity(app, key):
    return {"affinity": {"podAntiAffinity": {REQUIRED: [term(app, key)]}}}


def spread(app, key, max_skew=1):
    return {"topologySpreadConstraints": [term(app, key) | {"maxSkew": max_skew, "whenUnsatisfiable": "DoNotSchedule"}]}


def replicas(app, nodes, spec):
    return [pod(f"{app}-{i}", on, "100m", labels={"app": app}, spec=spec) for i, on in enumerate(nodes)]


def drain(*items):
    """Return the plan that drains n0, after the reference scheduler and the check have accepted it."""
    snapshot = read_kubernetes("x", json.dumps(cluster(*items)), drain=["n0"])
    with counted():
        plan = plan_snapshot(snapshot, PlanRequest(drain_pms=["n0"]), seconds=0.2).document

    reference = ReferenceScheduler(cluster(*items))
    assert not any(reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves)
    assert check_plan(plan, snapshot)[1].moves == plan.moves
    return plan


def test_a_rack_is_drained_under_rules_over_racks_and_zones():
    with counted():
        plan = allocenv.plan("vm", DATA / "cases" / "vm" / "rack_and_zone.json", drain=["r0n0", "r0n1"], seconds=0.2)

    assert plan.is_complete
    assert [move.to_pm[:2] for move in plan.document.moves] in (["r1"], ["r3"])


@pytest.mark.parametrize("rule", [anti_affinity, spread])
def test_each_of_four_keys_sends_its_pod_to_the_only_free_domain(rule):
    pods = [item for i, key in enumerate(FREE_NODE) for item in replicas(f"app{i}", ["n0", "n1"], rule(f"app{i}", key))]
    plan = drain(*NODES, *pods)

    targets = {move.vm: move.to_pm for move in plan.moves}
    assert targets == {f"default/app{i}-0": free_node for i, free_node in enumerate(FREE_NODE.values())}


def test_a_pod_leaves_its_domain_if_the_spread_itself_allows_it():
    """No fixed limit per rack expresses this spread, since one rack holds more pods than the skew."""
    plan = drain(*NODES, *replicas("web", ["n0", "n1", "n1", "n1", "n2"], spread("web", "rack", max_skew=2)))
    assert [move.to_pm for move in plan.moves] == ["n2"]


def test_a_pod_that_only_a_simplified_rule_holds_is_not_said_to_have_no_other_node():
    """The pod could follow the other one to any node, but plans keep the targets of affinities in place."""
    follower = pod("web-1", "n0", spec={"affinity": {"podAffinity": {REQUIRED: [term("db", "rack")]}}})
    plan = drain(*NODES, pod("db-1", "n0", labels={"app": "db"}), follower)

    assert plan.drain["n0"]["default/web-1"].endswith("is not known")
