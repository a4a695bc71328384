"""Shards on a Ray cluster get the weights of one process, even if a worker or a node is lost."""

import os
import subprocess
import sys

import pytest
import torch

import allocenv
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.nodes import reserve_cpus
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.shards.agent import ShardedAgent
from allocenv.agents.training.loop import QUIET, train
from tests.support.paths import ROOT
from tests.support.sharded import sharded_config
from tests.support.training import assert_same_weights
from tests.support.two_raylets import two_raylets, workers_of
from tests.support.waiting import HUNG, wait_until

ray = pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]


@pytest.fixture(scope="module")
def fault_file(tmp_path_factory):
    return tmp_path_factory.mktemp("faults") / "fault"


@pytest.fixture(scope="module")
def cluster(fault_file):
    """One cluster for all tests. The one that kills a node comes last."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine
        patch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)
        patch.setenv("FAULT_FILE", str(fault_file))
        ray_cluster = two_raylets()
    yield ray_cluster
    ray_cluster.shutdown()


def train_on(cluster, out, **options):
    return allocenv.train(sharded_config().to_dict(), out=out, engine="ray", address=cluster.address, **options)


def test_a_training_waits_for_a_free_cpu_until_the_first_signal(cluster, tiny_file, tmp_path):
    options = ("--engine", "ray", "--address", cluster.address, "--out", tmp_path)
    command = [sys.executable, "-m", "allocenv", "train", tiny_file(shards=2), *options]

    with ray_connection(cluster.address):
        reserve_cpus(1, "another job", lambda room: room)
        driver = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        try:
            assert any("Waiting for 1 free CPU for a shard" in line for line in driver.stderr)
            driver.terminate()
            driver.communicate(timeout=HUNG)
        finally:
            driver.kill()

    assert driver.returncode == 130


def test_a_users_error_in_a_rank_arrives_as_itself_and_leaves_no_actor(cluster, fault_file, tmp_path):
    fault_file.write_text("raise")

    with pytest.raises(ZeroDivisionError, match="a bug of the user's"):
        train_on(cluster, tmp_path)

    wait_until(lambda: not workers_of(cluster, "RankActor"))


def test_seeds_on_a_cluster_get_the_weights_of_local_ones(cluster, tiny_file, succeeds, tmp_path):
    command = ("train", tiny_file("stable_baselines3:DQN", n_eval_episodes=1).name, "--seeds", 2, "--no-progress")
    succeeds(*command, "--out", "local", "--processes", 1)
    succeeds(*command, "--out", "ray", "--engine", "ray", "--address", cluster.address)

    weights = [TrainedAgent.from_run(run, "last").weights for run in sorted(tmp_path.glob("*/vm/DQN/*"))]
    assert len(weights) == 4
    torch.testing.assert_close(weights[:2], weights[2:], rtol=0, atol=0)


def test_a_training_outlives_a_worker_and_a_node(cluster, fault_file, tmp_path, monkeypatch, capsys, log):
    local_run = train(sharded_config(), tmp_path / "local", display=QUIET).folder
    run_iteration = ShardedAgent.run_iteration

    def lose_the_node_late(agent):
        if agent.steps_done > agent.total_steps / 2:
            for node in list(cluster.worker_nodes):
                cluster.remove_node(node, allow_graceful=False)
        run_iteration(agent)

    monkeypatch.setattr(ShardedAgent, "run_iteration", lose_the_node_late)
    fault_file.write_text("die")
    run = train_on(cluster, tmp_path, resume=False)

    messages = capsys.readouterr().err
    assert messages.count("The 3 shards run in 2 processes.") == 2
    assert "take turns in one process" in messages
    assert messages.count("is resumed after") == log.text.count("a worker or a node was lost") >= 2
    assert_same_weights(run, local_run)
