"""Evaluation on a cluster of two raylets: what one process finds, whoever is killed on the way."""

import json
import os
import signal
import subprocess
import sys
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from allocenv.evaluation.result_files import read_results
from tests.support.two_raylets import raylet_of, two_raylets, workers_of
from tests.support.waiting import wait_until

ray = pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("ray")]

VM = ("vm", "--seconds", 0.3, "--limit", 4, "--against", "annealing,greedy,random", "--seeds", 2)
MEETINGS = 3 * 4 * 2  # limits, instances, seeds


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RAY_worker_niceness", "0")  # not 15: beside other tests workers would starve
        made = two_raylets()
        yield made
        made.shutdown()


@pytest.fixture
def on_ray(cluster):
    return ("--engine", "ray", "--address", cluster.address)


@pytest.fixture
def evaluated(cli):
    """Evaluate into a folder of this name: standard output."""

    def call(name, *arguments):
        status, out, err = cli("evaluate", *arguments, "--out", name)
        assert (status, err) == (0, "")
        return out

    return call


def rows(folder):
    """What does not depend on the machine's speed."""
    return [replace(row, wall=0.0, cpu=0.0, peak_mb=0.0) for row in read_results(Path(folder)).rows]


def shards(folder):
    return list(Path(folder, "shards").glob("*/*.json"))


class Killer(threading.Thread):
    """Kills who `find` finds (the first of them) as soon as a shard is written."""

    def __init__(self, folder, find):
        super().__init__(daemon=True)
        self.folder, self.find, self.killed, self.finished_by_then = folder, find, None, 0
        self.start()

    def run(self):
        found = wait_until(lambda: shards(self.folder) and self.find())
        self.finished_by_then = len(shards(self.folder))
        os.kill(found[0], signal.SIGKILL)
        self.killed = found[0]


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    """The rows that one process finds."""
    folder = tmp_path_factory.mktemp("alone")
    command = [sys.executable, "-m", "allocenv", "evaluate", *map(str, VM), "--out", str(folder)]
    subprocess.run(command, check=True, capture_output=True)
    return rows(folder)


def test_a_cluster_finds_what_one_process_finds(evaluated, on_ray, tiny):
    from allocenv.agents.training.loop import train

    run = train(tiny("maskable_ppo"), "run", progress=False).folder
    small = ("vm", "--seconds", 0.1, "--limit", 2, "--against", "greedy,annealing", "--agent", run.resolve())
    evaluated("one", *small)
    evaluated("many", *small, *on_ray)
    assert rows("one") == rows("many")
    assert not shards("many")


def test_another_problem_too(evaluated, on_ray):
    budget = ("budget-episodes", "--seconds", 0.1, "--limit", 2, "--against", "random,even,signal_index")
    evaluated("one", *budget)
    evaluated("many", *budget, *on_ray)
    assert rows("one") == rows("many")


def test_a_worker_that_is_killed_is_replaced(evaluated, cluster, on_ray, alone):
    killer = Killer("hit", lambda: workers_of(cluster, "_run_in_worker"))
    evaluated("hit", *VM, *on_ray)
    assert killer.killed is not None
    assert killer.finished_by_then < MEETINGS
    assert rows("hit") == alone


def test_a_killed_driver_goes_on_where_it_was(evaluated, on_ray, alone, tmp_path):
    command = [sys.executable, "-m", "allocenv", "evaluate", *map(str, VM), "--out", str(tmp_path / "x")]
    driver = subprocess.Popen([*command, *on_ray], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(lambda: len(shards("x")) >= 2 or driver.poll() is not None)
    driver.kill()
    driver.wait()
    kept = [json.loads(file.read_text())["results"] for file in shards("x")]
    before = [row for results in kept for meeting in results.values() for row in meeting]
    done = sum(map(len, kept))
    assert 2 <= done < MEETINGS
    out = evaluated("x", *VM, *on_ray)
    assert f"{done} of {MEETINGS}." in " ".join(out.split())
    assert rows("x") == alone
    walls = {row.wall for row in read_results(Path("x")).rows}
    assert {row["wall"] for row in before} <= walls  # measured once, so they were not done again
    assert not shards("x")


def test_a_raylet_that_is_killed_is_done_without(evaluated, cluster, on_ray, alone):
    node = next(iter(cluster.worker_nodes))
    killer = Killer("lost", lambda: [raylet_of(node)])  # on a busy machine its worker may only be starting by then
    evaluated("lost", *VM, *on_ray)
    assert killer.killed is not None
    assert killer.finished_by_then < MEETINGS
    assert rows("lost") == alone
