"""What a researcher tries first, with the files that they would write (tests/data/cases/rl)."""

import runpy
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch

import allocenv
from allocenv.evaluation.files.result_files import read_results
from tests.support.paths import DATA

CASES = DATA / "cases" / "rl"
SMALL_CLUSTERS = {"n_pms": 10, "max_moves": 4}  # as in tiny.toml and dqn_small.toml
EVALUATE = ("evaluate", "vm", "--set", "n_pms=10", "--set", "max_moves=4", "--against", "greedy")
STUDENTS_T_FOR_TWO_SEEDS = 12.706


@pytest.fixture(autouse=True)
def _case_files(tmp_path):
    shutil.copytree(CASES, tmp_path, dirs_exist_ok=True)


def table_in(folder):
    return read_results(Path(folder)).to_pandas()


@pytest.mark.slow
def test_a_function_is_compared_with_the_baselines(succeeds):
    succeeds(*EVALUATE, "--agent", "own_rule:rule", "--limit", 20, "--out", "out")

    assert table_in("out").objective.round(4).to_dict() == {"own_rule:rule": 0.2484, "greedy": 0.4732}


@pytest.mark.slow
def test_a_stock_sb3_model_is_evaluated_only_on_the_spaces_of_its_training(succeeds, fails):
    runpy.run_path("own_sb3_model.py")

    succeeds(*EVALUATE, "--agent", "model.zip", "--out", "out")
    assert table_in("out").valid["model"]

    message = fails("evaluate", "vm", "--set", "n_pms=12", "--against", "greedy", "--agent", "model.zip")
    assert "bins (10, " in message
    assert "bins (12, " in message

    assert "did you mean `model.zip`" in fails(*EVALUATE, "--agent", "model")


def test_the_short_name_of_a_pretrained_agent_gets_its_full_names(fails):
    error = fails(*EVALUATE, "--agent", "two_stage")

    assert "vm_two_stage" in error
    assert "storage_two_stage" in error


@pytest.mark.slow
def test_a_custom_algorithm_is_trained_and_evaluated(succeeds):
    succeeds("train", "tiny.toml", "--set", "agent=own_algorithm:Cooling")
    succeeds("train", "tiny.toml")

    succeeds(*EVALUATE, "--agent", "runs", "--out", "out")
    names = {name.partition(",")[0].removesuffix("]") for name in table_in("out").index}
    assert names == {"greedy", "tiny-seed0 [agent=Cooling", "tiny-seed0 [agent=maskable_ppo"}

    custom_weights = allocenv.load("runs/vm/Cooling/tiny-seed0/checkpoints/last").weights
    stock_weights = allocenv.load("runs/vm/maskable_ppo/tiny-seed0/checkpoints/last").weights
    assert not all(torch.equal(custom_weights[name], stock_weights[name]) for name in custom_weights)


def test_a_pretrained_agent_acts_on_observations_alone():
    runpy.run_path(str(CASES / "pretrained_in_gym.py"))


@pytest.mark.slow
def test_dqn_has_a_short_name_and_acts_legally(succeeds):
    succeeds("train", "dqn_small.toml")

    assert "dqn_small-seed0" in succeeds(*EVALUATE, "--agent", "runs")


@pytest.mark.slow
def test_runs_of_the_same_name_get_a_row_each(succeeds):
    for folder, width in (("narrow", 8), ("wide", 16)):
        succeeds(
            "train", "tiny.toml", "--out", folder, "--set", f"agent_params.width={width}", "--set", "name=tiny-seed0"
        )

    run = "vm/maskable_ppo/tiny-seed0"
    succeeds(*EVALUATE, "--agent", f"narrow/{run}", "--agent", f"wide/{run}", "--out", "out")

    assert set(table_in("out").index) == {"greedy", "tiny-seed0 [width=8]", "tiny-seed0 [width=16]"}


@pytest.mark.slow
def test_seeds_share_a_row_with_an_interval_over_them(succeeds):
    succeeds("train", "tiny.toml", "--seeds", 2)
    runs = sorted(Path("runs/vm/maskable_ppo").iterdir())

    assert "tiny (2 seeds)" in succeeds(*EVALUATE, "--agent", runs[0], "--agent", runs[1], "--out", "out")

    by_seed = allocenv.evaluate("vm", dict(enumerate(runs)), against=[], **SMALL_CLUSTERS).to_pandas().objective
    expected_margin = STUDENTS_T_FOR_TWO_SEEDS * np.ptp(by_seed) / 2
    row = table_in("out").loc["tiny"]
    assert row.objective == pytest.approx(by_seed.mean())
    assert 0 < row.high - row.objective == pytest.approx(expected_margin, rel=1e-4)

    details = succeeds("compare", "runs", "out", "--details")
    assert "tiny (2 seeds)" in details  # in the evaluation
    assert "tiny, 2 seeds" in details  # among the training runs
    assert len(list(Path("runs/vm").glob("~baselines*"))) == 1


def test_a_missing_gpu_is_an_error(fails, monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    assert "train.device: found 'cuda'" in fails("train", "tiny.toml", "--set", "train.device=cuda")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("train tiny.toml --address there:1", "--address: requires --engine ray"),
        ("train tiny.toml --set agent_params.policy=MultiInputPolicy", "takes no width"),
        ("train tiny.toml --set agent=own_rule:rule", "expected a subclass of OnPolicyAlgorithm"),
        ("train tiny.toml --set agent=own_algoritm:Cooling", "No module named 'own_algoritm'"),
        ("train tiny.toml --set agent=stable_baselines3:A2C --set agent_params.n_epochs=2", "agent_params.n_epochs"),
        ("train vm/vmr2l --init vm_vmr2l --set agent_params.width=16", "has shape (64,), expected (32,)"),
        ("train dqn_small.toml --set agent=stable_baselines3:SAC", "only supports"),
        ("train task/preassign --set train.device=cuda", "preassign does not use it"),
        ("evaluate vm --instances odd --set n_pms=10", "n_pms=10 has no effect"),
        ("evaluate missions --instances technicians --set n_tasks=4", "n_tasks=4 has no effect"),
        ("evaluate vm --agent storage_two_stage", "problem: found 'storage', expected 'vm'"),
        ("evaluate vm --agent a=own_rule:rule --agent a=own_rule:rule", "the same one twice"),
    ],
)
def test_a_mistake_is_refused_before_anything_is_written(fails, monkeypatch, command, message):
    monkeypatch.setattr("sys.dont_write_bytecode", True)
    assert message in fails(*command.split())
