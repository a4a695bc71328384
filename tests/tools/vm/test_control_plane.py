"""Plans made from the snapshots of a real Kubernetes control plane, and carried out there."""

import shutil
import signal
import subprocess

import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check import check_plan
from allocenv.tools.vm.export import TAINT, export_commands
from allocenv.tools.vm.planner import plan_snapshot
from benchmarks.control_plane import INSTALLED, PROGRAMS, control_plane, disruption_budget, wait_for, workload
from benchmarks.kubernetes_objects import ZONE, node

pytestmark = [
    pytest.mark.skipif(not INSTALLED, reason=f"needs {', '.join(PROGRAMS)}"),
    pytest.mark.xdist_group("control_plane"),
    pytest.mark.slow,
]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as plane:
        yield plane


@pytest.fixture
def plane(running):
    running.clear()
    return running


def planned(plane, allow=(), **options):
    """Return the plan for the cluster as it is now, and its script."""
    snapshot = read_cluster(plane.snapshot(plane.folder / "cluster.json"), allow=allow)
    plan = plan_snapshot(snapshot, seconds=0.5, **options).document
    (plane.folder / "commands").write_text(export_commands(plan, "kubectl"))
    return plan, plane.folder / "commands"


def nodes_of(plane, app):
    pods = [pod for pod in plane.pods() if "deletionTimestamp" not in pod["metadata"]]
    return sorted(pod["spec"].get("nodeName", "") for pod in pods if pod["metadata"]["labels"]["app"] == app)


def is_open(plane):
    return not any(one["spec"].get("taints") for one in plane.request("GET", "/api/v1/nodes")["items"])


def set_ready(plane, pod, ready):
    status = {"conditions": [{"type": "Ready", "status": str(ready)}]}
    plane.request("PATCH", f"/api/v1/namespaces/default/pods/{pod}/status", {"status": status})


def test_a_pending_pod_runs_after_the_script_which_can_be_run_again(plane):
    plane.create(node("a"), node("b"), workload("web", 2, "1500m"), disruption_budget("web", 1))
    plane.create(workload("big", 1, "3"))
    assert (nodes_of(plane, "web"), nodes_of(plane, "big")) == (["a", "b"], [""])
    plan, script = planned(plane)
    before = plane.pods()
    assert plane.run(script, DRY_RUN="1").returncode == 0
    assert plane.pods() == before
    for _ in range(2):
        done = plane.run(script)
        assert done.returncode == 0, done.stderr
        assert (nodes_of(plane, "web"), nodes_of(plane, "big")) == ([plan.moves[0].to_pm] * 2, [plan.pending[0].pm])
        assert is_open(plane)
    verdicts, _ = check_plan(plan, read_cluster(plane.snapshot(plane.folder / "after.json")))
    assert [verdict.done for verdict in verdicts] == [True]


def test_a_budget_that_has_closed_is_named_and_a_signal_opens_all_nodes(plane):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = planned(plane, drain_pms=["a"])
    plane.create(disruption_budget("web", 0))
    done = plane.run(script, PATIENCE="0")
    assert (done.returncode, "disruption budget" in done.stderr) == (1, True), done.stderr
    with subprocess.Popen(["bash", script], env=plane.env) as waiting:
        wait_for(lambda: not is_open(plane))
        waiting.send_signal(signal.SIGTERM)
    assert (waiting.returncode, nodes_of(plane, "web"), is_open(plane)) == (130, ["a"], True)


def test_a_signal_that_comes_while_nodes_are_being_closed_opens_them_all(plane, tmp_path):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = planned(plane, drain_pms=["a"])

    kubectl = tmp_path / "kubectl"
    kubectl.write_text(
        f'#!/bin/sh\ncase "$*" in *=:NoSchedule) kill -TERM "$SCRIPT_PID";; esac\nexec {shutil.which("kubectl")} "$@"\n'
    )
    kubectl.chmod(0o755)

    command = ["bash", "-c", 'SCRIPT_PID=$$ PATH=$1:$PATH exec bash "$0"', script, tmp_path]
    done = subprocess.run(command, env=plane.env, timeout=300)
    assert (done.returncode, nodes_of(plane, "web"), is_open(plane)) == (130, ["a"], True)


def test_no_pod_of_a_stateful_set_is_evicted_while_an_earlier_one_is_not_ready(plane):
    """Its controller would not make the replacement."""
    plane.create(node("a"), workload("db", 2, "3", "StatefulSet"))
    plane.create(node("b"))
    wait_for(lambda: nodes_of(plane, "db") == ["a", "b"])
    plane.create(node("c"))
    plan, script = planned(plane, drain_pms=["b"])
    assert [move.vm for move in plan.moves] == ["default/db-1"]
    set_ready(plane, "db-0", False)
    done = plane.run(script, READY="5", PATIENCE="0")
    assert (done.returncode, nodes_of(plane, "db"), "db-0" in done.stderr) == (1, ["a", "b"], True), done.stderr
    assert not planned(plane, drain_pms=["b"])[0].moves


def test_a_spread_that_honours_taints_holds_while_the_nodes_are_closed(plane):
    """The scheduler then sees the target alone, which is fewer than `minDomains`: it must hold no other such pod."""
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "minDomains": 2}
    spread |= {"nodeTaintsPolicy": "Honor", "labelSelector": {"matchLabels": {"app": "web"}}}
    nodes = [node(name, labels={ZONE: name[0]}) for name in ("a1", "a2", "b1", "b2")]
    plane.create(*nodes, workload("web", 4, "1", topologySpreadConstraints=[spread]))
    plane.create(node("a3", cpu="1", labels={ZONE: "a"}))
    done = plane.run(planned(plane, drain_pms=["a1"])[1])
    assert (done.returncode, nodes_of(plane, "web")) == (0, ["a2", "a3", "b1", "b2"]), done.stderr


def expect_refusal(plane, script, words):
    before, done = plane.pods(), plane.run(script, READY="1")
    assert (done.returncode, plane.pods() == before, words in done.stderr) == (1, True, True), done.stderr


def test_no_pod_is_evicted_whose_replacement_could_not_start(plane):
    plane.create(node("a"), workload("web", 1, "1"))
    plane.create(node("b"))
    _, script = planned(plane, drain_pms=["a"])
    for change, back, words in [
        ("cordon b", "uncordon b", "b is cordoned"),
        ("taint node b team=x:NoSchedule", "taint node b team-", "b has the taint team"),
        (f"taint node b {TAINT}=:NoSchedule", f"taint node b {TAINT}-", "another plan is running"),
        ("create quota q --hard=cpu=900m,pods=1", "delete quota q", "exceeded quota"),
        ("create quota q --hard=limits.cpu=9", "delete quota q", "must specify limits.cpu"),
    ]:
        plane.kubectl(*change.split())
        wait_for(lambda: all(one["status"] for one in plane.request("GET", "/api/v1/resourcequotas")["items"]))
        expect_refusal(plane, script, words)
        plane.kubectl(*back.split())
    plane.create({"kind": "ResourceQuota", "metadata": {"name": "just-full"}, "spec": {"hard": {"cpu": "1"}}})
    done = plane.run(script)
    assert (done.returncode, [pod["spec"]["nodeName"] for pod in plane.pods()]) == (0, ["b"]), done.stderr


def test_a_job_without_retries_and_a_stateful_set_with_a_new_template_stay(plane):
    job = workload("job", 1, "1", restartPolicy="Never") | {"apiVersion": "batch/v1", "kind": "Job"}
    db = workload("db", 1, "1", "StatefulSet")
    job["spec"], db["spec"]["updateStrategy"] = (
        {"backoffLimit": 0, "template": job["spec"]["template"]},
        {"type": "OnDelete"},
    )
    plane.create(node("a"), job, db)
    plane.kubectl("set", "resources", "statefulset/db", "--requests=cpu=6")
    plane.create(node("b"))
    said = plane.run(planned(plane, ["jobs"], drain_pms=["a"])[1], DRY_RUN="1").stdout
    assert all(words in said for words in ("backoffLimit", "another template", "2 refused")), said


def test_a_move_is_not_done_while_its_pod_is_not_ready_nor_a_drain_while_pods_stay(plane):
    plane.create(
        node("a"), workload("db", 1, "1", "StatefulSet"), workload("x", 1, "1", tolerations=[{"operator": "Exists"}])
    )
    plane.create(node("b"))
    plan, script = planned(plane, drain_pms=["a"])
    done = plane.run(script)
    assert (done.returncode, "these pods stay: default/x-" in done.stderr) == (3, True), done.stderr
    set_ready(plane, "db-0", False)
    expect_refusal(plane, script, "db-0 is on b, but not ready")
    verdicts, _ = check_plan(plan, read_cluster(plane.snapshot(plane.folder / "after.json")))
    assert [verdict.status for verdict in verdicts] == ["not ready"]


def test_the_scheduler_is_quoted_if_it_refuses_a_replacement(plane):
    plane.create(node("a", labels={"disk": "ssd"}), workload("web", 1, "1", nodeSelector={"disk": "ssd"}))
    plane.create(node("b", labels={"disk": "ssd"}))
    _, script = planned(plane, drain_pms=["a"])
    plane.kubectl("label", "node", "b", "disk-")
    done = plane.run(script, REFUSED="5")
    assert (done.returncode, "nodes are available" in done.stderr) == (1, True), done.stderr
    wait_for(lambda: nodes_of(plane, "web") == ["a"])
