"""A plan says what has stopped it, and its repairs do not get in the way of a drain."""

import json

import pytest

import allocenv
from allocenv.utils.errors import InputError
from tests.support.paths import DATA

CASES = DATA / "cases" / "vm"


def plan_for(file, **options):
    return allocenv.plan("vm", file, seconds=0.2, **options)


def tables(folder, machines, vms):
    """Write a cluster whose machines and VMs differ only in their cores."""
    (folder / "pms.csv").write_text("\n".join(["id,cpu,memory_gib,price", *machines]))
    (folder / "vms.csv").write_text("\n".join(["id,pm,cpu,memory_gib,group", *vms]))
    return folder


def test_a_move_limit_that_is_in_the_way_is_named_with_one_that_would_do():
    report = str(plan_for(CASES / "many_pods.json"))

    assert "Nothing to be gained" not in report
    assert "--max-moves 50 is in the way. With --max-moves 60: 1 of 3 machines emptied with 60 moves." in report
    assert len(plan_for(CASES / "many_pods.json", max_moves=60).document.emptied) == 1


@pytest.mark.parametrize(
    ("options", "outcome"),
    [
        ({"objective": "cpu:8"}, "cpu:8"),
        ({"objective": "empty", "goal": 1}, "1 of 2 machines emptied"),
        ({"room": "cpu:8"}, "Room for 1 of 1"),
    ],
)
def test_the_move_limit_is_named_for_every_objective(tmp_path, options, outcome):
    vms = [f"{host}{index},{host},1,1," for host in "ab" for index in range(3)]
    folder = tables(tmp_path, ["a,8,64,", "b,8,64,"], vms)

    limit = plan_for(folder, max_moves=2, **options).planned.limit

    assert limit.startswith("--max-moves 2 is in the way. With --max-moves 3: ")
    assert outcome in limit


def test_the_move_limit_is_named_for_a_drain(tmp_path):
    vms = [f"{host}{index},{host},1,1," for host in "ab" for index in range(3)]
    folder = tables(tmp_path, ["a,8,64,", "b,8,64,", "c,8,64,"], [*vms, "large,c,8,1,"])

    assert "With --max-moves 3: 1 of 1 machines to drain" in plan_for(folder, max_moves=2, drain="c").planned.limit


@pytest.mark.parametrize("objective", ["balance", " 1*balance", "2*balance + balance", "balance + 0*cpu:4"])
def test_the_goal_for_balance_is_the_standard_deviation_that_the_report_shows(objective, tmp_path):
    """Each move takes 12.5 points off the 50%. As a variance, that is 0.25, which would be below the goal already."""
    folder = tables(tmp_path, ["a,8,8,", "b,8,8,"], [f"x{index},a,1,1," for index in range(8)])

    reached = plan_for(folder, objective=objective, goal=0.3)
    missed = plan_for(folder, objective=objective, goal=0.3, max_moves=1)

    assert "goes from 50.0% to 25.0% with 2 moves" in str(reached)
    assert "The goal was missed: the standard deviation is 37.5% after the plan, not 30.0%." in str(missed)


def test_a_sum_with_balance_takes_no_goal_since_that_would_be_a_variance(tmp_path):
    folder = tables(tmp_path, ["a,8,8,", "b,8,8,"], ["x,a,1,1,"])

    with pytest.raises(allocenv.UserError, match="--objective balance alone"):
        plan_for(folder, objective="balance + 0.01*empty", goal=0.3)


def test_the_curve_has_the_prices_of_a_plan_that_places_pending_vms(tmp_path):
    folder = tables(tmp_path, ["a,8,32,1", "b,8,32,1"], ["x,a,4,8,", "y,b,4,8,", "new,,8,8,"])

    plan_for(folder, out=tmp_path / "plan")

    lines = (tmp_path / "plan" / "curve.csv").read_text().splitlines()
    assert lines == ["moves,objective,price,disruption", "0,1,2,0", "1,0,1,1"]


def test_a_machine_without_a_price_is_not_taken_for_free(tmp_path):
    folder = tables(tmp_path, ["a,8,64,1", "b,8,64,"], ["x,a,1,1,", "y,b,1,1,"])

    with pytest.raises(InputError, match="line 3, column price: found '', expected a price, since other machines"):
        plan_for(folder)


def test_the_price_of_disruption_is_named_if_it_is_in_the_way(tmp_path):
    folder = tables(tmp_path, ["a,8,64,1", "b,8,64,1"], ["x,a,1,1,", "y,b,1,1,"])

    assert "--worth 5 is in the way. With --worth 0: 1 of 2 machines emptied" in str(plan_for(folder, worth=5))


def test_no_limit_is_blamed_where_more_moves_would_not_help(tmp_path):
    vms = [f"{host}{index},{host},2,1," for host in "ab" for index in range(3)]
    report = str(plan_for(tables(tmp_path, ["a,8,64,", "b,8,64,"], vms), max_moves=2, objective="empty"))

    assert "Nothing to be gained" in report
    assert "in the way" not in report


def test_the_pods_of_a_drained_node_repair_their_spread():
    plan = plan_for(CASES / "repair_blocks_drain.json", drain="n1", max_moves=1)

    assert [(move.from_pm, move.to_pm) for move in plan.document.moves] == [("n1", "n4"), ("n1", "n4")]
    assert [violation.repaired for violation in plan.document.violations] == [True]
    assert plan.is_complete


def test_a_repair_that_would_take_the_room_of_a_drain_is_made_after_it(tmp_path):
    """The repair prefers the empty machine b, which alone has room for `large`. It fits on c too."""
    machines = ["a,6,64,", "b,8,64,", "c,7,64,", "d,8,64,"]
    vms = ["one,a,2,1,twins", "two,a,2,1,twins", "other,c,5,1,", "large,d,8,1,"]
    plan = plan_for(tables(tmp_path, machines, vms), drain="d")

    assert [(move.from_pm, move.to_pm) for move in plan.document.moves] == [("d", "b"), ("a", "c")]
    assert [violation.repaired for violation in plan.document.violations] == [True]


def test_pods_with_shares_of_a_gpu_break_no_rule_and_stay():
    plan = plan_for(CASES / "shared_gpus_hami.json")

    assert not plan.document.violations
    assert not plan.document.moves
    assert "4 hold resources that only a device scheduler accounts for (nvidia.com/gpumem)" in str(plan)


def test_nothing_moves_unasked_to_nodes_whose_gpus_are_shared_by_annotations():
    plan = plan_for(CASES / "shared_gpus_kai.json")

    assert not plan.document.moves
    assert "only a device scheduler accounts for (gpu-fraction)" in str(plan)
    assert len(plan_for(CASES / "shared_gpus_kai.json", objective="empty").document.moves) == 1


def test_they_stay_under_the_default_scheduler_too(tmp_path):
    file = tmp_path / "cluster.json"
    file.write_text((CASES / "shared_gpus_hami.json").read_text().replace("hami-scheduler", "default-scheduler"))
    plan = plan_for(file, drain="g1")

    assert not plan.document.moves
    assert "chat-1 stays pending: it asks for nvidia.com/gpumem, which only a device scheduler" in str(plan)


def test_a_request_for_none_of_a_resource_keeps_no_pod_in_place(tmp_path):
    file = tmp_path / "cluster.json"
    snapshot = json.loads((CASES / "repair_blocks_drain.json").read_text())
    file.write_text(json.dumps(snapshot).replace('"requests": {', '"requests": {"nvidia.com/gpu": "0", '))

    assert plan_for(file, drain="n1").is_complete


def test_a_device_that_has_failed_is_still_a_broken_rule(tmp_path):
    snapshot = json.loads((CASES / "shared_gpus_hami.json").read_text())
    snapshot["items"][0]["status"]["allocatable"]["nvidia.com/gpu"] = "0"
    file = tmp_path / "cluster.json"
    file.write_text(json.dumps(snapshot))

    (violation,) = plan_for(file).document.violations
    assert violation.description.startswith("g1 has 0 nvidia.com/gpu")
