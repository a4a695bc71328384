"""Plans made from the snapshots of a real Kubernetes control plane, and carried out there."""

import shutil
import signal
import subprocess
from dataclasses import replace

import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.output.export import TAINT, export_commands
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from benchmarks.clusters.kubernetes_objects import ZONE, node
from tests.support.control_plane import INSTALLED, PROGRAMS, control_plane, disruption_budget, wait_for, workload

pytestmark = [
    pytest.mark.skipif(not INSTALLED, reason=f"needs {', '.join(PROGRAMS)}"),
    pytest.mark.xdist_group("control_plane"),
    pytest.mark.slow,
    pytest.mark.kubernetes,
]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as plane:
        yield plane


@pytest.fixture
def plane(running):
    running.clear()
    return running


def plan_and_export(plane, allow=(), **options):
    """Return the plan for the cluster as it is now, and its script."""
    snapshot = read_cluster(plane.snapshot(plane.folder / "cluster.json"), allow=allow)
    plan = plan_snapshot(snapshot, PlanRequest(**options), seconds=0.5).document
    (plane.folder / "commands").write_text(export_commands(plan, "kubectl"))
    return plan, plane.folder / "commands"


def nodes_of(plane, app):
    pods = [pod for pod in plane.pods() if "deletionTimestamp" not in pod["metadata"]]
    return sorted(pod["spec"].get("nodeName", "") for pod in pods if pod["metadata"]["labels"]["app"] == app)


def is_open(plane):
    return not any(item["spec"].get("taints") for item in plane.request("GET", "/api/v1/nodes")["items"])


def set_ready(plane, pod, ready):
    status = {"conditions": [{"type": "Ready", "status": str(ready)}]}
    plane.request("PATCH", f"/api/v1/namespaces/default/pods/{pod}/status", {"status": status})


def test_a_pending_pod_runs_after_the_script_which_can_be_run_again(plane):
    plane.create(node("a"), node("b"), workload("web", 2, "1500m"), disruption_budget("web", 1))
    plane.create(workload("big", 1, "3"))

    assert nodes_of(plane, "web") == ["a", "b"]
    assert nodes_of(plane, "big") == [""]

    plan, script = plan_and_export(plane)
    before = plane.pods()

    assert plane.run(script, DRY_RUN="1").returncode == 0
    assert plane.pods() == before

    for _ in range(2):
        process = plane.run(script)
        assert process.returncode == 0, process.stderr
        assert nodes_of(plane, "web") == [plan.moves[0].to_pm] * 2
        assert nodes_of(plane, "big") == [plan.pending[0].pm]
        assert is_open(plane)

    verdicts, _ = check_plan(plan, read_cluster(plane.snapshot(plane.folder / "after.json")))
    assert [verdict.done for verdict in verdicts] == [True]


def test_new_pods_get_the_gpus_that_a_plan_for_fill_has_made_usable(plane):
    """This is the cluster of `stranded_gpus.json`, as Kubernetes' own scheduler fills it."""
    gpus = {"nvidia.com/gpu": "4"}
    plane.create(node("g3", "64", "512Gi", extra=gpus), workload("serve", 1, "48", memory="256Gi", limits=gpus))
    plane.create(*(node(name, "64", "512Gi", extra=gpus) for name in ("g1", "g2")))
    plane.create(workload("etl", 2, "60", memory="64Gi"))
    plane.create(node("c1", "64", "256Gi"), node("c2", "64", "256Gi"))
    assert nodes_of(plane, "etl") == ["g1", "g2"]

    plan, script = plan_and_export(plane, objective="fill")
    process = plane.run(script)

    assert (len(plan.moves), plan.gpus.before.stranded, plan.gpus.after.stranded) == (2, 8, 0)
    assert process.returncode == 0, process.stderr
    assert nodes_of(plane, "etl") == ["c1", "c2"]

    plane.create(workload("new", 2, "48", memory="256Gi", limits=gpus))
    assert nodes_of(plane, "new") == ["g1", "g2"]


def test_a_replica_may_take_the_room_in_place_of_the_planned_pod(plane):
    """No taint holds back pods that tolerate them all, so the scheduler decides which of the twins runs."""
    plane.create(node("a"), node("b"), workload("web", 2, "1500m"))
    plane.create(workload("big", 2, "3", tolerations=[{"operator": "Exists"}]))
    plan, script = plan_and_export(plane)
    placed, unplaced = plan.pending

    # The second run takes the other twin for the planned one, so one of the runs meets the wrong twin on the node.
    swapped = replace(plan, pending=(replace(placed, vm=unplaced.vm), replace(unplaced, vm=placed.vm)))
    first_run = plane.run(script)
    script.write_text(export_commands(swapped, "kubectl"))
    second_run = plane.run(script)

    assert (first_run.returncode, second_run.returncode) == (0, 0), first_run.stderr + second_run.stderr
    assert (first_run.stdout + second_run.stdout).count("in place of its replica") == 1
    assert nodes_of(plane, "big") == ["", placed.pm]


def test_a_disruption_budget_blocks_the_script_and_a_signal_reopens_all_nodes(plane):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = plan_and_export(plane, drain_pms=["a"])
    plane.create(disruption_budget("web", 0))
    process = plane.run(script, PATIENCE="0")

    assert process.returncode == 1, process.stderr
    assert "disruption budget" in process.stderr, process.stderr

    with subprocess.Popen(["bash", script], env=plane.env) as waiting:
        wait_for(lambda: not is_open(plane))
        waiting.send_signal(signal.SIGTERM)
    assert waiting.returncode == 130
    assert nodes_of(plane, "web") == ["a"]
    assert is_open(plane)


def test_a_signal_that_comes_while_nodes_are_being_closed_opens_them_all(plane, tmp_path):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = plan_and_export(plane, drain_pms=["a"])

    kubectl = tmp_path / "kubectl"
    kubectl.write_text(
        f'#!/bin/sh\ncase "$*" in *=:NoSchedule) kill -TERM "$SCRIPT_PID";; esac\nexec {shutil.which("kubectl")} "$@"\n'
    )
    kubectl.chmod(0o755)

    command = ["bash", "-c", 'SCRIPT_PID=$$ PATH=$1:$PATH exec bash "$0"', script, tmp_path]
    process = subprocess.run(command, env=plane.env, timeout=300)

    assert process.returncode == 130
    assert nodes_of(plane, "web") == ["a"]
    assert is_open(plane)


def test_no_pod_of_a_stateful_set_is_evicted_while_an_earlier_one_is_not_ready(plane):
    """Its controller would not make the replacement."""
    plane.create(node("a"), workload("db", 2, "3", "StatefulSet"))
    plane.create(node("b"))
    wait_for(lambda: nodes_of(plane, "db") == ["a", "b"])
    plane.create(node("c"))
    plan, script = plan_and_export(plane, drain_pms=["b"])

    assert [move.vm for move in plan.moves] == ["default/db-1"]

    set_ready(plane, "db-0", False)
    process = plane.run(script, READY="5", PATIENCE="0")

    assert process.returncode == 1, process.stderr
    assert nodes_of(plane, "db") == ["a", "b"], process.stderr
    assert "db-0" in process.stderr, process.stderr
    assert not plan_and_export(plane, drain_pms=["b"])[0].moves


def test_a_spread_that_honours_taints_holds_while_the_nodes_are_closed(plane):
    """The scheduler then sees the target alone, which is fewer than `minDomains`: it must hold no other such pod."""
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "minDomains": 2}
    spread |= {"nodeTaintsPolicy": "Honor", "labelSelector": {"matchLabels": {"app": "web"}}}
    nodes = [node(name, labels={ZONE: name[0]}) for name in ("a1", "a2", "b1", "b2")]
    plane.create(*nodes, workload("web", 4, "1", topologySpreadConstraints=[spread]))
    plane.create(node("a3", cpu="1", labels={ZONE: "a"}))
    process = plane.run(plan_and_export(plane, drain_pms=["a1"])[1])

    assert process.returncode == 0, process.stderr
    assert nodes_of(plane, "web") == ["a2", "a3", "b1", "b2"], process.stderr


def expect_refusal(plane, script, words):
    before = plane.pods()
    process = plane.run(script, READY="1")

    assert process.returncode == 1, process.stderr
    assert plane.pods() == before, process.stderr
    assert words in process.stderr, process.stderr


def test_no_pod_is_evicted_whose_replacement_could_not_start(plane):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = plan_and_export(plane, drain_pms=["a"])

    for change, undo, words in [
        ("cordon b", "uncordon b", "b is cordoned"),
        ("taint node b team=x:NoSchedule", "taint node b team-", "b has the taint team"),
        (f"taint node b {TAINT}=:NoSchedule", f"taint node b {TAINT}-", "another plan is running"),
        ("create quota q --hard=cpu=900m,pods=1", "delete quota q", "exceeded quota"),
        ("create quota q --hard=limits.cpu=9", "delete quota q", "must specify limits.cpu"),
    ]:
        plane.kubectl(*change.split())
        wait_for(lambda: all(item["status"] for item in plane.request("GET", "/api/v1/resourcequotas")["items"]))
        expect_refusal(plane, script, words)
        plane.kubectl(*undo.split())

    plane.create({"kind": "ResourceQuota", "metadata": {"name": "just-full"}, "spec": {"hard": {"cpu": "1"}}})
    process = plane.run(script)

    assert process.returncode == 0, process.stderr
    assert [pod["spec"]["nodeName"] for pod in plane.pods()] == ["b"], process.stderr


def test_a_job_without_retries_and_a_stateful_set_with_a_new_template_stay(plane):
    job = workload("job", 1, "1", restartPolicy="Never") | {"apiVersion": "batch/v1", "kind": "Job"}
    db = workload("db", 1, "1", "StatefulSet")
    job["spec"] = {"backoffLimit": 0, "template": job["spec"]["template"]}
    db["spec"]["updateStrategy"] = {"type": "OnDelete"}
    plane.create(node("a"), job, db)
    plane.kubectl("set", "resources", "statefulset/db", "--requests=cpu=6")
    plane.create(node("b"))
    output = plane.run(plan_and_export(plane, ["jobs"], drain_pms=["a"])[1], DRY_RUN="1").stdout

    assert all(words in output for words in ("backoffLimit", "another template", "2 refused")), output


def test_a_move_is_not_done_while_its_pod_is_not_ready_nor_a_drain_while_pods_stay(plane):
    plane.create(
        node("a"), workload("db", 1, "1", "StatefulSet"), workload("x", 1, "1", tolerations=[{"operator": "Exists"}])
    )
    plane.create(node("b"))
    plan, script = plan_and_export(plane, drain_pms=["a"])
    process = plane.run(script)

    assert process.returncode == 3, process.stderr
    assert "these pods stay: default/x-" in process.stderr, process.stderr

    set_ready(plane, "db-0", False)
    expect_refusal(plane, script, "db-0 is on b, but not ready")
    verdicts, _ = check_plan(plan, read_cluster(plane.snapshot(plane.folder / "after.json")))

    assert [verdict.status for verdict in verdicts] == ["not ready"]


def test_the_scheduler_is_quoted_if_it_refuses_a_replacement(plane):
    plane.create(node("a", labels={"disk": "ssd"}), workload("web", 1, "1", nodeSelector={"disk": "ssd"}))
    plane.create(node("b", labels={"disk": "ssd"}))
    _, script = plan_and_export(plane, drain_pms=["a"])
    plane.kubectl("label", "node", "b", "disk-")
    process = plane.run(script, REFUSED="5")

    assert process.returncode == 1, process.stderr
    assert "nodes are available" in process.stderr, process.stderr

    wait_for(lambda: nodes_of(plane, "web") == ["a"])
