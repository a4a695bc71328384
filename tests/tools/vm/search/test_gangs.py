"""Pending pods that depend on each other: gangs, and pods with an affinity to other pending pods."""

import json
from collections import Counter

import pytest

import allocenv
from allocenv.core.solving.clock import counted
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.output.files import write_plan
from allocenv.tools.vm.output.summary import summary_line
from allocenv.tools.vm.planner import plan_snapshot
from benchmarks.clusters.kubernetes_objects import HOST, ZONE, cluster, node, pod
from tests.reference.kubernetes_scheduler import POD_GROUP_LABEL, ReferenceScheduler
from tests.support.fuzz_kubernetes import refused_plan
from tests.support.kubernetes_clusters import REQUIRED
from tests.support.paths import DATA

CASES = DATA / "cases" / "vm"
OVERLOADED_TARGET = 143  # the seed of a drain whose only target is overloaded, but would take a pod without cores

# After one move, two pods of 3 cores fit. Without it, one does.
NODES = [node("a"), node("b"), node("c")]
RUNNING = [pod("x-1", "a", "2"), pod("y-1", "b", "2")]


def read(*items, allow=()):
    return read_kubernetes("x", json.dumps(cluster(*items)), allow)


def plan_for(*items, allow=()):
    """Return the plan, after the reference scheduler has accepted it."""
    with counted():
        planned = plan_snapshot(read(*items, allow=allow), seconds=0.2)

    plan = planned.document
    reference = ReferenceScheduler(cluster(*items))
    assert not any(reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves)
    assert not any(reference.place(entry.vm, entry.pm) for entry in plan.pending if entry.pm)
    assert reference.split_gangs() == []
    return planned


def placed(planned):
    return {entry.vm.removeprefix("default/") for entry in planned.document.pending if entry.pm}


def pod_group(name="job", **spec):
    return {"kind": "PodGroup", "metadata": {"name": name}, "spec": spec}


def gang(size, minimum, name="job", cpu="3", **spec):
    members = [pod(f"{name}-{i}", None, cpu, labels={POD_GROUP_LABEL: name}, spec=spec) for i in range(size)]
    return [*members, pod_group(name, minMember=minimum)]


def affinity(kind, app, key):
    return {kind: {REQUIRED: [{"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key}]}}


@pytest.mark.parametrize("case", ["gang_coscheduling", "gang_volcano"])
def test_no_pod_is_evicted_for_a_gang_that_cannot_start(case):
    with counted():
        plan = allocenv.plan("vm", CASES / f"{case}.json", seconds=1)

    assert plan.document.moves == ()
    assert plan.document.n_placed == 0
    assert not plan.is_complete
    assert plan.document.pending[0].reason.startswith("at most 10 of the 12 pending pods")
    assert "proven" not in str(plan)


WORKLOAD = {"podGroups": [{"name": "workers", "policy": {"gang": {"minCount": 2}}}]}
KOORDINATOR = "gang.scheduling.koordinator.sh"
LIGHTWEIGHT = "pod-group.scheduling.sigs.k8s.io"


@pytest.mark.parametrize(
    ("options", "definitions", "n_needed"),
    [
        ({"labels": {POD_GROUP_LABEL: "job"}}, [pod_group(minMember=2)], 1),
        ({"labels": {POD_GROUP_LABEL: "job"}}, [], 3),
        ({"labels": {f"{LIGHTWEIGHT}/name": "job", f"{LIGHTWEIGHT}/min-available": "3"}}, [], 2),
        ({"annotations": {"scheduling.k8s.io/group-name": "job"}}, [pod_group(minMember=3)], 2),
        ({"annotations": {"pod-group-name": "job"}}, [pod_group(minMember=2, subGroups=[{"name": "a"}])], 3),
        ({"annotations": {f"{KOORDINATOR}/name": "job", f"{KOORDINATOR}/min-available": "3"}}, [], 2),
        ({"annotations": {"yunikorn.apache.org/task-group-name": "a"}, "labels": {"applicationId": "job"}}, [], 3),
        ({"labels": {"kueue.x-k8s.io/pod-group-name": "job"}}, [], 3),
        (
            {"spec": {"schedulingGroup": {"podGroupName": "job"}}},
            [pod_group(schedulingPolicy={"gang": {"minCount": 3}})],
            2,
        ),
        (
            {"spec": {"workloadRef": {"name": "job", "podGroup": "workers"}}},
            [{"kind": "Workload", "metadata": {"name": "job"}, "spec": WORKLOAD}],
            1,
        ),
    ],
)
def test_a_gang_needs_its_minimum_less_the_members_that_run(options, definitions, n_needed):
    members = [pod(f"job-{i}", on, **options) for i, on in enumerate(["a", None, None, None])]
    snapshot = read(*NODES, *members, *definitions)

    assert [(len(entry.vms), entry.n_needed) for entry in snapshot.gangs] == [(3, n_needed)]
    assert "only runs together" in snapshot.pin_reasons["default/job-0"]


@pytest.mark.parametrize(("minimum", "n_placed"), [(2, 2), (3, 0), (4, 0)])
def test_a_gang_is_placed_if_its_minimum_fits(minimum, n_placed):
    plan = plan_for(*NODES, *RUNNING, *gang(3, minimum)).document

    assert plan.n_placed == n_placed
    assert len(plan.moves) == min(n_placed, 1)


def test_the_room_that_a_gang_cannot_use_goes_to_others():
    planned = plan_for(*NODES, *RUNNING, *gang(3, 3, "large", priority=9), *gang(2, 2, "small"))
    assert placed(planned) == {"small-0", "small-1"}


def test_of_two_gangs_that_compete_one_starts():
    planned = plan_for(*NODES, *gang(2, 2, "first"), *gang(2, 2, "second"))
    assert placed(planned) in ({"first-0", "first-1"}, {"second-0", "second-1"})


def test_pods_move_for_a_gang_of_another_scheduler_only_if_allowed():
    items = [*NODES, *gang(2, 2, schedulerName="volcano")]
    assert len(placed(plan_for(*items))) == 2

    plan = plan_for(*items, *RUNNING).document
    assert (plan.moves, plan.n_placed) == ((), 0)
    assert "would fit after 1 move" in plan.pending[0].reason

    assert len(placed(plan_for(*items, *RUNNING, allow=["other-schedulers"]))) == 2


def test_no_proof_covers_a_pod_that_is_not_planned_for():
    foreign = pod("foreign-1", None, spec={"schedulerName": "volcano"})

    assert "proven" in summary_line(plan_for(*NODES, pod("web-1", None)))
    assert "proven" not in summary_line(plan_for(*NODES, pod("web-1", None), foreign))
    assert "proven" not in summary_line(plan_for(*NODES, foreign))


def test_a_check_drops_the_moves_for_a_gang_that_has_lost_a_place(tmp_path):
    items = [*NODES, *RUNNING, *gang(2, 2)]
    plan = plan_for(*items).document
    assert check_plan(plan, read(*items))[1].pending == plan.pending

    write_plan(plan, tmp_path)
    for newer_items in ([*items, pod("new-1", "c", "2")], [*NODES, *RUNNING, *gang(1, 2)]):
        (tmp_path / "newer.json").write_text(json.dumps(cluster(*newer_items)))
        report = check_vm(tmp_path, tmp_path / "newer.json")
        assert (report.remainder.moves, report.remainder.n_placed, report.is_complete) == ((), 0, False)


def test_the_script_lets_the_members_of_a_gang_in_together():
    script = export_commands(plan_for(*NODES, *RUNNING, *gang(2, 2)).document, "kubectl")
    steps = [line.split()[0] for line in script.splitlines()[-7:]]

    assert steps == ["expect", "expect", "move", "join", "join", "await_joined", "finish"]


def test_pods_that_must_share_a_clique_get_the_one_with_room():
    with counted():
        plan = allocenv.plan("vm", CASES / "clique.json", seconds=1)

    assert plan.is_complete
    assert plan.document.moves == ()
    assert [entry.pm[0] for entry in plan.document.pending] == ["b", "b"]


def test_pods_move_to_make_room_in_one_domain():
    nodes = [node(f"{zone}{i}", labels={ZONE: zone}) for zone in "ab" for i in (1, 2)]
    running = [pod("x-1", "a1", "2"), pod("y-1", "b1", "2", owner=None)]
    spec = {"affinity": affinity("podAffinity", "llm", ZONE)}
    plan = plan_for(*nodes, *running, *(pod(f"llm-{i}", None, "4", labels={"app": "llm"}, spec=spec) for i in (1, 2)))

    assert {entry.pm for entry in plan.document.pending} == {"a1", "a2"}


def test_each_pod_follows_a_pending_pod_that_it_needs():
    """The example of Kubernetes' documentation: one cache on each node, and one web server beside each cache."""
    cache = {"affinity": affinity("podAntiAffinity", "cache", HOST)}
    web = {"affinity": affinity("podAntiAffinity", "web", HOST) | affinity("podAffinity", "cache", HOST)}
    specs = {"web": web, "cache": cache}
    pods = [pod(f"{app}-{i}", None, labels={"app": app}, spec=spec) for app, spec in specs.items() for i in range(3)]

    assert len(placed(plan_for(*NODES, *pods))) == 6


def test_pods_that_wait_for_each_other_stay_pending():
    """Neither is the first of its kind, so the scheduler starts neither."""
    pods = [
        pod(f"{app}-1", None, labels={"app": app}, spec={"affinity": affinity("podAffinity", other, HOST)})
        for app, other in (("hen", "egg"), ("egg", "hen"))
    ]
    assert placed(plan_for(*NODES, *pods)) == set()


@pytest.mark.slow
def test_the_reference_scheduler_accepts_the_plans_and_reasons_for_random_clusters():
    counts = Counter()
    assert [refusal for seed in (*range(12), OVERLOADED_TARGET) for refusal in refused_plan(seed, counts)] == []
    assert counts["pods of gangs placed"] > 0
