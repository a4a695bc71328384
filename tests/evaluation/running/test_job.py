"""What the workers of an evaluation get."""

import os
import pickle
import subprocess
import sys

import pytest

import allocenv
from allocenv.evaluation.inputs.against import parse_against
from allocenv.evaluation.inputs.setting import choose_setting
from allocenv.evaluation.running.job import EvaluationJob, WorkerJob
from allocenv.playing.runner import WorkItem

pytestmark = pytest.mark.slow

WORKER = """
import pickle, sys
job, tasks = pickle.load(sys.stdin.buffer)
for task in tasks:
    (row,) = job.prepare()(task)
    print(row["method"], row["legal"], "torch" in sys.modules)
"""


def test_a_worker_imports_torch_only_for_its_first_agent():
    agents = {"mine": [allocenv.load("voting_two_stage")]}
    job = EvaluationJob(
        choose_setting("voting", {}, "test", 1, agents), agents, parse_against("index")[0], 1.0, seed=0, seeds=1
    )
    tasks = [str(WorkItem(2, 0, 1, 0, [name], of_baselines=name == "index")) for name in ("index", "mine")]

    output = subprocess.check_output([sys.executable, "-c", WORKER], input=pickle.dumps((WorkerJob(job, []), tasks)))

    assert output.decode().splitlines() == ["index True False", "mine True True"]


def test_a_long_evaluation_uses_more_cores_unasked_but_a_users_object_stays_here(monkeypatch):
    monkeypatch.setattr("allocenv.agents.engines.options.default_processes", lambda: 2)
    monkeypatch.setattr("allocenv.utils.processes.pool._LazyPool._has_ready_worker", lambda self: True)
    pids = set()

    def agent(obs):
        pids.add(os.getpid())
        return obs["action_mask"].argmax()

    results = allocenv.evaluate("voting", agent, against="index", limit=4)

    assert pids == {os.getpid()}
    assert [row.legal for row in results.rows] == [True] * 8
