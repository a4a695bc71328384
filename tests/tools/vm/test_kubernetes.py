"""Plans for Kubernetes clusters: one test for each rule of the scheduler, and random clusters with all rules."""

import json
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS, SOLVERS
from allocenv.tools.vm.check.replay import DONE, VM_ELSEWHERE, VM_GONE, check_plan
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.files import read_plan
from allocenv.tools.vm.output.overview import draw_overview
from allocenv.tools.vm.output.report import snapshot_lines
from allocenv.tools.vm.output.summary import missed_goal_text
from allocenv.tools.vm.pipeline import plan_vm
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.search import PortfolioSearch
from allocenv.utils.errors import InputError
from benchmarks.clusters.kubernetes_objects import DRIVER, ZONE, budget, claim, cluster, disk, node, pod, volume
from tests.reference.kubernetes_scheduler import ReferenceScheduler
from tests.support.fuzz_kubernetes import refused_steps
from tests.support.notes import words
from tests.support.paths import DATA

Json = dict[str, Any]

CASES = DATA / "cases" / "vm"  # clusters modelled on questions from users
CASES_WITH_PINNED_PODS = {
    "02b_gpu_pending_shm.json",
    "02c_gpu_gang.json",
    "04_pdb.json",
    "05_do_not_disrupt.json",
    "07_zonal_disk_readme.json",
    "07b_zonal_disk_pv.json",
    "19_mesh_emptydir.json",
    "20_pending_needs_cores_too.json",
    "kubernetes/05_budget_of_none.json",
    "kubernetes/06_spread_over_zones.json",
    "kubernetes/07_disks_have_zones.json",
    "kubernetes/07b_disks_not_in_the_file.json",
}


def plan_for(
    *items: Json, allow: tuple[str, ...] = (), seconds: float = 60.0, solvers: Any = SOLVERS, **options: Any
) -> Plan:
    """Return the exact solver's plan for the objects, after the reference scheduler has accepted each step."""
    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(*items)), allow)
    plan = plan_snapshot(
        snapshot, PlanRequest(**options), seconds=seconds, search=PortfolioSearch(solvers={"exact": solvers["exact"]})
    ).document
    reference = ReferenceScheduler(cluster(*items), allow)

    assert [reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves] == [None] * len(plan.moves)
    assert not any(reference.place(pending.vm, pending.pm) for pending in plan.pending if pending.pm is not None)
    assert not any(reference.holds(name) for name in plan.emptied)

    return plan


def moves(plan: Plan) -> set[str]:
    return {f"{move.vm.partition('/')[2]} -> {move.to_pm}" for move in plan.moves}


def pending_targets(plan: Plan) -> dict[str, str | None]:
    return {pending.vm.partition("/")[2]: pending.pm for pending in plan.pending}


A = node("a")
B = node("b")
C = node("c")
BIG = pod("big-1", None, "3")


def anti_affinity(key: str, **labels: str) -> Json:
    term = {"labelSelector": {"matchLabels": labels}, "topologyKey": key}
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


def test_small_clusters_are_consolidated_and_daemons_do_not_prevent_it() -> None:
    daemons = [pod(f"proxy-{name}", name, "100m", owner="DaemonSet") for name in "abc"]
    plan = plan_for(A, B, C, *daemons, pod("x-1", "a"), pod("y-1", "b"), pod("z-1", "c"))

    assert plan.objective == "empty"
    assert len(plan.emptied) == 2
    assert len(plan.moves) == 2
    with pytest.raises(
        ValueError, match="expected a chunk that fits on a machine, got cpu:16; the largest has 4 cores"
    ):
        plan_for(A, B, pod("x-1", "a"), objective="cpu:16")


def test_a_pending_pod_gets_room_with_the_fewest_moves() -> None:
    plan = plan_for(A, B, pod("x-1", "a", "2"), pod("y-1", "b", "2"), pod("z-1", "b", "500m"), BIG)
    assert plan.objective == "pending"
    assert moves(plan) == {"x-1 -> b"} or (len(plan.moves) == 1 and pending_targets(plan)["big-1"])
    assert "makes room on" in plan.moves[0].reason


def test_the_higher_priority_is_placed_even_where_more_of_the_lower_would_fit() -> None:
    small = [pod(f"small-{i}", None, "2", spec={"priority": 0}) for i in range(2)]
    large = pod("large-1", None, "4", spec={"priority": 10})
    assert pending_targets(plan_for(A, *small, large)) == {"large-1": "a", "small-0": None, "small-1": None}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"annotations": {"karpenter.sh/do-not-disrupt": "true"}}, "marked to stay"),
        ({"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}}, "marked to stay"),
        ({"annotations": {"scheduling.k8s.io/group-name": "crew"}}, "only runs together"),
        ({"labels": {"training.kubeflow.org/job-name": "llm"}}, "only runs together"),
        ({"owner": None}, "no controller"),
        ({"owner": "Job"}, "belong to a job"),
        ({"owner": "Workflow", "spec": {"restartPolicy": "Never"}}, "may not be restarted"),
        ({"owner": "SparkApplication", "spec": {"restartPolicy": "OnFailure"}}, "may not be restarted"),
        ({"owner": "Pod", "spec": {"restartPolicy": "Always"}}, "may not be restarted"),
        ({"owner": "RayCluster", "labels": {"ray.io/cluster": "r"}}, "only runs together"),
        ({"spec": {"schedulerName": "volcano"}}, "another scheduler"),
        ({"spec": {"resourceClaims": [{"name": "gpu"}]}}, "claimed devices"),
        ({"spec": {"tolerations": [{"operator": "Exists"}]}}, "tolerate every taint"),
        ({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}}, "emptyDir"),
        ({"spec": {"volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}]}}, "emptyDir in memory"),
        ({"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]}}, "hostPath"),
        ({"spec": {"volumes": [disk("data")]}}, "add pvc,pv to the kubectl get"),
        ({"spec": {"nodeSelector": {"kubernetes.io/hostname": "a"}}}, "no other node"),
    ],
)
def test_a_pod_that_may_not_be_moved_stays_and_the_reason_is_counted(change: Json, reason: str) -> None:
    items = [A, B, pod("x-1", "a", "2", **change), pod("y-1", "b", "3", owner=None), BIG]
    plan = plan_for(*items)

    assert plan.moves == ()
    assert pending_targets(plan) == {"big-1": None}
    assert any(reason in text for text in plan.pinned)
    assert sum(plan.pinned.values()) == 2


def test_a_pod_that_is_not_ready_only_moves_if_it_must() -> None:
    unready = pod("x-1", "a", "2")
    unready["status"]["conditions"] = [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}]
    plan = plan_for(A, B, unready, pod("y-1", "b", "2", owner=None), BIG)

    assert plan.moves == ()
    assert plan.pinned["are not ready, and may not become ready elsewhere either"] == 1

    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(A, B, unready)), drain=["a"])
    assert moves(plan_snapshot(snapshot, PlanRequest(drain_pms=["a"])).document) == {"x-1 -> b"}


@pytest.mark.parametrize(("other", "is_reported"), [("1", True), ("2", False)])
def test_room_that_a_terminating_pod_will_free_is_reported(other: str, is_reported: bool) -> None:
    ending = pod("x-1", "a", "2")
    ending["metadata"]["deletionTimestamp"] = "2026-12-18T18:00:00Z"
    items = [A, B, ending, pod("z-1", "a", other, owner=None), pod("y-1", "b", "4", owner=None), BIG]
    notes = read_kubernetes(Path("x"), json.dumps(cluster(*items))).notes

    assert ("leave room for default/big-1 (on a)" in words(notes)) == is_reported


@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet", "ReplicationController", "CloneSet"])
def test_pods_that_their_controller_replaces_may_move(owner: str) -> None:
    service = pod("x-1", "a", "2", owner=owner, spec={"restartPolicy": "Always"})
    assert moves(plan_for(A, B, service, pod("y-1", "b", "2", owner=None), BIG)) == {"x-1 -> b"}


@pytest.mark.parametrize(
    ("volumes", "switch"),
    [({"emptyDir": {"medium": "Memory"}}, "memory-volumes"), ({"hostPath": {"path": "/x"}}, "local-volumes")],
)
def test_allow_lets_pods_with_local_volumes_move(volumes: Json, switch: str) -> None:
    items = [
        A,
        B,
        *(pod(f"x-{i}", "a", spec={"volumes": [{"name": "v", **volumes}]}) for i in range(2)),
        pod("y-1", "b"),
    ]
    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(*items)))

    assert snapshot_lines(snapshot)[0].startswith("1 of 3 pods may move: 2 hold an emptyDir")
    assert f"--allow {switch}" in snapshot_lines(snapshot)[0]
    assert plan_for(*items).emptied == ("b",)
    assert len(plan_for(*items, allow=(switch,)).emptied) == 1


@pytest.mark.slow
def test_a_check_uses_the_allow_options_of_the_plan(tmp_path: Path) -> None:
    volume = {"volumes": [{"name": "v", "emptyDir": {}}]}
    (tmp_path / "x.json").write_text(json.dumps(cluster(A, B, pod("x-1", "a", spec=volume))))
    plan_vm(tmp_path / "x.json", out=tmp_path / "plan", seconds=1.0, allow=("local-volumes",), drain=["a"])
    plan = read_plan(tmp_path / "plan")

    assert moves(plan) == {"x-1 -> b"}

    check = check_vm(tmp_path / "plan", tmp_path / "x.json", out=tmp_path / "rest")
    assert check.is_complete
    assert not check.has_failed_move

    rest = read_plan(tmp_path / "rest")
    assert rest.moves == plan.moves
    assert rest.allow == ("local-volumes",)


def test_a_move_is_done_only_if_a_new_pod_of_the_same_controller_is_on_its_target() -> None:
    before = [A, B, pod("x-1", "a", "2", owner=None), pod("y-1", "b", "2"), pod("y-2", "b", "500m")]
    old = plan_for(*before, pod("big-1", None, "3500m"))

    assert moves(old) == {"y-1 -> a"}

    def verdict(*now: Json, plan: Plan = old) -> tuple[str, str]:
        (check,), _ = check_plan(plan, read_kubernetes(Path("now"), json.dumps(cluster(*before[:3], before[4], *now))))
        return check.status, check.detail

    assert verdict(pod("y-3", "a", "2")) == (DONE, "default/y-3 is on a instead of default/y-1")
    assert verdict(pod("y-3", "a", "2"), plan=replace(old, known={"a": ("default/x-1",)}))[0] == VM_GONE  # older plans

    status, detail = verdict(pod("z-1", "a", "2"), pod("y-3", None, "2"))  # of the same size and namespace
    assert status == VM_GONE
    assert detail.partition(", and ")[2] == "its replacement default/y-3 is pending"
    assert verdict(pod("y-3", "b", "2"))[1].endswith("its replacement default/y-3 is on b, not on a")
    assert verdict(pod("y-1", None, "2"))[0] == VM_ELSEWHERE  # pods of a StatefulSet keep their names


@pytest.mark.slow
def test_a_plan_for_another_cluster_is_not_checked(tmp_path: Path) -> None:
    (tmp_path / "x.json").write_text(json.dumps(cluster(A, B, pod("x-1", "a"))))
    (tmp_path / "other.json").write_text(json.dumps(cluster(C, pod("z-1", "c"))))
    (tmp_path / "emptied.json").write_text(json.dumps(cluster(B, pod("x-2", "b"))))
    plan_vm(tmp_path / "x.json", out=tmp_path / "plan", seconds=1.0, drain=["a"])

    with pytest.raises(InputError, match="none of the plan's"):
        check_vm(tmp_path / "plan", tmp_path / "other.json")

    check = check_vm(tmp_path / "plan", tmp_path / "emptied.json")
    assert check.is_complete
    assert not check.has_failed_move


def test_a_budget_is_kept_in_total_and_in_each_wave() -> None:
    small = [pod(f"shop-{i}", "a", labels={"app": "shop"}) for i in range(2)]
    items = [
        A,
        node("b", "5"),
        node("c", "5"),
        *small,
        pod("x-1", "b", "4"),
        pod("x-2", "c", "4"),
        pod("big-1", None, "4"),
    ]
    blocked = plan_for(*items, budget("shop", "shop", 0))

    assert blocked.moves == ()
    assert blocked.pinned == {"are protected by budget shop, which allows no disruption now": 2}

    serial = plan_for(*items, budget("shop", "shop", 1))
    assert [move.wave for move in serial.moves] == [1, 2]
    assert pending_targets(serial) == {"big-1": "a"}
    assert plan_for(*items, budget("shop", "shop", 1), budget("also", "shop", 1)).moves == ()


def test_users_of_one_host_port_never_share_a_node() -> None:
    port = [{"containerPort": 80, "hostPort": 80}]
    users = [pod(f"web-{name}", name, "1", ports=port) for name in "ab"]

    assert plan_for(A, B, *users).moves == ()

    udp = [{"containerPort": 80, "hostPort": 80, "protocol": "UDP"}]
    assert len(plan_for(A, B, users[0], pod("dns-1", "b", ports=udp)).emptied) == 1


def test_the_anti_affinity_of_the_pod_on_the_target_holds_too() -> None:
    hermit = pod("hermit-1", "b", "1", spec=anti_affinity("kubernetes.io/hostname", app="web"))
    web = pod("web-1", "a", "1", labels={"app": "web"})

    assert plan_for(A, B, hermit, web).moves == ()
    assert plan_for(A, B, pod("hermit-1", "b"), web).moves != ()


def test_disks_stay_in_their_zone() -> None:
    nodes = [node(name, labels={ZONE: zone}) for name, zone in (("a1", "a"), ("a2", "a"), ("b1", "b"))]
    data = [claim("data", "pv"), volume("pv", "b")]
    db = pod("db-1", "b1", owner="StatefulSet", spec={"volumes": [disk("data")]})
    plan = plan_for(*nodes, *data, db, pod("x-1", "a1"), pod("y-1", "a2"))

    assert len(plan.emptied) == 2
    assert all(move.to_pm == "b1" for move in plan.moves)


def test_spread_over_zones_holds_for_a_waiting_pod() -> None:
    spread = {
        "maxSkew": 1,
        "topologyKey": ZONE,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    web = {"labels": {"app": "web"}, "spec": {"topologySpreadConstraints": [spread]}}
    nodes = [node("a", "8", labels={ZONE: "a"}), node("b", "4", labels={ZONE: "b"})]
    # Zone a has room, but holds one of `web` already.
    items = [*nodes, pod("web-1", "a", "2", **web), pod("x-1", "b", "3"), pod("web-2", None, "2", **web)]
    plan = plan_for(*items)

    assert moves(plan) == {"x-1 -> a"}
    assert pending_targets(plan) == {"web-2": "b"}


def test_the_replacement_of_a_resized_pod_needs_only_its_original_request() -> None:
    resized = pod("x-1", "a", "1")
    given = {"cpu": "2", "memory": "1Gi"}
    resized["status"]["containerStatuses"] = [
        {"name": "main", "resources": {"requests": given}, "allocatedResources": given}
    ]
    plan = plan_for(A, B, resized, pod("y-1", "b", "3"), pod("z-1", "a", owner=None), pod("w-1", None, "2"))

    assert moves(plan) == {"x-1 -> b"}


def test_a_pod_that_no_move_can_help_has_a_reason() -> None:
    waiting = [
        pod("gated-1", None, spec={"schedulingGates": [{"name": "quota"}]}),
        pod("nvme-1", None, spec={"nodeSelector": {"disk": "nvme"}}),
        pod("giant-1", None, "6"),
    ]
    reasons = {pending.vm: pending.reason for pending in plan_for(A, B, *waiting, pod("x-1", "a")).pending}

    assert "gate quota" in reasons["default/gated-1"]
    assert reasons["default/nvme-1"] == "no node has disk=nvme"
    assert reasons["default/giant-1"] == "it asks for 6 cores, the largest node has 4 cores"


@pytest.mark.parametrize(
    ("offered", "asked", "fits"),
    [
        ("3G", ("1G", "1G", "1G"), True),
        ("3G", ("1G", "1G", "1000000001"), False),
        ("2100M", ("1G", "1G", "100M"), True),
        ("1124Mi", ("1Gi", "50Mi", "52428800"), True),
        ("1124Mi", ("1Gi", "50Mi", "50.1Mi"), False),
    ],
)
@pytest.mark.parametrize("large", ["1Gi", "6Ti"])
def test_memory_that_fits_to_the_last_byte_fits(offered: str, asked: tuple[str, ...], fits: bool, large: str) -> None:
    """Whatever the units. The large node is closed to the pod: it only makes the range of amounts wide."""
    taints = [{"key": "x", "value": "y", "effect": "NoSchedule"}]
    running = [pod(f"x-{i}", "a", "100m", memory, owner=None) for i, memory in enumerate(asked[:-1])]
    plan = plan_for(
        node("a", memory=offered), node("b", memory=large, taints=taints), *running, pod("w-1", None, "1", asked[-1])
    )

    assert pending_targets(plan) == {"w-1": "a" if fits else None}


@pytest.mark.parametrize(
    ("goal", "emptied", "message"),
    [(0.3, 1, ""), (2, 2, ""), (0.9, 2, "the plan empties 2 machines, not 3"), (3, 2, "2 machines, not 3")],
)
def test_a_goal_is_a_share_or_number_of_machines_to_empty(goal: float, emptied: int, message: str) -> None:
    pods = [pod("x-1", "a"), pod("y-1", "b"), pod("z-1", "c")]
    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(A, B, C, *pods)))
    planned = plan_snapshot(
        snapshot,
        PlanRequest("empty", goal=goal),
        seconds=60.0,
        search=PortfolioSearch(solvers={"exact": SOLVERS["exact"]}),
    )

    assert len(planned.document.emptied) == len(planned.moves) == emptied
    assert message in missed_goal_text(planned)
    assert bool(message) == bool(missed_goal_text(planned))


def test_the_limit_of_moves_is_named_where_it_leaves_a_pod_waiting() -> None:
    """Room on one node needs two moves."""
    items = [A, B, *(pod(f"x-{i}", name) for i, name in enumerate("aabb")), pod("w-1", None, "4")]
    pending_pods = [plan_for(*items, max_moves=limit, solvers=PENDING_SOLVERS).pending[0] for limit in (1, 2)]

    assert pending_pods[0].reason.startswith("no plan of at most 1 move makes room for it")
    assert pending_pods[1].pm is not None


@pytest.mark.slow
def test_a_drain_that_leaves_a_pod_is_incomplete(tmp_path: Path) -> None:
    held = pod("x-1", "a", owner=None)
    (tmp_path / "k.json").write_text(json.dumps(cluster(A, B, held, pod("y-1", "b"))))

    assert not plan_vm(tmp_path / "k.json", out=tmp_path / "out", seconds=1.0, drain=["a"]).is_complete
    assert plan_vm(tmp_path / "k.json", out=tmp_path / "out", seconds=1.0, drain=["b"]).is_complete


def test_the_figure_shows_the_resource_that_a_pending_pod_lacks() -> None:
    limits = {"drivers": [{"name": DRIVER, "nodeID": "a", "topologyKeys": [], "allocatable": {"count": 2}}]}
    driver = {"kind": "CSINode", "metadata": {"name": "a"}, "spec": limits}
    stored = pod("big-1", None, "3", "1G", spec={"volumes": [disk("data")]})
    snapshot = read_kubernetes(Path("x"), json.dumps(cluster(A, driver, claim("data", "v"), volume("v"), stored)))
    planned = plan_snapshot(snapshot, seconds=60.0, search=PortfolioSearch(solvers={"exact": SOLVERS["exact"]}))
    title = draw_overview(snapshot, planned.problem.compiled_objective, planned.moves).get_suptitle()

    assert title.startswith("3-core fragment rate")


def test_the_reference_scheduler_accepts_every_step_on_random_clusters() -> None:
    count: Counter[str] = Counter()
    assert [step for seed in range(40) for step in refused_steps(seed, count)] == []
    assert count["random steps"] > 100


@pytest.mark.slow
def test_a_mutated_snapshot_gets_legal_steps_or_one_line() -> None:
    count: Counter[str] = Counter()
    assert [step for seed in range(60) for step in refused_steps(seed, count, mutated=True)] == []
    assert min(count["errors"], count["random steps"]) > 10


def test_a_node_without_a_pod_capacity_takes_no_pods() -> None:
    silent = node("c")
    del silent["status"]["allocatable"]["pods"]
    assert pending_targets(plan_for(node("a", pods=1), silent, pod("web-1", "a"), BIG)) == {"big-1": None}


def test_the_broken_volume_of_a_pending_pod_is_named() -> None:
    items = A, claim("data", "v"), volume("v") | {"spec": "x"}, pod("db-0", None, spec={"volumes": [disk("data")]})
    with pytest.raises(InputError, match=r"PersistentVolume v\.spec"):
        read_kubernetes("x", json.dumps(cluster(*items)))


def test_pods_behind_a_pending_one_of_their_stateful_set_stay() -> None:
    pods = [pod(f"db-{number}", on, owner="StatefulSet") for number, on in ((0, "a"), (2, None), (10, "b"))]
    assert list(read_kubernetes("x", json.dumps(cluster(A, B, *pods))).pin_reasons) == ["default/db-10"]


def test_a_pending_pod_that_no_taint_holds_back_is_named_if_others_wait() -> None:
    tolerant = pod("bold-1", None, spec={"tolerations": [{"operator": "Exists"}]})
    notes = [read_kubernetes("x", json.dumps(cluster(A, tolerant, *more))).notes for more in ((), (BIG,))]
    assert ["bold-1" in words(file_notes) for file_notes in notes] == [False, True]


def test_a_quantity_in_words_is_refused_with_its_pod(tmp_path: Path) -> None:
    file = tmp_path / "cluster.json"
    file.write_text(json.dumps(cluster(A, pod("web-1", "a", "two"))))
    with pytest.raises(InputError, match=r"web-1.*two"):
        plan_vm(file, out=tmp_path / "large", seconds=1.0)


@pytest.mark.parametrize(
    ("file", "n_moves", "emptied", "placed"),
    [
        ("01_small_nodes.json", 8, 4, 0),
        ("01b_small_nodes_no_daemons.json", 8, 4, 0),
        ("02_gpu_pending.json", 2, 0, 1),
        ("02b_gpu_pending_shm.json", 0, 0, 0),
        ("02c_gpu_gang.json", 0, 0, 0),
        ("03_swap_anti_affinity.json", 4, 2, 0),
        ("04_pdb.json", 0, 0, 0),
        ("05_do_not_disrupt.json", 0, 0, 0),
        ("06_host_port.json", 0, 0, 0),
        ("07_zonal_disk_readme.json", 0, 0, 0),
        ("07b_zonal_disk_pv.json", 0, 0, 0),
        ("16_overcommit", 0, 0, 0),
        ("19_mesh_emptydir.json", 0, 0, 0),
        ("20_pending_needs_cores_too.json", 1, 0, 1),
        ("21_after_wave_one.json", 1, 0, 1),
        ("kubernetes/01_one_move.json", 1, 0, 1),
        ("kubernetes/02_priority_first.json", 2, 0, 1),
        ("kubernetes/03_host_port.json", 1, 0, 1),
        ("kubernetes/04_rule_on_the_other_pod.json", 1, 0, 1),
        ("kubernetes/05_budget_of_none.json", 0, 0, 0),
        ("kubernetes/05b_budget_of_one.json", 2, 0, 1),
        ("kubernetes/06_spread_over_zones.json", 1, 0, 1),
        ("kubernetes/07_disks_have_zones.json", 1, 1, 0),
        ("kubernetes/07b_disks_not_in_the_file.json", 1, 1, 0),
        ("kubernetes/08_daemons_hold_nothing.json", 2, 2, 0),
        ("kubernetes/09_sidecar_and_resize.json", 1, 0, 1),
        ("kubernetes/10_nothing_helps.json", 0, 0, 0),
    ],
)
def test_cases_from_the_field(file: str, n_moves: int, emptied: int, placed: int) -> None:
    snapshot = read_cluster(CASES / file)
    plan = plan_snapshot(snapshot, seconds=60.0, search=PortfolioSearch(solvers={"exact": SOLVERS["exact"]})).document

    assert len(plan.moves) == n_moves
    assert sum(pending.pm is not None for pending in plan.pending) == placed

    if plan.objective == "empty":
        assert len(plan.emptied) == emptied
    assert bool(plan.pinned) == (file in CASES_WITH_PINNED_PODS)


def test_pods_leave_a_cordoned_node_and_daemons_stay() -> None:
    items = [node("a", unschedulable=True), B, C, pod("x-1", "a"), pod("proxy-a", "a", owner="DaemonSet")]
    assert plan_for(*items, pod("y-1", "b")).emptied == ("a",)
    assert plan_for(*items, pod("y-1", "b"), drain_pms=["a"]).emptied == ("a",)

    unready_node = node("a")
    unready_node["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    plan = plan_for(unready_node, *items[1:], drain_pms=["a"])

    assert plan.drain == {"a": {"default/x-1": "runs on a node that is not ready"}}


def test_the_control_plane_is_emptied_only_on_demand() -> None:
    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    dns = pod("dns-1", "a", "100m", namespace="kube-system", spec={"tolerations": [taint | {"operator": "Exists"}]})
    items = json.dumps(cluster(node("a", taints=[taint]), B, dns, pod("x-1", "b", owner=None)))

    assert plan_snapshot(read_kubernetes(Path("x"), items), PlanRequest("empty"), seconds=0.5).document.moves == ()

    snapshot = read_kubernetes(Path("x"), items, drain=["a.x.net"])
    assert plan_snapshot(snapshot, PlanRequest(drain_pms=["a.x.net"]), seconds=0.5).document.emptied == ("a",)


def test_a_file_without_the_pods_of_all_namespaces_is_noticed() -> None:
    notes = [
        read_kubernetes(Path("x"), json.dumps(cluster(A, pod("x-1", "a", namespace=space)))).notes
        for space in ("default", "kube-system")
    ]
    assert ["pods of kube-system" in words(file_notes) for file_notes in notes] == [True, False]


def preferred(kind: str, term: Json) -> Json:
    return {"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, **term}]}}}


WEB = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
SSD = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (
            preferred("podAntiAffinity", {"podAffinityTerm": WEB}),
            "preferred podAntiAffinity over kubernetes.io/hostname",
        ),
        ({"topologySpreadConstraints": [{**WEB, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}]}, "spread"),
        (preferred("nodeAffinity", {"preference": SSD}), "preferred nodeAffinity"),
    ],
)
def test_broken_preferences_are_reported(spec: Json, message: str) -> None:
    ssd = {"disk": "ssd"}
    pods = [pod(f"web-{on}", on, "1", labels={"app": "web"}, spec=spec) for on in "ab"]
    plan = plan_for(node("a", labels=ssd), node("b"), pods[0], pod("y-1", "b", owner=None), drain_pms=["a"])

    assert bool(plan.breaks) == ("node" in message)  # alone, web-a only misses its disk

    plan = plan_for(node("a", labels=ssd), node("b"), node("c", "0"), *pods, drain_pms=["a"])
    rule, replicas = plan.breaks

    assert replicas == "ReplicaSet default/web on more than one node"
    assert rule.startswith(message)
    assert "default/web-a" in plan.breaks[rule]


def test_lists_within_a_list_are_read() -> None:
    bare = [{key: value for key, value in pending.items() if key != "kind"} for pending in (A, B)]
    nested = cluster({"kind": "NodeList", "items": bare}, cluster(pod("x-1", "a"), pod("y-1", "b")))
    assert read_kubernetes(Path("x"), json.dumps(nested)).n_vms == 2


def test_the_move_limit_holds_if_some_pods_stay_pending() -> None:
    small = [pod(f"x-{i}", "a", "1") for i in range(3)]
    items = [A, B, *small, pod("big-1", None, "4"), pod("big-2", None, "4"), pod("y-1", "b", "1", owner=None)]

    assert plan_for(*items, max_moves=2, seconds=2.0).moves == ()

    placed = pending_targets(plan_for(*items, max_moves=3, seconds=2.0))
    assert placed["big-1"] or placed["big-2"]
