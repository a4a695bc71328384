"""`allocenv plan vm`: its files, its report, and one line for invalid input."""

import csv
import json
from pathlib import Path

import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.output.files import read_plan
from tests.support.paths import DATA

SAMPLES = DATA / "vm"
BYTEDANCE = SAMPLES / "bytedance.json"
SAMPLE_FILES = {"bytedance": "bytedance.json", "kubernetes": "kubernetes.json", "openb": "openb", "table": "table"}
QUICK = ("--seconds", "0.1")


@pytest.mark.slow
@pytest.mark.parametrize("name", SAMPLE_FILES)
@pytest.mark.parametrize("named", [False, True])
def test_every_snapshot_format_can_be_planned(cli, tmp_path, name, named):
    source = SAMPLES / SAMPLE_FILES[name]
    chosen = ("--format", name) if named else ()
    status, out, err = cli("plan", "vm", "--input", source, "--out", "here", *QUICK, *chosen)

    assert status == (3 if name == "kubernetes" else 0)  # its pending pod finds no room
    assert err == ""
    assert sorted(path.name for path in (tmp_path / "here").iterdir()) == [
        "before_after.png",
        "curve.csv",
        "plan.csv",
        "plan.json",
    ]

    plan = read_plan(tmp_path / "here" / "plan.json")
    assert all(verdict.legal for verdict in check_plan(plan, read_cluster(source))[0])

    with open(tmp_path / "here" / "curve.csv", newline="") as file:
        curve = [float(row["objective"]) for row in csv.DictReader(file)]
    assert curve == pytest.approx(plan.curve)

    message = {
        "kubernetes": "0 of 1 pending pods can be scheduled",
        "openb": "machines emptied with",
        "table": "machines emptied with",
    }
    assert message.get(name, f"{plan.before:.4f}") in out
    assert f"Written: {Path('here/plan.json')}" in out


@pytest.mark.slow
def test_the_report_gives_the_gain_and_the_reason(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, *QUICK)
    # Free on the active machines: 30, 34 and 43.5 cores, 5 chunks; then 34, 34 and 39.5, 6: 1 - 96 / 107.5.
    assert "goes from 0.2558 to 0.1070 with 1 move." in out
    assert "completes a free 16-core chunk" in out


@pytest.mark.slow
def test_the_export_style_must_match_the_format_of_the_snapshot(cli, fails):
    cli("plan", "vm", "--input", SAMPLES / "kubernetes.json", "--export", "kubectl", *QUICK)
    assert "kubectl" in Path("out/plan/commands.kubectl.txt").read_text()

    message = fails("plan", "vm", "--input", SAMPLES / "kubernetes.json", "--export", "openstack")
    assert "--export openstack: expected a snapshot of format openstack, got one of format kubernetes" in message

    message = fails("plan", "vm", "--input", SAMPLES / "table", "--export", "kubectl")
    assert "--export kubectl: expected a snapshot of format kubernetes, got one of format table" in message

    # OpenStack's commands need only names, which a table has.
    cli("plan", "vm", "--input", SAMPLES / "table", "--export", "openstack", *QUICK)
    assert "start migrate" in Path("out/plan/commands.openstack.txt").read_text()


@pytest.mark.slow
def test_the_table_can_be_left_out(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, "--no-table", *QUICK)
    assert "chunk" not in out


@pytest.mark.slow
def test_a_goal_that_is_already_met_needs_no_move(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, "--goal", "0.9", *QUICK)
    assert "The goal is met already: cpu:16 stays 0.2558. A plan without --goal may gain more." in out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--input", "missing.json"), "missing.json: there is no such file"),
        (("--input", "."), "content: found 'a folder without such files'"),
        (("--input", SAMPLES / "plan.json"), "content: found 'other JSON'"),
        (("--input", BYTEDANCE, "--format", "yaml"), "format: found 'yaml'"),
        (("--input", BYTEDANCE, "--format", "kubernetes"), "document.items"),
        (("--input", BYTEDANCE, "--objective", "cpu"), "Expected an objective such as"),
        (("--input", BYTEDANCE, "--objective", "gpu:1"), "one of cpu, memory, got 'gpu'"),
        (("--input", BYTEDANCE, "--objective", "cpu:0"), "chunk"),
        (("--input", BYTEDANCE, "--objective", "9" * 500), "Expected an objective such as"),
        (("--input", BYTEDANCE, "--seconds", "0"), "--seconds: expected a positive number"),
        (("--input", BYTEDANCE, "--seconds", "-1"), "--seconds: expected a positive number"),
        (("--input", BYTEDANCE, "--seconds", "nan"), "--seconds: expected a positive number"),
        (("--input", BYTEDANCE, "--goal", "nan"), "Expected a finite goal"),
        (("--input", BYTEDANCE, "--objective", "balance", "--goal", "5"), "--goal: expected a standard deviation"),
        (("--input", BYTEDANCE, "--max-moves", 10**12), "max_moves from 1 to"),
        (("--input", BYTEDANCE, "--export", "ssh"), "--export: expected one of kubectl"),
        (("--input", BYTEDANCE, "--out", __file__), "--out: expected a folder"),
    ],
)
def test_invalid_input_gives_one_line_and_no_file(fails, arguments, message):
    assert message in fails("plan", "vm", *arguments)


def test_a_broken_snapshot_is_one_line_that_names_the_place(fails, tmp_path):
    document = json.loads((BYTEDANCE).read_text())
    document["cluster_list"][0]["vm_instance"][1]["numa"][0]["cpu"] = -3
    broken = tmp_path / "broken.json"
    broken.write_text(json.dumps(document))

    assert "broken.json: document.cluster_list[0].vm_instance[1].numa[0].cpu: found -3" in fails(
        "plan", "vm", "--input", broken
    )


def test_a_generated_snapshot_can_be_planned(cli, tmp_path):
    status, out, _ = cli("data", "generate", "vm", "--out", "made.json", "--machines", 6)
    assert status == 0
    assert "6 machines" in out
    assert read_cluster(tmp_path / "made.json").n_pms == 6
    assert cli("plan", "vm", "--input", "made.json", *QUICK)[0] == 0
