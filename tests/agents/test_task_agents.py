"""SB3's agents on task allocation from the shipped configs: trained, gone on with, judged among its baselines."""

import json

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.training.loop import train
from allocenv.evaluation.result_files import read_results
from tests.support.paths import ROOT

CONFIGS = ROOT / "configs" / "task"
SMALL = ("params.n_entities=6", "params.n_slots=2", "params.n_tasks=3", "train.n_envs=2", "agent_params.n_steps=8")
SMALLER = (*SMALL, "agent_params.batch_size=16", "agent_params.width=8", "train.checkpoint_every=16", "name=run")


def small(agent, total_steps):
    """The shipped config, small enough for a test; the rate decays to the same end."""
    overrides = (*SMALLER, "train.learning_rate_decay=false", f"train.total_steps={total_steps}")
    return RunConfig.load(CONFIGS / "maskable_ppo.toml", (*overrides, f"agent={agent}"))


@pytest.mark.parametrize("agent", ["ppo", "maskable_ppo"])
def test_a_run_from_the_shipped_config_goes_on_exactly_where_it_stopped(agent, tmp_path):
    train(small(agent, 64), tmp_path / "once", progress=False)
    train(small(agent, 32), tmp_path / "twice", progress=False)
    result = train(small(agent, 64), tmp_path / "twice", progress=False)
    assert (result.step, result.finished) == (64, True)
    once, twice = (TrainedAgent.from_run(tmp_path / name, "last").weights for name in ("once", "twice"))
    assert all((once[key] == twice[key]).all() for key in once)


def test_a_run_is_judged_beside_the_opponents(cli, tmp_path):
    train(small("maskable_ppo", 16), tmp_path / "run", progress=False)
    against = ("--against", "greedy", "--limit", "1", "--out", tmp_path / "out")
    status, _, err = cli("evaluate", "task", "--agent", tmp_path / "run", *against)
    assert (status, err) == (0, "")
    table = (tmp_path / "out" / "table.md").read_text()
    assert "| maskable_ppo:run | " in table
    assert "| greedy | " in table
    assert "ILLEGAL" not in table


def test_the_bound_is_a_line_of_the_comparison(cli, tmp_path):
    what = ("--set", "preset=almighty", "--instances", "published", "--against", "greedy,oracle_bound")
    status, _, err = cli("evaluate", "task", *what, "--out", tmp_path)
    assert (status, err) == (0, "")
    results = read_results(tmp_path)
    assert [(row.method, row.objective) for row in results.rows] == [
        ("greedy", pytest.approx(-35)),
        ("oracle_bound", pytest.approx(-35)),
    ]
    assert results.kinds["oracle_bound"] == "oracle"


def test_the_run_of_another_problem_and_no_run_are_refused(cli, tiny, tmp_path):
    train(tiny(total_steps=16), tmp_path / "vm", progress=False)
    for folder, told in ((tmp_path / "vm", "expected 'task'"), (tmp_path / "none", "a run folder")):
        status, _, err = cli("evaluate", "task", "--agent", folder, "--limit", "1")
        assert status == 2
        assert told in err


def test_a_long_list_of_tasks_that_are_not_served_ends_in_their_number(cli, tmp_path):
    tasks = [{"id": f"far {i}", "x": 100, "deadline": 1} for i in range(40)]
    (tmp_path / "day.json").write_text(json.dumps({"entities": [{"id": "Ana"}], "tasks": tasks}))
    status, out, err = cli("plan", "missions", "--input", "day.json", "--seconds", 0.1)
    assert status == 0, err
    assert out.count("  not served: far ") == 30
    assert "and 10 more that are not served: see plan.json" in out
