"""Stable-Baselines3's agents on `task`, from the built-in config: training, resuming and evaluation."""

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training.loop import QUIET, train
from allocenv.evaluation.files.result_files import read_results

ALMIGHTY_OPTIMUM = 35
SMALL_RUN = {
    "name": "run",
    "params.n_entities": 6,
    "params.n_slots": 2,
    "params.n_tasks": 3,
    "train.n_envs": 2,
    "train.checkpoint_every": 16,
    "train.learning_rate_decay": False,  # or the rate would depend on the length of the run
    "agent_params.n_steps": 8,
    "agent_params.batch_size": 16,
    "agent_params.width": 8,
}


def small_config(agent, total_steps):
    return RunConfig.load("task/maskable_ppo", SMALL_RUN | {"agent": agent, "train.total_steps": total_steps})


@pytest.mark.slow
@pytest.mark.parametrize("agent", ["ppo", "maskable_ppo"])
def test_a_resumed_run_ends_with_the_same_weights(agent, tmp_path):
    train(small_config(agent, 64), tmp_path / "whole", display=QUIET)
    train(small_config(agent, 32), tmp_path / "resumed", display=QUIET)
    result = train(small_config(agent, 64), tmp_path / "resumed", display=QUIET)

    assert result.step == 64
    assert result.finished

    whole = TrainedAgent.from_run(tmp_path / "whole", "last").weights
    resumed = TrainedAgent.from_run(tmp_path / "resumed", "last").weights
    assert all(whole[name].equal(resumed[name]) for name in whole)


@pytest.mark.slow
def test_a_run_is_evaluated_beside_a_baseline(cli, tmp_path):
    train(small_config("maskable_ppo", 16), tmp_path / "run", display=QUIET)

    options = ("--agent", tmp_path / "run", "--against", "greedy", "--limit", 1, "--out", tmp_path / "out")
    status, _, err = cli("evaluate", "task", *options)
    assert status == 0
    assert err == ""

    table = (tmp_path / "out" / "table.md").read_text("utf-8")
    assert "| run | yours | " in table
    assert "the last checkpoint of run (after 16 steps)" in " ".join(table.split())  # no validation counted decisions
    assert "| greedy | " in table
    assert "ILLEGAL" not in table


def test_greedy_meets_the_bound_on_almighty(cli, tmp_path):
    options = ("--set", "preset=almighty", "--instances", "published", "--against", "greedy", "--out", tmp_path)
    status, _, err = cli("evaluate", "task", *options)
    assert status == 0
    assert err == ""

    results = read_results(tmp_path)
    (row,) = results.rows
    assert row.objective == pytest.approx(-ALMIGHTY_OPTIMUM)
    assert results.bounds[row.instance] == pytest.approx(-ALMIGHTY_OPTIMUM)


@pytest.mark.parametrize(("folder", "message"), [("vm", "expected 'task'"), ("missing", "a run folder")])
def test_the_run_of_another_problem_and_a_missing_run_are_refused(folder, message, cli, tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path / "vm", display=QUIET)

    status, _, err = cli("evaluate", "task", "--agent", tmp_path / folder, "--limit", 1)

    assert status == 2
    assert message in err
