"""Plans do no harm by default, and they name and repair what is broken already."""

import json
import random
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from allocenv.core.solving.clock import counted
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.files import read_plan
from allocenv.tools.vm.output.picture import draw_small_plan
from allocenv.tools.vm.output.report import remarks
from allocenv.tools.vm.pipeline import plan_vm
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from benchmarks.clusters.kubernetes_objects import HOST, cluster, node, pod
from tests.reference.kubernetes_scheduler import ReferenceScheduler
from tests.support.kubernetes_clusters import random_cluster
from tests.support.paths import DATA
from tests.support.troubled_clusters import WRITERS, Guest, Machine, draw, kubernetes, proxmox, table, total, write_json

CASES = DATA / "cases" / "vm"
MEASURED = ("proxmox", "rvtools")  # the formats that include the CPU load
OVERLOAD_FRACTION = 0.9
TARGET_LOAD_FRACTION = 0.8
A, B, C = (Machine(name, zone=name) for name in "abc")


def plan_for(path: Path, allow: tuple[str, ...] = (), seconds: float = 0.3, **options) -> Plan:
    snapshot = read_cluster(path, allow=allow, drain=options.get("drain_pms", ()))
    with counted():
        return plan_snapshot(snapshot, PlanRequest(**options), seconds=seconds).document


def routes(plan: Plan) -> list[str]:
    return sorted(f"{move.from_pm}>{move.to_pm}" for move in plan.moves)


def repaired(plan: Plan) -> list[bool]:
    return [violation.repaired for violation in plan.violations]


def broken_rules(format: str, machines: list[Machine], guests: list[Guest]) -> set[tuple[str, str]]:
    """Return each broken rule as the start of its description and another part of it."""
    broken = set()
    for machine in machines:
        if total(guests, machine, "gib") > machine.gib:
            broken.add((machine.name, "memory"))
        if format in MEASURED and total(guests, machine, "load") > OVERLOAD_FRACTION * machine.cores:
            broken.add((machine.name, "measured"))
        if format not in MEASURED and total(guests, machine, "cores") > machine.cores:
            broken.add((machine.name, "cores"))
        if sum(guest.app == "apart" and guest.host == machine.name for guest in guests) > 1:
            broken.add(("anti-affinity", "apart-"))

    zone_of = {machine.name: machine.zone for machine in machines}
    counts = [sum(g.app == "spread" and zone_of[g.host] == zone for g in guests) for zone in zone_of.values()]
    if format == "kubernetes" and max(counts) - min(counts) > 1:
        broken.add(("spread", "spread-"))
    return broken


def judge_default_plan(folder: Path, format: str, seed: int, **options) -> Plan:
    machines, before = draw(random.Random(seed))
    if format == "bytedance":  # its reader refuses oversold hosts
        machines = [replace(m, cores=total(before, m, "cores") + 8, gib=total(before, m, "gib") + 16) for m in machines]
    plan = plan_for(WRITERS[format](folder, machines, before), seconds=0.05, **options)

    after = before
    for move in plan.moves:
        after = [replace(guest, host=move.to_pm) if guest.name in move.vm else guest for guest in after]
        target = next(machine for machine in machines if machine.name == move.to_pm)
        assert total(after, target, "gib") <= target.gib
        if format in MEASURED:
            assert total(after, target, "load") <= max(
                TARGET_LOAD_FRACTION * target.cores, total(before, target, "load")
            )
        else:
            assert total(after, target, "cores") <= target.cores

    broken = broken_rules(format, machines, before)
    still_broken = broken_rules(format, machines, after)

    assert still_broken <= broken
    assert len(plan.violations) == len(broken)

    for start, part in broken:
        (violation,) = (v for v in plan.violations if v.description.startswith(start) and part in v.description)
        assert violation.repaired == ((start, part) not in still_broken)

    for app in {guest.app for guest in before} if format == "kubernetes" else ():
        nodes = [len({guest.host for guest in guests if guest.app == app}) for guests in (before, after)]
        assert (nodes[0] > nodes[1] == 1) == (f"default/{app} on more than one node" in " ".join(remarks(plan)))

    return plan


@pytest.mark.slow
@pytest.mark.parametrize("format", WRITERS)
def test_default_plans_for_random_clusters_are_harmless_and_name_every_broken_rule(tmp_path, format):
    plans = [judge_default_plan(tmp_path, format, seed) for seed in range(15)]
    assert any(plan.emptied for plan in plans)
    assert any(any(repaired(plan)) for plan in plans)


def judge_shuffled_cluster(folder: Path, seed: int) -> Plan:
    """Plan for a cluster with all kinds of rules, a third of whose pods were placed without regard to them."""
    rng = random.Random(seed)
    document = random_cluster(seed, waiting=0.15 * (seed % 2))
    nodes = [item["metadata"]["name"] for item in document["items"] if item["kind"] == "Node"]

    for item in document["items"]:
        if item["kind"] == "Pod" and "nodeName" in item["spec"] and rng.random() < 1 / 3:
            item["spec"]["nodeName"] = rng.choice(nodes)

    options = rng.choice(({}, {"objective": "balance"}, {"drain_pms": nodes[:1]}, {"max_moves": 1}))
    file = write_json(folder / "cluster.json", document)
    plan = plan_for(file, seconds=0.05, **options)

    reference = ReferenceScheduler(document)
    assert [reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves] == [None] * len(plan.moves)
    assert not any(reference.place(pending.vm, pending.pm) for pending in plan.pending if pending.pm)
    assert len(plan.moves) <= options.get("max_moves", 50)

    verdicts, _ = check_plan(plan, read_cluster(file, drain=plan.drain))
    assert all(verdict.legal for verdict in verdicts)

    return plan


@pytest.mark.slow
def test_the_scheduler_accepts_repairs_and_the_moves_after_them(tmp_path):
    assert sum(sum(repaired(judge_shuffled_cluster(tmp_path, seed))) for seed in range(25)) >= 5


def test_each_cluster_of_hosts_has_its_own_ratio_which_only_a_drain_raises():
    plan = plan_for(CASES / "rv_two_clusters")
    assert plan.overcommit == {"dc/db": 1, "dc/desks": 6}
    assert plan.moves == ()

    plan = plan_for(CASES / "rv_two_clusters", drain_pms=["db1"])
    assert plan.overcommit == {"dc/db": 1.5, "dc/desks": 6}
    assert plan.emptied == ("db1",)


@pytest.mark.slow
def test_measured_load_limits_a_plan_whatever_the_ratio():
    plan = plan_snapshot(read_cluster(CASES / "rv_two_clusters", overcommit=10), seconds=0.3).document
    assert [name[:-1] for name in plan.emptied] == ["desk"]


def test_replicas_stay_on_two_nodes_unless_allowed_together():
    plan = plan_for(CASES / "replicas_one_node.json")
    assert plan.emptied == ("n3",)
    assert plan.breaks == {}
    assert plan.bound == -float("inf")

    plan = plan_for(CASES / "replicas_one_node.json", allow=("replicas-together",))
    assert len(plan.emptied) == 2
    assert "ReplicaSet kube-system/coredns on more than one node" in plan.breaks


def test_a_cluster_keeps_a_second_host_for_failover():
    assert len(plan_for(CASES / "rv_old").emptied) == 1
    assert len(plan_for(CASES / "rv_old", allow=("replicas-together",)).emptied) == 2


def test_the_idle_gpu_node_is_emptied():
    assert routes(plan_for(CASES / "gpu_node_idle.json")) == ["gpu1>n1", "gpu1>n2"]


def test_a_large_machine_is_emptied_into_a_small_idle_one(tmp_path):
    plan = plan_for(table(tmp_path, [Machine("large", 64, 512), A], [Guest("x", "large")]))
    assert routes(plan) == ["large>a"]
    assert check_plan(plan, read_cluster(tmp_path))[1].moves == plan.moves


def test_nothing_moves_where_no_node_can_be_emptied(tmp_path):
    fixed = [pod(f"fixed-{name}", name, "500m", owner=None) for name in "ab"]
    small = [pod(f"{name}-1", name, "100m") for name in "ab"]
    assert plan_for(write_json(tmp_path / "c.json", cluster(node("a"), node("b"), *fixed, *small))).moves == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "rule", "expected"),
    [
        ("pve_oversold.json", "pve1 allocates 70 GiB", ["pve1>pve2", "pve1>pve3"]),
        ("zone_back.json", "spread over topology.kubernetes.io/zone", ["n1>n3", "n2>n3"]),
        ("pve_anti_broken.json", "qemu/100 (vm0), qemu/101 (vm1) on pve1", ["pve1>pve3"]),
    ],
)
def test_broken_rules_are_listed_first_and_repaired(tmp_path, case, rule, expected):
    result = plan_vm(CASES / case, out=tmp_path / "plan", seconds=0.3, objective="balance")
    report = str(result)

    assert result.is_complete
    assert rule in report.strip().splitlines()[1]
    assert "We do not know how far this is from the optimum." in report

    plan = read_plan(tmp_path / "plan")
    assert routes(plan) == expected
    assert repaired(plan) == [True]

    check = check_vm(tmp_path / "plan", CASES / case, out=tmp_path / "rest")
    assert check.is_complete
    assert not check.has_failed_move
    assert read_plan(tmp_path / "rest").moves == plan.moves


def test_a_spread_is_repaired_one_pod_at_a_time_beside_a_second_one(tmp_path):
    file = kubernetes(tmp_path, [A, B, C], [Guest(f"spread-{i}", "a", app="spread") for i in range(6)])
    document = json.loads(file.read_text())

    for item in document["items"][3:]:
        spreads = item["spec"]["topologySpreadConstraints"]
        spreads.append({**spreads[0], "topologyKey": HOST, "maxSkew": 6})

    plan = plan_for(write_json(file, document))
    assert Counter(routes(plan)) == {"a>b": 2, "a>c": 2}
    assert [move.wave for move in plan.moves] == [1, 2, 3, 4]


def test_another_vm_makes_room_for_a_repair(tmp_path):
    pair = [Guest(name, "a", 6, app="apart") for name in "xy"]
    plan = plan_for(table(tmp_path, [A, B], [*pair, Guest("large", "b", 9), Guest("small", "b", 4)]))

    assert routes(plan) == ["a>b", "b>a"]
    assert repaired(plan) == [True]


def test_a_repair_does_not_take_the_room_that_a_drain_needs(tmp_path):
    pair = [Guest(name, "a", 8, app="apart") for name in "xy"]
    plan = plan_for(table(tmp_path, [A, B, C], [*pair, Guest("large", "c", 12)]), drain_pms=["c"])

    assert routes(plan) == ["c>b"]
    assert repaired(plan) == [False]


def test_an_inferred_ratio_does_not_keep_a_hot_host_from_being_relieved(tmp_path):
    guests = [Guest(f"{host}{i}", host, 4, load=load) for host, load in (("a", 1.9), ("b", 0.1)) for i in range(8)]
    plan = plan_for(proxmox(tmp_path, [A, B], guests))

    assert routes(plan) == ["a>b"]
    assert repaired(plan) == [True]


def test_a_slightly_smaller_machine_is_not_worth_a_move(tmp_path):
    assert plan_for(table(tmp_path, [Machine("large", 64), A, Machine("b", 15)], [Guest("x", "a")])).moves == ()


def test_balance_goes_by_measured_load_where_requests_are_even(tmp_path):
    guests = [Guest(f"{host}{i}", host, 4, load=load) for host, load in (("a", 4), ("b", 0)) for i in range(2)]
    assert routes(plan_for(proxmox(tmp_path, [A, B], guests), objective="balance")) == ["a>b", "b>a"]


def test_the_report_counts_machines_that_are_already_empty():
    result = plan_vm(CASES / "pve_indented.json", seconds=0.3)
    assert result.is_complete
    assert "2 of 3 machines are empty already" in str(result)


def test_a_plan_that_leaves_a_pod_pending_is_incomplete():
    assert not plan_vm(CASES / "02c_gpu_gang.json", seconds=0.3).is_complete


def test_the_cheap_vm_moves():
    snapshot = read_cluster(CASES / "15_cost")
    (move,) = plan_for(CASES / "15_cost", max_moves=1).moves
    assert snapshot.cost[snapshot.vm_index[move.vm]] == 0


def test_the_picture_of_a_small_plan_names_machines_and_moves():
    planned = plan_snapshot(read_cluster(CASES / "02_gpu_pending.json"))
    before, _, legend = draw_small_plan(planned.cluster, planned.moves, planned.document, "title").axes

    assert [label.get_text() for label in before.get_yticklabels()] == ["gpu-1", "gpu-2", "gpu-3"]

    captions = [text.get_text() for text in legend.texts]
    first = planned.document.moves[0]

    assert f"{first.vm}: {first.from_pm} → {first.to_pm}" in captions
    assert captions[-1].startswith("default/train-big-0: starts on")
