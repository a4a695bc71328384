"""Training and searching on an `EpisodeProblem`."""

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig, parse_assignments
from allocenv.agents.two_stage.beam import Beam
from tests.support.machines import MACHINES, Machines, nine_jobs
from tests.support.training import assert_same_weights, untrained_agent

BRIEF = {
    "train.total_steps": 64,
    "train.n_envs": 2,
    "train.eval_every": 64,
    "train.n_eval_episodes": 2,
    "train.figures": False,
    "train.learning_rate_decay": False,
    "agent_params.n_steps": 16,
    "agent_params.batch_size": 32,
}


def train(out, overrides=None, agent="two_stage"):
    return allocenv.train(f"{MACHINES}/{agent}", overrides=BRIEF | (overrides or {}), out=out, progress=False)


def test_the_graph_is_the_default_unless_it_is_large_or_a_setting_needs_the_tree(monkeypatch, caplog):
    def network(*overrides):
        return RunConfig.load(MACHINES, parse_assignments(overrides)).agent_params.network

    assert network() == network("agent_params.group_size=2") == "graph"
    assert network("agent_params.network=tree") == network("agent_params.n_queries=3") == "tree"

    monkeypatch.setattr("allocenv.agents.two_stage.agent.MAX_DERIVED_PAIRS", 14)
    assert network() == "tree"
    assert "a graph of up to 15 pairs is slow" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("agent", ["two_stage", "maskable_ppo"])
def test_the_unit_of_the_cost_changes_neither_weights_nor_searches(agent, tmp_path):
    units = (2.0**-10, 2.0**20)  # powers of two, so that even the rounding is the same
    runs = [train(tmp_path / str(unit), {"unit": unit}, agent) for unit in units]
    assert_same_weights(*runs)

    search = {"beam_width": 3} if agent == "two_stage" else {}
    small, large = (
        allocenv.evaluate(run / "checkpoints" / "last", against=[], instances=nine_jobs, limit=5, **search).rows
        for run in runs
    )
    assert [row.objective * 2**30 for row in small] == [row.objective for row in large]


@pytest.mark.slow
def test_a_run_resumes_exactly(tmp_path):
    train(tmp_path / "resumed", {"train.total_steps": 32})

    assert_same_weights(train(tmp_path / "resumed"), train(tmp_path / "whole"))


@pytest.mark.slow
def test_a_search_of_a_fixed_size_ignores_the_time(tmp_path):
    run = train(tmp_path)

    def objectives(size, seconds):
        results = allocenv.evaluate(run, {}, against=[], limit=12, seconds=seconds, samples=size, beam_width=size)
        return results.to_pandas().objective.sort_index().tolist()

    greedy, *searches = objectives(8, seconds=1e-6)
    assert max(searches) < greedy
    assert objectives(1, seconds=10) == [greedy] * 3


@pytest.mark.slow
def test_the_beam_keeps_one_plan_for_each_state():
    policy = untrained_agent(RunConfig.load(MACHINES)).policy()
    beam = Beam(policy, Machines(), np.random.default_rng(0).random((3, 2)))

    beam.advance(100)
    beam.advance(100)

    assert beam.batch.n == 3 * 2 * 2  # two of the three jobs, on either machine each, in any order
