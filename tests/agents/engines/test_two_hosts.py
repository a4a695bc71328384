"""Training on two hosts, each with its own copy of the user's project. The other tests of Ray have only one disk."""

import json
import sys

import pytest

from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.run_dir import last_weights
from allocenv.agents.tuning.report import read_trials
from tests.support.hosts import RAY_ADDRESS, can_make_hosts, ray_on_two_hosts
from tests.support.own_inputs import write

pytest.importorskip("ray")
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("ray")]  # `.ci/full ray` would not allow the skip

PROBLEM = """
from dataclasses import dataclass
from pathlib import Path
import numpy as np
from allocenv import Allocation, EpisodeProblem, View

@dataclass(frozen=True)
class Packing(EpisodeProblem):
    minimises = "bins used"

    def sample_instance(self, rng):
        return rng.integers(10, 60, 6)

    def read_instance(self, path):
        return np.loadtxt(path, dtype=int)

    def start(self, sizes):
        return Allocation.of(demand=sizes, capacity=np.full(len(sizes), 100))

    def decide(self, alloc, item, place):
        Path("has_played").touch()
        alloc.assign(alloc.unplaced[0], place)

    def view(self, alloc):
        size = alloc.demand[alloc.unplaced[:1]]
        pairs = {"room left": alloc.free - size[:, None]}
        return View(legal=size[:, None] <= alloc.free, cost=np.count_nonzero(alloc.n_held), pairs=pairs)
"""
CONFIG = """
problem = "packing:Packing"
agent = "two_stage"
params = { source = "orders" }
train = { total_steps = 16, n_envs = 2, n_eval_episodes = 1, figures = false }
agent_params = { n_steps = 8, batch_size = 16, n_epochs = 1 }
"""
TRAIN = (sys.executable, "-m", "allocenv", "train", "tiny.toml")
TUNE = (sys.executable, "-m", "allocenv", "tune", "tiny.toml")
ON_RAY = ("--engine", "ray", "--address", RAY_ADDRESS)


@pytest.fixture
def hosts():
    if not can_make_hosts():
        pytest.skip("needs the right to make Linux namespaces, and iproute2")

    with ray_on_two_hosts() as (head, worker, shared):
        write_project(head.disk)
        write_project(worker.disk)
        yield head, worker, shared


def write_project(folder):
    write(folder / "packing.py", [PROBLEM])
    write(folder / "tiny.toml", [CONFIG])
    for index in range(3):
        write(folder / f"orders/{index}.txt", [f"{20 + 7 * index} 55 31 48 {12 + index} 26"])


def weights_in(folder):
    return {run.name: last_weights(run) for run in find_runs(folder)}


def test_two_hosts_reach_the_local_weights_and_a_stale_file_is_refused(hosts):
    head, worker, shared = hosts
    seeds = ("--seeds", "2", "--out", shared)
    shards = ("--widen", "2", "--out", "wide")  # they need no shared folder

    for options in (seeds, shards):
        head.succeeds(*TRAIN, *options, *ON_RAY)
        head.succeeds(*TRAIN, *options[:2], "--out", "local", "--processes", "1")

    weights = weights_in(shared) | weights_in(head.disk / "wide")
    assert len(set(weights.values())) == 3
    assert weights == weights_in(head.disk / "local")

    write(worker.disk / "orders/1.txt", ["59 58 57 56 55 54"])
    for options in (seeds, shards):
        status, output = head.run(*TRAIN, *options, *ON_RAY, "--no-resume")

        assert status == 2, output
        assert "expected the same data on all nodes; worker has another copy of " in output.splitlines()[-1]
        assert output.endswith("/orders/1.txt.\n")

    assert weights_in(shared) | weights_in(head.disk / "wide") == weights


def test_two_hosts_share_a_search_and_run_each_trial_once(hosts):
    head, worker, shared = hosts

    head.succeeds(*TUNE, "--trials", "8", "--out", shared, *ON_RAY)
    assert all((host.disk / "has_played").exists() for host in (head, worker))

    head.succeeds(*TUNE, "--trials", "9", "--out", shared)  # it goes on without the cluster

    runs = find_runs(shared)
    _, rows = read_trials(runs[0].parent)
    assert [row[0] for row in rows] == [run.name for run in runs] == [f"trial-{number:04d}" for number in range(9)]
    assert {row[1] for row in rows} <= {"complete", "pruned"}
    assert [len(json.loads((run / "run.json").read_text())["sessions"]) for run in runs] == [1] * 9
