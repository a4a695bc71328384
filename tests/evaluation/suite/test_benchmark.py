"""`allocenv benchmark`: what it takes, what it reports, and how it survives failures."""

import io
import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.rules import load_rule
from allocenv.agents.training import loop
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.records import record_files, write_record
from allocenv.evaluation.suite.scoring.tables import print_results
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.utils.display.console import report_console
from tests.support.benchmark_entries import FixedChoice
from tests.support.waiting import wait_until

ONE_TASK = ("--tasks", "budget", "--quick")
FIRST_LEGAL = """
import allocenv

class FirstLegal(allocenv.Agent):
    def act(self, obs, state, episode_start, deterministic):
        return obs["action_mask"].argmax(axis=1), None

def train(task, seed):
    return FirstLegal("first")
"""


@pytest.mark.slow
def test_the_best_rule_scores_1():
    results = allocenv.benchmark(agents={"rule": load_rule("value_per_token")}, tasks="budget")

    assert results.scores()["rule"].tolist() == [[pytest.approx(1.0, abs=1e-3)]]
    assert "rule came trained" in str(results)


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_larger_budget_is_granted_and_ranked_apart(cli, fails):
    Path("longer.py").write_text(
        FIRST_LEGAL.replace("    return First", "    assert task.decisions == 640_000\n    return First")
    )

    status, out, _ = cli("benchmark", "longer:train", "--tasks", "budget", "--seeds", "1", "--budget", "4")

    assert status == 0
    assert "4 x its budget" in " ".join(out.split())
    assert len(record_files(Path("benchmark/budget4"))) == 1
    assert "holds no results" in fails("benchmark", "--tasks", "budget")
    assert "are published for a --budget of 4" in fails("benchmark", "--budget", "4", "--leaderboard")
    assert "--budget was 4, not 1" in fails("benchmark", "--out", "benchmark/budget4", "--leaderboard")


def test_the_leaderboard_of_a_larger_budget_shows_the_tasks_that_have_scores(cli):
    status, out, _ = cli("benchmark", "--budget", "8", "--leaderboard")

    assert status == 0
    assert "missions-robots" in out
    assert "voting" not in out
    assert "two_stage_large is not ranked" not in out
    assert "CPU minutes depend on the machine" in out


@pytest.mark.slow
@pytest.mark.parametrize("width", [80, 100])
def test_the_leaderboard_fits_a_terminal_without_breaking_a_name(width, tmp_path):
    results = allocenv.benchmark(leaderboard=True, out=tmp_path / "board")
    console = report_console(file=io.StringIO(), width=width)

    print_results(results, console)

    rows = [line for line in console.file.getvalue().splitlines() if line.startswith(" ") and line.strip()]
    first_words = {row.split()[0].rstrip("†") for row in rows}
    assert {task.name for task in results.tasks} | set(results.algorithms) <= first_words
    assert {"oracle", "minutes"} <= {word for row in rows for word in row.split()}
    assert max(map(len, rows)) <= width


def test_the_leaderboard_of_a_larger_budget_keeps_a_task_that_the_user_has_named(cli):
    status, out, _ = cli("benchmark", "--budget", "8", "--leaderboard", "--tasks", "vm-plain,voting")

    assert status == 0
    assert "voting" in out


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_the_example_is_compared_with_a_copy_in_which_one_line_differs(cli):
    assert cli("export", "example", "--out", "original.py")[0] == 0
    changed_code = Path("original.py").read_text().replace("LEARNING_RATE = 5e-3", "LEARNING_RATE = 0.0")
    Path("changed.py").write_text(changed_code)

    status, out, _ = cli("benchmark", "original:train", *ONE_TASK)

    assert status == 0
    assert "P(beats" not in out

    status, out, err = cli("benchmark", "changed:train", *ONE_TASK, "--reference", "original")

    assert status == 0
    assert "original on budget" not in err
    assert "P(beats" in out
    assert Path("benchmark/quick/scores.png").read_bytes().startswith(b"\x89PNG")
    assert "| task | " in Path("benchmark/quick/table.md").read_text("utf-8")

    scores = np.load("benchmark/quick/scores.npz")
    assert scores["original"].shape == (1, 1)
    assert scores["original"] != scores["changed"]


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_results_of_changed_code_are_never_mixed_with_the_old(cli):
    Path("edited.py").write_text(FIRST_LEGAL)
    cli("benchmark", "edited:train", *ONE_TASK)
    assert "1 of 1 runs are finished" in cli("benchmark", "edited:train", *ONE_TASK)[2]

    Path("edited.py").write_text(FIRST_LEGAL + "CHANGED = True")
    status, _, err = cli("benchmark", "edited:train", *ONE_TASK)

    assert status == 2
    assert "other code or settings" in err
    assert "--no-resume" in err
    assert "[1/1] edited on budget" in cli("benchmark", "edited:train", *ONE_TASK, "--no-resume")[2]


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_replacing_the_results_of_one_task_removes_those_of_the_old_code_on_others(cli):
    Path("replaced.py").write_text(FIRST_LEGAL)
    cli("benchmark", "replaced:train", "--tasks", "voting", "--quick")
    Path("replaced.py").write_text(FIRST_LEGAL + "CHANGED = True")

    assert cli("benchmark", "replaced:train", *ONE_TASK)[0] == 2
    assert cli("benchmark", "replaced:train", *ONE_TASK, "--no-resume")[0] == 0
    assert [file.parent.name for file in record_files(Path("benchmark/quick"))] == ["budget"]


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_function_whose_code_cannot_be_identified_runs_again():
    seeds_trained = []

    def train(task, seed):
        seeds_trained.append(seed)
        return FixedChoice()

    allocenv.benchmark({"closure": train}, tasks="budget", seeds=2)
    results = allocenv.benchmark({"closure": train}, tasks="budget", seeds=1)

    assert seeds_trained == [0, 1, 0]
    assert len(results.records) == 1


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_failing_task_leaves_the_others_but_no_ranking():
    def train(task, seed):
        if (task.name, seed) == ("budget", 1):
            raise ZeroDivisionError("my bug")
        return FixedChoice()

    results = allocenv.benchmark({"mine": train, "random": "random"}, tasks="budget,voting", seeds=2)

    (failure,) = results.failures
    assert 'raise ZeroDivisionError("my bug")' in failure.traceback
    assert list(results.task_scores("mine", "voting")) == [0, 1]
    assert list(results.scores()) == ["random"]
    assert "mine failed on budget: ZeroDivisionError: my bug" in str(results)
    with pytest.raises(allocenv.UserError, match="mine: expected an algorithm with scores on all"):
        results.iqm("mine")


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_an_agent_that_acts_illegally_gets_no_score():
    results = allocenv.benchmark(agents={"illegal": FixedChoice(action=0)}, tasks="voting")

    assert not results.scores()
    assert "illegal action" in results.failures[0].errors[SYNTHETIC]


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_the_runs_of_a_config_can_be_tested_again_as_trained_agents():
    options = {"tasks": "budget", "quick": True}
    allocenv.benchmark("two_stage", **options)

    results = allocenv.benchmark(agents={"again": "benchmark/quick/two_stage/{task}/seed{seed}"}, **options)

    assert results.scores()["again"] == results.scores()["two_stage"]
    assert results.cpu_minutes("again") is None
    assert results.cpu_minutes("two_stage") > 0


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_run_that_lacks_a_test_is_trained_again_only_if_its_agent_is_gone():
    def run_without_the_test():
        write_record(Path("benchmark/quick"), replace(record, instance_objectives={}, cpu_seconds=1234.0))
        return allocenv.benchmark("two_stage", tasks="budget", quick=True).records[0]

    (record,) = allocenv.benchmark("two_stage", tasks="budget", quick=True).records
    assert run_without_the_test() == replace(record, cpu_seconds=1234.0)

    shutil.rmtree("benchmark/quick/two_stage/budget/seed0")
    retrained = run_without_the_test()
    assert retrained.cpu_seconds != 1234.0
    assert retrained.instance_objectives == record.instance_objectives


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_run_keeps_its_weights_but_no_replay_buffer():
    results = allocenv.benchmark("stable_baselines3:DQN", tasks="vm-chunks", quick=True)
    folder = Path("benchmark/quick/DQN/vm-chunks/seed0")

    assert not results.failures
    assert sum(file.stat().st_size for file in folder.rglob("*")) < 1_000_000  # the buffer has over 50 MB
    with pytest.raises(allocenv.UserError, match="has kept only its weights"):
        loop.train(RunConfig.load(folder / "config.toml"), folder, display=loop.QUIET)


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_other_instances_than_those_of_the_anchors_get_no_score(monkeypatch):
    anchors = stored_anchors()["budget"]
    monkeypatch.setitem(anchors, SYNTHETIC, replace(anchors[SYNTHETIC], naive_objectives=np.array([1.0, 2.0])))

    results = allocenv.benchmark("random", tasks="budget", seeds=1)

    assert "are not those of the benchmark" in str(results)
    assert not results.scores()


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_folder_is_scored_when_it_is_read(monkeypatch):
    first_scores = allocenv.benchmark("random", tasks="budget", seeds=1).scores()["random"]
    anchors = stored_anchors()["budget"][SYNTHETIC]
    twice_as_far = replace(anchors, rule=2 * anchors.rule - anchors.naive)
    monkeypatch.setitem(stored_anchors()["budget"], SYNTHETIC, twice_as_far)

    assert allocenv.benchmark(tasks="budget").scores()["random"] == pytest.approx(first_scores / 2)


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets")
def test_a_damaged_record_is_run_again():
    expected = allocenv.benchmark("random", tasks="budget", seeds=1).scores()
    (file,) = record_files(Path("benchmark"))
    file.write_text(json.dumps(json.loads(file.read_text()) | {"objectives": {SYNTHETIC: 9.0}}))

    assert allocenv.benchmark("random", tasks="budget", seeds=1).scores() == expected


@pytest.mark.long
def test_killed_and_resumed_in_two_processes_it_gives_the_scores_of_one(succeeds):
    arguments = ["benchmark", "two_stage", "random", "--tasks", "budget,voting", "--quick"]
    process = subprocess.Popen([sys.executable, "-m", "allocenv", *arguments, "--processes", "2", "--out", "killed"])
    wait_until(lambda: record_files(Path("killed/quick")) or process.poll() is not None)
    process.kill()
    process.wait()
    assert 0 < len(record_files(Path("killed/quick"))) < 4

    # In a new process, as for a user. This one may hold other code than the files, if they were edited meanwhile.
    subprocess.run([sys.executable, "-m", "allocenv", *arguments, "--out", "killed"], check=True)
    succeeds(*arguments, "--out", "whole")

    np.testing.assert_equal(dict(np.load("killed/quick/scores.npz")), dict(np.load("whole/quick/scores.npz")))


@pytest.mark.parametrize("option", ["--list", "--help"])
def test_public_data_is_not_called_real(option, succeeds):
    assert "real" not in succeeds("benchmark", option).replace("--real", "").split()


@pytest.mark.long
def test_the_leaderboard_is_shown_without_any_training(cli):
    status, out, _ = cli("benchmark", "--leaderboard", "--real")

    assert status == 0
    assert "synthetic test data" in out
    assert "public test data" in out
    assert max(map(len, out.partition("On each task")[0].splitlines())) <= 100


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([], "holds no results yet"),
        (["two_stag"], "did you mean `two_stage`"),
        (["two_stage", "--set", "agent_params.ppo_variants=[{n_pms=4}]"], "learns several problems at once"),
        (["sb3_contrib:RecurrentPPO"], "has no action masks"),
        (["mine.py"], "such as mine:train"),
        (["random", "--tasks", "vms"], "--tasks"),
        (["--agent", "nope.zip"], "there is no such file"),
        (["random", "--reference", "typo"], "--reference"),
        (["random", "random"], "Two algorithms are called random"),
        (["../up=random"], "expected a name"),
        (["os:getcwd"], "expected a training function with the arguments (task, seed)"),
        (["two_stage", "--set", "train.total_steps=5"], "the benchmark fixes this"),
        (["two_stage", "--set", "init=vm_two_stage"], "whose decisions cannot be counted"),
        (["two_stage", "--set", "agent_params.gama=0.5"], "gamma"),
        (["random", "--set", "train.n_envs=4"], "only agents and configs have settings"),
        (["random", "--validation", "--real"], "--validation: cannot be combined with --real"),
        (["random", "--quick", "--leaderboard"], "--leaderboard: cannot be combined with --quick"),
    ],
)
def test_a_mistake_is_refused_before_any_training(arguments, message, fails):
    assert message in fails("benchmark", *arguments)


def test_missing_real_data_is_reported_before_any_training(fails, monkeypatch, tmp_path):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path / "nowhere"))

    assert "allocenv data get" in fails("benchmark", "two_stage", "--real", "--tasks", "missions")


def test_the_example_is_not_written_over_a_file(fails):
    Path("single_file_ppo.py").write_text("my changes")

    assert "may hold your changes" in fails("export", "example")


@pytest.mark.usefixtures("small_test_sets")
def test_a_users_algorithm_gets_the_graph_in_training_and_in_the_test():
    def first_decision(obs):
        return obs["graph"].decisions()[0, obs["stage"].item()]

    def train(task, seed):
        env = task.make(graph=True)
        env.step(first_decision(env.reset(seed=seed)[0]))
        first_decision.graph = True
        return first_decision

    results = allocenv.benchmark({"first": train}, tasks="vm-chunks", quick=True)
    assert results.scores()["first"].item() < 1
