"""What a researcher tries first, with the files that they would write (tests/data/cases/rl)."""

import runpy
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch

import allocenv
from allocenv.evaluation.result_files import read_results
from tests.support.paths import DATA

CASES = DATA / "cases" / "rl"
SMALL = ("evaluate", "vm", "--set", "n_pms=10", "--set", "max_moves=4", "--instances", "test", "--against", "greedy")
BUDGET = ("evaluate", "budget", "--against", "even", "--limit", 2)


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")  # names wrap in narrower tables
    shutil.copytree(CASES, tmp_path, dirs_exist_ok=True)


@pytest.fixture
def run(cli):
    """Run a command that has to succeed; return its output."""

    def call(*arguments):
        status, out, err = cli(*arguments)
        assert status == 0, out + err
        return out

    return call


def table_in(folder):
    return allocenv.Results(**vars(read_results(Path(folder)))).to_pandas()


def test_a_function_stands_beside_the_baselines(run):
    run(*SMALL, "--agent", "own_rule:rule", "--out", "out")
    assert table_in("out").objective.round(4).to_dict() == {"own_rule:rule": 0.3005, "greedy": 0.4732}


def test_a_stock_model_keeps_its_spaces_and_is_refused_in_others(run, fails):
    runpy.run_path("own_sb3_model.py")
    run(*SMALL, "--agent", "model.zip", "--out", "out")
    assert table_in("out").valid["model"]

    message = fails(*SMALL, "--agent", "model.zip", "--set", "n_pms=12")
    assert "bins (10, " in message
    assert "bins (12, " in message
    assert "did you mean `model.zip`" in fails(*SMALL, "--agent", "model")


def test_an_own_algorithm_trains_and_is_evaluated(run):
    run("train", "tiny.toml", "--set", "agent=own_algorithm:Cooling")
    run("train", "tiny.toml")
    assert "Cooling:tiny-seed0" in run(*BUDGET, "--agent", "runs/budget/Cooling/tiny-seed0")

    own, stock = (allocenv.load(folder / "checkpoints/last").weights for folder in Path("runs").glob("*/*/tiny-seed0"))
    assert not all(torch.equal(own[name], stock[name]) for name in own)


def test_a_pretrained_agent_acts_on_observations_alone():
    runpy.run_path(CASES / "pretrained_in_gym.py")


def test_dqn_goes_by_its_class_and_acts_legally(run, fails):
    message = fails("train", "dqn_small.toml")
    assert "maskable_ppo" in message
    assert "stable_baselines3:DQN" in message

    run("train", "dqn_small.toml", "--set", "agent=stable_baselines3:DQN")
    assert "DQN:dqn_small-seed0" in run(*SMALL, "--agent", "runs")


def test_runs_of_the_same_name_get_a_row_each(run):
    for folder, width in (("narrow", 8), ("wide", 16)):
        run("train", "tiny.toml", "--out", folder, "--set", f"agent_params.width={width}")
    within = "budget/maskable_ppo/tiny-seed0"
    run(*BUDGET, "--agent", f"narrow/{within}", "--agent", f"wide/{within}", "--out", "out")
    assert set(table_in("out").index) == {
        "even",
        "maskable_ppo:tiny-seed0 [narrow]",
        "maskable_ppo:tiny-seed0 [wide]",
    }


def test_seeds_share_a_row_with_an_interval_over_them(run):
    run("train", "tiny.toml", "--seeds", 2)
    seeds = sorted(Path("runs/budget/maskable_ppo").iterdir())
    assert "maskable_ppo:tiny (2 seeds)" in run(*BUDGET, "--agent", seeds[0], "--agent", seeds[1], "--out", "out")

    apart = allocenv.evaluate("budget", dict(enumerate(seeds)), against=[], limit=2).to_pandas().objective
    row = table_in("out").loc["maskable_ppo:tiny"]
    assert row.objective == pytest.approx(apart.mean())
    assert 0 < row.high - row.objective == pytest.approx(12.706 * np.ptp(apart) / 2, rel=1e-4)  # Student's t, n = 2

    assert run("compare", "runs", "out").count("2 seeds") == 2
    assert len(list(Path("runs/budget").glob("baselines-*"))) == 1


def test_a_missing_gpu_is_an_error(fails, monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    assert "train.device: found 'cuda'" in fails("train", "tiny.toml", "--set", "train.device=cuda")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("train tiny.toml --env-runners 2", "--env-runners: requires --engine ray"),
        ("train tiny.toml --set agent_params.policy=MultiInputPolicy", "takes no width"),
        ("train tiny.toml --set agent=own_rule:rule", "expected a subclass of OnPolicyAlgorithm"),
        ("train tiny.toml --set agent=own_algoritm:Cooling", "No module named 'own_algoritm'"),
        ("train tiny.toml --set agent=stable_baselines3:A2C", "agent_params.n_epochs"),
        ("train tiny.toml --init budget_maskable_ppo", "has shape (32,), expected (16,)"),
        ("train dqn_small.toml --set agent=stable_baselines3:SAC", "only supports"),
        ("train task/preassign --set train.device=cuda", "preassign does not use it"),
        ("train task/linear --set train.learning_rate=0.1", "evolution does not use it"),
        ("evaluate vm --animate", "--animate: requires --out"),
        ("evaluate vm --instances test --set n_pms=10", "n_pms=10 has no effect"),
        ("evaluate task --instances test --set n_tasks=4", "n_tasks=4 has no effect"),
        ("evaluate storage --instances test --set source=hm_1", "source=hm_1 has no effect"),
        ("evaluate vm --agent budget_maskable_ppo", "problem: found 'budget', expected 'vm'"),
        ("evaluate vm --agent vm_two_stage --set objective=pending --set n_pms=4", "but the environment has slots"),
        ("evaluate vm --agent greedy=own_rule:rule", "a baseline has this name"),
        ("evaluate vm --agent a=own_rule:rule --agent a=own_rule:rule", "the same one twice"),
        ("evaluate storage --agent own_rule:rule", "KeyError: 'stage'"),
    ],
)
def test_what_cannot_be_used_is_refused_before_anything_is_written(fails, monkeypatch, command, message):
    monkeypatch.setattr("sys.dont_write_bytecode", True)
    assert message in fails(*command.split())
