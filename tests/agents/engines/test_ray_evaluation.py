"""An evaluation on a Ray cluster gives the results of one process, even if a worker, a node or the driver dies."""

import json
import os
import signal
import subprocess
import sys
import threading
from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.training.loop import QUIET, train
from allocenv.evaluation.files.result_files import read_results
from tests.support.two_raylets import raylet_of, two_raylets, workers_of
from tests.support.waiting import wait_until

pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray")]

VM_ARGUMENTS = ("vm", "--seconds", "0.3", "--limit", "4", "--against", "ruin_recreate,greedy,random", "--seeds", "2")
VM_COMMAND = (sys.executable, "-m", "allocenv", "evaluate", *VM_ARGUMENTS)
N_TASKS = 3 * 4 * 2  # time limits, instances and seeds


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine
        ray_cluster = two_raylets()
        yield ray_cluster
        ray_cluster.shutdown()


@pytest.fixture
def ray_options(cluster):
    return ("--engine", "ray", "--address", cluster.address)


@pytest.fixture
def evaluate_into(cli):
    """A function that evaluates into a folder, and returns the standard output."""

    def evaluate(folder, *arguments):
        status, out, err = cli("evaluate", *arguments, "--out", folder)
        assert status == 0
        assert err == ""
        return out

    return evaluate


@pytest.fixture(scope="module")
def local_rows(tmp_path_factory):
    """The rows of `VM_COMMAND` in a single process."""
    folder = tmp_path_factory.mktemp("local")
    subprocess.run([*VM_COMMAND, "--out", str(folder)], check=True, capture_output=True)
    return rows_in(folder)


def rows_in(folder):
    """Return the rows without their measured time and memory."""
    return [replace(row, wall=0.0, cpu=0.0, peak_mb=0.0) for row in read_results(Path(folder)).rows]


def shards_in(folder):
    return list(folder.glob("*/*.json"))


class Killer(threading.Thread):
    """Kills the first process that `find_pids` returns, as soon as the evaluation has written a shard."""

    def __init__(self, folder, find_pids):
        super().__init__(daemon=True)
        self.folder = folder
        self.find_pids = find_pids

        self.killed_pid = None
        self.n_shards_before = 0

    def run(self):
        pids = wait_until(lambda: shards_in(self.folder) and self.find_pids())
        self.n_shards_before = len(shards_in(self.folder))
        os.kill(pids[0], signal.SIGKILL)
        self.killed_pid = pids[0]


def test_a_cluster_gives_the_results_of_one_process(evaluate_into, ray_options, tiny):
    run = train(tiny("maskable_ppo"), "run", display=QUIET).folder
    arguments = ("vm", "--seconds", 0.1, "--limit", 2, "--against", "greedy,ruin_recreate", "--agent", run.resolve())
    small_clusters = ("--set", "n_pms=3", "--set", "max_moves=4")

    evaluate_into("local", *arguments, *small_clusters)
    evaluate_into("ray", *arguments, *small_clusters, *ray_options)

    assert rows_in("ray") == rows_in("local")


def test_a_cluster_gives_the_same_results_on_a_problem_with_a_hidden_future(evaluate_into, ray_options):
    arguments = ("voting", "--seconds", 0.1, "--limit", 2, "--against", "random,self_consistency,index")

    evaluate_into("local", *arguments)
    evaluate_into("ray", *arguments, *ray_options)

    assert rows_in("ray") == rows_in("local")


def test_a_cluster_gives_the_benchmark_scores_of_one_process(cluster, tmp_path):
    options = {"tasks": "budget", "quick": True}

    local = allocenv.benchmark("two_stage", out=tmp_path / "local", **options)
    on_ray = allocenv.benchmark("two_stage", out=tmp_path / "ray", engine="ray", address=cluster.address, **options)

    assert on_ray.scores()["two_stage"] == local.scores()["two_stage"]


def test_a_killed_worker_is_replaced(evaluate_into, cluster, ray_options, local_rows, result_cache):
    killer = Killer(result_cache, lambda: workers_of(cluster, "_run_in_worker"))
    killer.start()

    evaluate_into("out", *VM_ARGUMENTS, *ray_options)

    assert killer.killed_pid is not None
    assert killer.n_shards_before < N_TASKS
    assert rows_in("out") == local_rows


def test_a_killed_driver_resumes_without_repeating_finished_tasks(evaluate_into, ray_options, local_rows, result_cache):
    command = [*VM_COMMAND, *ray_options, "--out", "out"]
    driver = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(lambda: len(shards_in(result_cache)) >= 2 or driver.poll() is not None)
    driver.kill()
    driver.wait()

    shards = shards_in(result_cache)
    finished_tasks = [rows for shard in shards for rows in json.loads(shard.read_text())["results"].values()]
    assert 2 <= len(finished_tasks) < N_TASKS

    evaluate_into("out", *VM_ARGUMENTS, *ray_options)

    assert set(read_results(Path("out")).details["reused"]) == {rows[0]["method"] for rows in finished_tasks}
    assert rows_in("out") == local_rows

    # A task that ran again would have another measured time.
    earlier_times = {row["wall"] for rows in finished_tasks for row in rows}
    assert earlier_times <= {row.wall for row in read_results(Path("out")).rows}


def test_the_remaining_node_takes_over_from_a_killed_one(evaluate_into, cluster, ray_options, local_rows, result_cache):
    node = next(iter(cluster.worker_nodes))
    killer = Killer(result_cache, lambda: [raylet_of(node)])
    killer.start()

    evaluate_into("out", *VM_ARGUMENTS, *ray_options)

    assert killer.killed_pid is not None
    assert killer.n_shards_before < N_TASKS
    assert rows_in("out") == local_rows
