"""`allocenv check vm`: its report, its exit status and the repaired plan."""

import json
from dataclasses import replace

import pytest

import allocenv
from allocenv.tools.vm.output.files import read_plan, write_plan
from tests.support.paths import DATA

SNAPSHOT = DATA / "vm" / "bytedance.json"

HOLDS = 0
MOVE_FAILS = 1
INCOMPLETE = 3


def write_snapshot(folder, placement, b_status="ACTIVE"):
    """Write four machines with the VMs of `placement`, a mapping from VM to machine. The VM `large` has two cores."""
    vm_lines = [f"{vm},{pm},2,2" if vm == "large" else f"{vm},{pm},1,1" for vm, pm in placement.items()]
    (folder / "vms.csv").write_text("\n".join(["id,pm,cpu,memory_gib", *vm_lines]))
    (folder / "pms.csv").write_text(f"id,cpu,memory_gib,status\na,8,8,\nb,8,8,{b_status}\nc,8,8,\nd,8,8,\n")
    return folder


@pytest.fixture
def check(cli, tmp_path):
    """Return a function that checks the plan in the folder `plan` on a placement, and returns status and output."""

    def run(placement, *options, b_status="ACTIVE"):
        snapshot = write_snapshot(tmp_path, placement, b_status)
        status, out, _ = cli("check", "vm", "--plan", "plan", "--input", snapshot, *options)
        return status, out

    return run


@pytest.fixture
def drain_plan(tmp_path):
    """Write a plan that drains `a` by moving v, w and x to `b`."""
    snapshot = write_snapshot(tmp_path, {"v": "a", "w": "a", "x": "a"})
    plan = allocenv.plan("vm", snapshot, seconds=0.5, drain="a").document

    moves = tuple(replace(move, to_pm="b") for move in plan.moves)
    write_plan(replace(plan, moves=moves), tmp_path / "plan")


@pytest.fixture
def consolidation_plan(tmp_path):
    """Write a plan that empties `a` by moving v to `b`."""
    snapshot = write_snapshot(tmp_path, {"v": "a", "large": "b"})
    write_plan(allocenv.plan("vm", snapshot, seconds=0.5, objective="empty").document, tmp_path / "plan")


@pytest.fixture
def defragmentation_plan(tmp_path):
    plan = allocenv.plan("vm", SNAPSHOT, seconds=0.1).document
    write_plan(plan, tmp_path / "plan")
    return plan


def test_a_plan_holds_on_its_own_snapshot(cli, defragmentation_plan):
    status, out, _ = cli("check", "vm", "--plan", "plan/plan.json", "--input", SNAPSHOT)

    assert status == HOLDS
    assert out == "1 of 1 moves still hold; with those cpu:16 0.2558 -> 0.1070.\n"


def test_the_repaired_plan_drops_the_move_of_a_deleted_vm(cli, defragmentation_plan, tmp_path):
    deleted_vm = defragmentation_plan.moves[0].vm
    document = json.loads(SNAPSHOT.read_text())
    for cluster in document["cluster_list"]:
        cluster["vm_instance"] = [vm for vm in cluster["vm_instance"] if vm["instance_id"] != deleted_vm]
        cluster["other_requirement"]["deployment_set"] = []
    (tmp_path / "newer.json").write_text(json.dumps(document))

    status, out, _ = cli("check", "vm", "--plan", "plan", "--input", "newer.json", "--out", "repaired")

    assert status == HOLDS
    assert f"move 1: no longer needed: {deleted_vm} is not in newer.json" in out
    assert "0 of 0 moves still hold" in out
    assert read_plan(tmp_path / "repaired").moves == ()


def test_a_drain_is_done_if_its_vms_have_left_in_any_way(check, drain_plan):
    status, out = check({"v": "b", "w": "c"})  # v moved as planned, w elsewhere, and x was deleted

    assert status == HOLDS
    assert "1 done, 2 no longer needed, 0 of 0 moves still hold; with those 1 of 1" in out


def test_the_repaired_drain_moves_a_new_vm(check, drain_plan, tmp_path):
    status, out = check({"v": "b", "new": "a"}, "--out", "repaired")

    assert status == INCOMPLETE
    assert "a keeps new: it is not moved by the plan" in out
    assert [(move.vm, move.from_pm) for move in read_plan(tmp_path / "repaired").moves] == [("new", "a")]


def test_the_report_lists_a_second_move_of_a_vm_that_makes_room(cli, tmp_path):
    machines = ["id,cpu,memory_gib", "a,8,32", "b,8,32", "c,8,32"]
    vms = ["id,pm,cpu,memory_gib,group", "x,a,4,8,g", "y,a,2,8,", "z,c,4,8,"]
    (tmp_path / "pms.csv").write_text("\n".join(machines))
    (tmp_path / "vms.csv").write_text("\n".join(vms))
    allocenv.plan("vm", tmp_path, drain="a", seconds=0.2, out=tmp_path / "plan")
    (tmp_path / "vms.csv").write_text("\n".join([*vms, "rival,b,1,1,g"]))  # keeps x off b

    _, out, _ = cli("check", "vm", "--plan", "plan", "--input", tmp_path, "--out", "repaired")

    first, *added = read_plan(tmp_path / "repaired").moves
    assert first.vm in {move.vm for move in added}
    assert all(f"move {move.order} of the repaired plan: {move.vm} -> {move.to_pm}" in out for move in added)


def test_a_move_to_a_disabled_machine_fails(check, drain_plan):
    status, out = check({"v": "b", "x": "a"}, b_status="DISABLED")

    assert status == MOVE_FAILS
    assert "host disabled: b takes no VMs now" in out


def test_an_emptied_machine_with_a_new_vm_may_not_be_switched_off(check, consolidation_plan):
    status, _ = check({"v": "b", "large": "b"})
    assert status == HOLDS

    status, out = check({"v": "b", "large": "b", "new": "a"})
    assert status == INCOMPLETE
    assert "a keeps new: it is not moved by the plan" in out


def test_a_vm_stays_if_its_machine_cannot_become_empty_any_more(check, consolidation_plan, tmp_path):
    status, out = check({"v": "a", "large": "b", "new": "a"}, "--out", "repaired")

    assert status == INCOMPLETE
    assert "move 1: no longer needed: v can stay on a\n1 no longer needed, 0 of 0 moves still hold; " in out
    assert "a keeps new" in out
    assert "a keeps v" not in out
    assert not read_plan(tmp_path / "repaired").moves


def test_a_vm_whose_move_fails_is_named(check, consolidation_plan):
    status, out = check({"v": "a", "large": "b"}, b_status="DISABLED")

    assert status == MOVE_FAILS
    assert "a keeps v: it cannot move as planned" in out


@pytest.mark.parametrize("content", [None, "", "{}", '{"allocenv_plan": 2}', "[[["])
def test_an_unreadable_plan_gives_one_line(fails, tmp_path, content):
    if content is not None:
        (tmp_path / "plan.json").write_text(content)

    assert "plan.json: " in fails("check", "vm", "--plan", "plan.json", "--input", SNAPSHOT)


def test_exporting_needs_a_folder(fails):
    error = fails("check", "vm", "--plan", "plan.json", "--input", SNAPSHOT, "--export", "kubectl")
    assert "--export: requires --out" in error
