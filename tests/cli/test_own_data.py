"""Training, evaluating and planning on a user's own files."""

import json
import shutil

import pytest

from allocenv.evaluation.files.result_files import read_results
from tests.support.paths import DATA

BRIEF_TRAINING = ("--set", "train.total_steps=128", "--set", "train.n_envs=8", "--set", "train.n_eval_episodes=1")


def write_snapshots(cli, folder, seeds):
    for seed in seeds:
        assert cli("data", "generate", "vm", "--machines", 6, "--seed", seed, "--out", f"{folder}/{seed}.json")[0] == 0


@pytest.mark.slow
def test_each_snapshot_of_a_folder_is_evaluated_once(cli, tmp_path):
    write_snapshots(cli, "days", range(25))

    assert cli("evaluate", "vm", "--instances", "days", "--against", "greedy", "--out", "table")[0] == 0
    assert set(read_results(tmp_path / "table").fingerprints) == {f"{seed}.json" for seed in range(25)}


def test_a_folder_of_snapshots_that_do_not_fit_together_is_refused(cli, fails, tmp_path):
    write_snapshots(cli, "days", [0])
    command = ("evaluate", "vm", "--instances", "days", "--against", "greedy")

    assert "a single snapshot" in fails(*command, "--set", "objective=pending")

    shutil.copy(DATA / "vm" / "kubernetes.json", tmp_path / "days")
    error = fails(*command)

    assert "kubernetes.json: resources" in error
    assert "as in 0.json" in error


@pytest.mark.slow
def test_a_run_is_resumed_only_on_the_data_that_it_began_with(cli, fails):
    write_snapshots(cli, "days", range(2))
    command = ("train", "vm", "--set", "params.source=days", *BRIEF_TRAINING, "--no-progress")

    status, out, _ = cli(*command)
    assert status == 0
    assert out.endswith("--instances OTHER_DATA\n")
    assert "No verdict, since all of the data was used for training" in out
    assert cli(*command)[0] == 0

    write_snapshots(cli, "days", [2])
    assert "the set of its data files has changed" in fails(*command)
    assert cli(*command, "--no-resume")[0] == 0


@pytest.mark.slow
def test_a_plan_says_what_the_users_agent_reached(cli):
    write_snapshots(cli, "days", [0])

    status, out, _ = cli("plan", "vm", "--input", "days/0.json", "--objective", "cpu:16", "--agent", "vm_two_stage")
    assert status == 0
    assert "Without search, the agent vm_two_stage reaches" in out


def test_a_trace_with_equal_timestamps_has_no_clock(fails, tmp_path):
    rows = [f"0,R,{4096 * page},4096" for page in range(5000)]
    (tmp_path / "zero.csv").write_text("\n".join(["ts_ns,op,offset_bytes,size_bytes", *rows]))

    assert "no clock" in fails("evaluate", "storage", "--instances", "zero.csv", "--set", "mode=migration")


@pytest.mark.slow
def test_voting_says_how_few_questions_its_intervals_rest_on(cli, tmp_path):
    samples = [{"question": f"q{index % 8}", "answer": str(index % 3), "tokens": 10} for index in range(64)]
    (tmp_path / "log.jsonl").write_text("".join(json.dumps(sample) + "\n" for sample in samples))

    _, out, _ = cli("evaluate", "voting", "--instances", "log.jsonl", "--against", "index", "--limit", 3)
    assert "these batches repeat" in out
    assert "repeat" not in cli("evaluate", "voting", "--against", "index", "--limit", 3)[1]
