"""The exported script, run by the real kubectl against a toy API server, which can fail as real ones rarely do."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.plan.document import Move, Pending, Plan
from tests.support.toy_kubernetes import ToyKubernetes

pytestmark = [
    pytest.mark.slow,
    pytest.mark.kubernetes,
    pytest.mark.posix("bash"),
    pytest.mark.skipif(not shutil.which("kubectl"), reason="needs kubectl"),
]

SHORT_SLEEP = "sleep() { command sleep 0.05; }\n"  # the toy server answers at once


def move(order: int, pod: str, source: str, target: str) -> Move:
    return Move(order, f"default/{pod}", source, (0,), target, (0,), {"cpu": 1000}, 0.0, "why", order)


def run(server: ToyKubernetes, plan: Plan, folder: Path, **settings: str) -> subprocess.CompletedProcess[str]:
    """Carry the plan out as an operator would."""
    cluster = {"name": "toy", "cluster": {"server": server.address}}
    context = {"name": "toy", "context": {"cluster": "toy", "user": "toy"}}
    config = {"clusters": [cluster], "contexts": [context], "users": [{"name": "toy", "user": {}}]}
    (folder / "config").write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))
    (folder / "commands.txt").write_text(SHORT_SLEEP + export_commands(plan, "kubectl"))
    places = {"KUBECONFIG": str(folder / "config"), "HOME": str(folder)}
    env = {**os.environ, **places, "CONTEXT": "toy", "READY": "60", **settings}
    command = ["bash", str(folder / "commands.txt")]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=120, check=False)


PLAN = Plan(
    "x",
    "pending",
    (1.0, 1.0, 0.0),
    (move(1, "web-a", "n1", "n2"), move(2, "db-b", "n1", "n3")),
    pending=(Pending("default/big-1", "n1", "", {"cpu": 4000}),),
)
WAITING = {"web-a": "n1", "db-b": "n1", "big-1": "", "x-1": "n2", "x-2": "n3"}  # big-1 fits nowhere before the moves
SIZES = {"big": 4}


def test_every_pod_lands_where_the_plan_wants_it_and_all_nodes_are_open_again(tmp_path: Path) -> None:
    # n4 is the emptiest: unsteered, both replacements would go there.
    others = {"x-1": "n2", "x-2": "n2", "x-3": "n3", "x-4": "n3", "x-5": "n4"}
    server = ToyKubernetes(["n1", "n2", "n3", "n4"], {"web-a": "n1", "db-b": "n1", "big-1": "", **others}, cores=SIZES)
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 0, process.stderr
    assert {pod["owner"]: pod["node"] for pod in server.pods.values() if pod["owner"] != "x"} == {
        "web": "n2",
        "db": "n3",
        "big": "n1",
    }
    assert server.taints == {"n1": [], "n2": [], "n3": [], "n4": []}
    assert process.stdout.endswith("All moves are made.\n")

    second_run = run(server, PLAN, tmp_path)
    assert server.evicted == ["web-a", "db-b"]  # and nothing more
    assert second_run.returncode == 0
    assert second_run.stdout.count("there already") == 2

    for pod in server.pods.values():  # as if somebody else had replaced them
        pod["tolerations"] = []

    second_run = run(server, PLAN, tmp_path)
    assert second_run.returncode == 2
    assert "All moves are made" not in second_run.stdout
    assert "a pod of the plan is gone" in second_run.stderr
    assert "allocenv check vm --plan" in second_run.stderr


def test_a_blocked_eviction_and_a_dry_run_change_nothing(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], WAITING, budgets={"web": 0}, cores=SIZES)
    refused = run(server, PLAN, tmp_path, PATIENCE="0")

    assert refused.returncode == 1
    assert "default/web-a may not be evicted" in refused.stderr

    dry_run = run(server, PLAN, tmp_path, DRY_RUN="1")
    assert dry_run.returncode == 1
    assert "REFUSED: default/web-a" in dry_run.stdout
    assert "may be evicted: default/db-b" in dry_run.stdout  # the trial goes on
    assert dry_run.stdout.endswith("1 refused, 0 gone; nothing was changed.\n")

    server.budgets = {}
    dry_run = run(server, PLAN, tmp_path, DRY_RUN="1")

    assert dry_run.returncode == 0, dry_run.stderr
    assert server.evicted == []
    assert server.taints == {"n1": [], "n2": [], "n3": []}


def test_a_pod_that_is_elsewhere_by_now_stops_the_plan(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], {"web-a": "n3", "db-b": "n1"})
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 1
    assert "default/web-a is on n3, not on n1; make a new plan" in process.stderr
    assert server.evicted == []


@pytest.mark.parametrize(
    ("broken", "context", "dry_run", "message"),
    [
        ("GET /api/v1/pods", "toy", "", "pods of all namespaces"),
        ("GET .*/pods/web-a", "toy", "", "default/web-a cannot be read"),
        ("-", "typo", "1", "does not answer"),
    ],
)
def test_a_server_error_is_not_mistaken_for_a_deleted_pod(
    tmp_path: Path, broken: str, context: str, dry_run: str, message: str
) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], {"web-a": "n1", "db-b": "n1"})
    server.broken = broken
    process = run(server, PLAN, tmp_path, CONTEXT=context, DRY_RUN=dry_run)

    assert process.returncode == 1, process.stderr
    assert message in process.stderr, process.stderr
    assert "All moves" not in process.stdout


def test_the_script_refuses_a_cluster_without_the_nodes_of_the_plan(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "m3"], {"web-a": "n1", "db-b": "n1"})
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 1
    assert "has no node n3" in process.stderr
    assert server.evicted == []


def test_no_pod_is_evicted_while_another_node_is_open(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3", "n4"], {"web-a": "n1", "db-b": "n1"})
    server.broken = "PATCH .*/n4"
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 1
    assert server.evicted == []
    assert "could not be closed" in process.stderr
    assert server.taints == {"n1": [], "n2": [], "n3": [], "n4": []}


def test_the_script_waits_for_a_budget_that_closes_after_the_dry_run(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], WAITING, cores=SIZES)
    server.surprises = 1
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 0, process.stderr
    assert server.evicted == ["web-a", "db-b"]


def test_pending_pods_do_not_take_room_that_the_plan_needs(tmp_path: Path) -> None:
    # The room that z-1 leaves on n2 is for y-1, whose room is for p-1; r-1 has waited longer than both.
    pods = {"r-1": "", "p-1": "", "y-1": "n1", "x-1": "n2", "z-1": "n2", "b-1": "n3"}
    server = ToyKubernetes(["n1", "n2", "n3"], pods, cores={"r": 3, "p": 4, "y": 3, "z": 2, "b": 2})
    moves = (move(1, "z-1", "n2", "n3"), move(2, "y-1", "n1", "n2"))
    placed = (Pending("default/p-1", "n1", "", {"cpu": 4000}), Pending("default/r-1", None, "no room"))
    process = run(server, Plan("x", "pending", (2.0, 2.0, 1.0), moves, pending=placed), tmp_path)

    assert process.returncode == 0, process.stderr
    assert {pod["owner"]: pod["node"] for pod in server.pods.values()} == {
        "r": "",
        "p": "n1",
        "y": "n2",
        "x": "n2",
        "z": "n3",
        "b": "n3",
    }


def test_each_pending_pod_gets_its_planned_node(tmp_path: Path) -> None:
    # Unsteered, the small one would take the large room.
    server = ToyKubernetes(["n1", "n2"], {"s-1": "", "l-1": "", "x-1": "n1", "y-1": "n2"}, cores={"l": 3, "y": 3})
    placed = (Pending("default/s-1", "n2", "", {"cpu": 1000}), Pending("default/l-1", "n1", "", {"cpu": 3000}))
    process = run(server, Plan("x", "pending", (0.0,), (), pending=placed), tmp_path)

    assert process.returncode == 0, process.stderr
    assert server.pods["s-1"]["node"] == "n2"
    assert server.pods["l-1"]["node"] == "n1"


def test_a_pod_that_finds_no_room_is_named_and_no_success_is_claimed(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1"], {"l-1": "", "x-1": "n1"}, cores={"l": 4})
    placed = (Pending("default/l-1", "n1", "", {"cpu": 4000}),)
    process = run(server, Plan("x", "pending", (0.0,), (), pending=placed), tmp_path, READY="0")

    assert process.returncode == 1
    assert "All moves" not in process.stdout
    assert "still wait for a node: default/l-1" in process.stderr
    assert server.taints == {"n1": []}


def test_no_pod_is_evicted_whose_target_has_filled_up(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], {"web-a": "n1", "db-b": "n1", "new-1": "n2"}, cores={"new": 4})
    process = run(server, PLAN, tmp_path, READY="0")

    assert process.returncode == 1
    assert server.evicted == []
    assert "n2 has no room for it" in process.stderr


def test_an_eviction_whose_answer_is_lost_counts(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], WAITING, cores=SIZES)
    server.lost = True
    process = run(server, PLAN, tmp_path)

    assert process.returncode == 0, process.stderr
    assert server.evicted == ["web-a", "db-b"]


def test_a_detour_passes_the_dry_run_and_is_made_once(tmp_path: Path) -> None:
    server = ToyKubernetes(["n1", "n2", "n3"], {"web-a": "n1"})
    plan = Plan("x", "empty", (0.0,) * 3, (move(1, "web-a", "n1", "n2"), move(2, "web-a", "n2", "n3")))

    for dry_run in ("1", "", ""):
        process = run(server, plan, tmp_path, DRY_RUN=dry_run)
        assert process.returncode == 0, process.stdout + process.stderr

    assert server.evicted == ["web-a", "web-new1"]
    assert server.pods["web-new2"]["node"] == "n3"


def test_a_gang_is_let_in_together_and_nothing_is_evicted_once_a_member_is_gone(tmp_path: Path) -> None:
    members = tuple(Pending(f"default/job-{i}", f"n{i}", "", {"cpu": 4000}, gang="default/job") for i in (1, 2))
    plan = Plan("x", "pending", (2.0, 0.0), (move(1, "web-a", "n1", "n3"),), pending=members)

    def server_with(pods: dict[str, str]) -> ToyKubernetes:
        server = ToyKubernetes(["n1", "n2", "n3"], {"web-a": "n1", "x-1": "n3", **pods}, cores={"job": 4})
        server.gangs = {"job": 2}
        return server

    server = server_with({"job-1": "", "job-2": ""})
    process = run(server, plan, tmp_path, REFUSED="5")

    assert process.returncode == 0, process.stderr
    assert [server.pods[name]["node"] for name in ("job-1", "job-2")] == ["n1", "n2"]
    assert not any(server.taints.values())

    server = server_with({"job-1": ""})
    assert run(server, plan, tmp_path).returncode == 2
    assert server.evicted == []
