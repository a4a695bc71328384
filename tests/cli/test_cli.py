"""The command line as a user meets it: files in, files out, and one clear line where something is wrong."""

import csv
import json
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import typer

from allocenv.cli.app import app
from allocenv.evaluation.result_files import read_results
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check import check_plan
from allocenv.tools.vm.files import read_plan
from tests.support.paths import DATA

SAMPLES = DATA / "vm"
BYTEDANCE = SAMPLES / "bytedance.json"
SAMPLE_FILES = {"bytedance": "bytedance.json", "kubernetes": "kubernetes.json", "openb": "openb", "table": "table"}
QUICK = ("--seconds", "0.1")


@pytest.mark.parametrize("name", SAMPLE_FILES)
@pytest.mark.parametrize("named", [False, True])
def test_a_plan_is_made_of_every_format(cli, tmp_path, name, named):
    source = SAMPLES / SAMPLE_FILES[name]
    chosen = ("--format", name) if named else ()
    status, out, err = cli("plan", "vm", "--input", source, "--out", "here", *QUICK, *chosen)
    assert (status, err) == (3 if name == "kubernetes" else 0, "")  # its pending pod finds no room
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
    told = {
        "kubernetes": "0 of 1 pending pods can be scheduled",
        "openb": "machines emptied by",
        "table": "machines emptied by",
    }
    assert told.get(name, f"{plan.before:.4f}") in out
    assert "Written: here/plan.json" in out


def test_a_plan_says_what_it_does_and_why(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, *QUICK)
    # Free on the active machines: 30, 34 and 43.5 cores, 5 chunks; then 34, 34 and 39.5, 6: 1 - 96 / 107.5.
    assert "0.2558 -> 0.1070 by 1 move;" in out
    assert "completes a free 16-core chunk" in out


def test_a_plan_is_exported_for_the_system_that_its_snapshot_is_of(cli, fails):
    cli("plan", "vm", "--input", SAMPLES / "kubernetes.json", "--export", "kubectl", *QUICK)
    assert "kubectl" in Path("out/plan/commands.kubectl.txt").read_text()
    told = fails("plan", "vm", "--input", SAMPLES / "kubernetes.json", "--export", "openstack")
    assert "--export openstack: expected a snapshot of format openstack, got one of format kubernetes" in told
    told = fails("plan", "vm", "--input", SAMPLES / "table", "--export", "kubectl")
    assert "--export kubectl: expected a snapshot of format kubernetes, got one of format table" in told

    # OpenStack's commands need only names, which a table has.
    cli("plan", "vm", "--input", SAMPLES / "table", "--export", "openstack", *QUICK)
    assert "start migrate" in Path("out/plan/commands.openstack.txt").read_text()


def test_the_table_can_be_left_out(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, "--no-table", *QUICK)
    assert "chunk" not in out


def test_a_goal_is_reached_with_as_few_moves(cli):
    _, out, _ = cli("plan", "vm", "--input", BYTEDANCE, "--goal", "0.9", *QUICK)
    assert "Nothing to be gained: cpu:16 stays 0.2558" in out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--input", "missing.json"), "missing.json: file: found 'No such file"),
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
        (("--input", BYTEDANCE, "--max-moves", 10**12), "max_moves from 1 to"),
        (("--input", BYTEDANCE, "--export", "ssh"), "--export: expected one of kubectl"),
        (("--input", BYTEDANCE, "--out", __file__), "--out: expected a folder"),
    ],
)
def test_a_plan_that_cannot_be_made_is_one_line_and_no_file(fails, arguments, message):
    assert message in fails("plan", "vm", *arguments)


def test_a_broken_snapshot_is_one_line_that_names_the_place(fails, tmp_path):
    document = json.loads((BYTEDANCE).read_text())
    document["cluster_list"][0]["vm_instance"][1]["numa"][0]["cpu"] = -3
    broken = tmp_path / "broken.json"
    broken.write_text(json.dumps(document))
    assert "broken.json: document.cluster_list[0].vm_instance[1].numa[0].cpu: found -3" in fails(
        "plan", "vm", "--input", broken
    )


@pytest.mark.parametrize(
    "arguments",
    [
        ("plan", "vm"),
        ("plan", "vm", "--input", "x", "--max-moves", 0),
        ("plan", "vm", "--input", "x", "--seed", -1),
        ("plan", "vm", "--input", "x", "--seconds", "5s"),
        ("plan", "pods"),
        ("evaluate", "vm", "--limit", 0),
        ("evaluate", "mv"),
        ("nonsense",),
    ],
)
def test_wrong_usage_is_told_apart_from_wrong_data(cli, tmp_path, arguments):
    status, _, err = cli(*arguments)
    assert status == 2
    assert "Usage: " in err
    assert list(tmp_path.iterdir()) == []


def test_list_names_problems_and_agents(cli):
    status, out, _ = cli("list")
    assert status == 0
    assert "allocenv/VMRescheduling-v1" in out
    assert "two_stage" in out


def test_list_of_a_problem_names_its_solvers_and_instance_sets(cli):
    status, out, _ = cli("list", "vm")
    assert status == 0
    assert "greedy (quick), annealing (anytime), exact (exact)" in out
    assert "default" in out


def test_data_says_what_is_there(cli, monkeypatch, tmp_path):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path / "nowhere"))
    status, out, _ = cli("data")
    assert status == 0
    assert f"Data folder: {tmp_path / 'nowhere'}" in out
    assert re.search(r"vm +medium .*Apache-2.0 +no", out)
    assert max(map(len, out.splitlines()[:-2])) <= 100


def test_evaluate_compares_and_writes_what_it_shows(cli, tmp_path):
    arguments = ("evaluate", "vm", "--instances", "test", "--limit", "1", "--against", "greedy", "--out", "figures")
    status, out, _ = cli(*arguments)
    assert status == 0
    assert "vm, default-v1: 1 instance; fragment rate, lower is better" in " ".join(out.split())
    table = (tmp_path / "figures" / "table.md").read_text()
    assert f"`allocenv {' '.join(arguments)}`; 1 instance, 95 %" in table
    with open(tmp_path / "figures" / "rows.csv", newline="") as file:
        (row,) = csv.DictReader(file)
    assert row["method"] == "greedy"
    assert row["legal"] == "True"
    assert 0 < float(row["objective"]) < float(row["start"])


def test_the_same_evaluation_again_finds_the_same_in_any_number_of_processes(cli, tmp_path):
    arguments = ("evaluate", "vm", "--limit", 2, "--set", "n_pms=12", "--set", "max_moves=5", "--seconds", 0.1)
    for out, others in (("one", ()), ("again", ()), ("two", ("--processes", 2))):
        assert cli(*arguments, "--out", out, *others)[0] == 0
    found = [read_results(tmp_path / out) for out in ("one", "again", "two")]
    timeless = [[replace(row, wall=0, cpu=0, peak_mb=0) for row in each.rows] for each in found]
    assert timeless[0] == timeless[1] == timeless[2]
    assert found[0].fingerprints == found[1].fingerprints == found[2].fingerprints
    assert sorted({row.limit for row in found[0].rows}) == pytest.approx([0.001, 0.01, 0.1])
    assert found[0].instances == "test-v1"  # whose clusters have 12 machines, unlike those of the default set


def test_compare_shows_what_evaluations_wrote(cli, fails, tmp_path):
    quick = ("evaluate", "vm", "--limit", 1, "--set", "n_pms=12", "--set", "max_moves=3", "--against", "greedy,random")
    cli(*quick, "--out", "found")
    status, out, _ = cli("compare", "found", "--markdown", "all.md", "--reference", "random")
    assert status == 0
    assert "differences to random" in " ".join(out.split())
    assert "greedy" in (tmp_path / "out" / "report.html").read_text()
    table = (tmp_path / "found" / "table.md").read_text()
    assert "## vm: test" in (tmp_path / "all.md").read_text()
    assert "difference to random" in (tmp_path / "all.md").read_text()
    assert "difference to greedy" in table
    assert "--reference: expected one of greedy, random" in fails("compare", "found", "--reference", "who")
    assert "results.json" in fails("compare", "nowhere")


def test_options_of_the_comparison_on_instances_mean_that_one_in_every_problem(cli):
    for problem in ("storage", "budget"):
        status, out, _ = cli("evaluate", problem, "--against", "random", "--limit", 1)
        assert status == 0
        assert re.search(rf"{problem}, default-v\d+: 1 instance", out)


def test_the_help_of_an_evaluation_shows_every_option_that_it_takes(cli):
    for problem, replay_option in (("budget", "--rules"),):
        _, out, _ = cli("evaluate", problem, "--help")
        assert all(f"\n  {option}" in out for option in (replay_option, "--agent", "--against", "--seeds"))


def test_an_evaluation_animates_its_best_plan(cli, tmp_path):
    from PIL import Image

    small = ("--set", "n_pms=12", "--set", "max_moves=5", "--limit", 1, "--against", "greedy")
    assert cli("evaluate", "vm", *small, "--animate", "--out", "here")[0] == 0
    with Image.open(tmp_path / "here" / "episode.gif") as film:
        assert 2 <= film.n_frames <= 6
        assert min(film.size) > 100


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("vm", "--instances", "nonsense"), "Expected an instance set, one of default"),
        (("vm", "--against", "nonsense", "--limit", 1), "--against: expected names among "),
        (("vm", "--against", ",", "--limit", 1), "or all; got none"),
        (("vm", "--agent", "nowhere", "--limit", 1), "nowhere: expected a run folder"),
        (("vm", "--set", "foo=1"), "vm: params.foo: found 1, expected a key in [params] among"),
        (("vm", "--set", "n_pms=many"), "vm: params.n_pms: found 'many', expected a whole number"),
        (("vm", "--set", "n_pms"), "key=value"),
        (("vm", "--set", "source=3"), "vm: params.source: found 3"),
        (("vm", "--set", "objective=cpu"), "Expected an objective such as"),
        (("vm", "--seconds", 0), "--seconds: expected a positive number"),
        (("vm", "--seconds", "nan"), "--seconds: expected a positive number"),
    ],
)
def test_an_evaluation_that_cannot_be_made_is_one_line(fails, arguments, message):
    assert message in fails("evaluate", *arguments)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (None, "config.toml: file: found 'No such file"),
        ("problem = ", "config.toml: the file"),
        ('problem = "vm"\nagent = "pop"', "did you mean `ppo`?"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nn_pms = 0', "n_pms from 1 to"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nobjective = "disk:1"', "one of cpu, memory, got 'disk'"),
        ('problem = "vm"\nagent = "ppo"\n[params]\nsource = "nowhere.json"', "Expected a source among"),
        ('problem = "vm"\nagent = "ppo"\n[train]\ndevice = "abacus"', "expected a device such as cpu"),
    ],
)
def test_a_training_that_cannot_begin_is_one_line_and_no_run(fails, tmp_path, text, message):
    if text is not None:
        (tmp_path / "config.toml").write_text(text)
    assert message in fails("train", "config.toml")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("list", "mv"), "did you mean `vm`?"),
        (("export", "weights", "nowhere", "--name", "x"), "nowhere"),
        (("data", "generate", "vm", "--out", "x.json", "--kind", "odd"), "--kind: expected one of calibrated"),
    ],
)
def test_what_is_not_there_is_one_line(fails, arguments, message):
    assert message in fails(*arguments)


def test_what_is_generated_can_be_planned_for(cli, tmp_path):
    status, out, _ = cli("data", "generate", "vm", "--out", "made.json", "--machines", 6)
    assert status == 0
    assert "6 PMs" in out
    assert read_cluster(tmp_path / "made.json").n_pms == 6
    assert cli("plan", "vm", "--input", "made.json", *QUICK)[0] == 0


def commands(command, path=()):
    """Every command and group of the program, by its words."""
    yield path
    for name in command.list_commands(None) if hasattr(command, "list_commands") else ():
        yield from commands(command.get_command(None, name), (*path, name))


SLOW_TO_LOAD = {"matplotlib", "numba", "optuna", "ortools", "pandas", "ray", "scipy", "stable_baselines3", "torch"}


def test_no_option_has_two_names():
    for words in commands(typer.main.get_command(app)):
        command = typer.main.get_command(app)
        for word in words:
            command = command.get_command(None, word)

        for option in command.params:
            assert len(option.opts) == 1, (words, option.opts)


def test_help_loads_nothing_slow():
    """Every command's help, one after the other in a fresh interpreter."""
    helps = [[*words, "--help"] for words in commands(typer.main.get_command(app))]
    code = f"""
import sys
from typer.testing import CliRunner
from allocenv.cli.app import app
for words in {helps}:
    shown = CliRunner().invoke(app, words)
    assert shown.exit_code == 0 and "Usage: " in shown.output, words
    assert not {SLOW_TO_LOAD} & set(sys.modules), (words, {SLOW_TO_LOAD} & set(sys.modules))
"""
    subprocess.run([sys.executable, "-c", code], check=True)
