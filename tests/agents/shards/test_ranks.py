"""Shards in workers of this machine: the same weights as in one process, whatever befalls a worker."""

import ipaddress
import os
import signal
import subprocess
import sys
from contextlib import closing
from functools import partial

import psutil
import pytest
import torch
from stable_baselines3.common.logger import Logger

from allocenv import UserError
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.shards.agent import ShardedAgent
from allocenv.agents.shards.ranks import call_workers, local_ranks
from allocenv.agents.training.loop import QUIET, Hooks, train
from tests.support.paths import ROOT
from tests.support.sharded import last_saved_step, sharded_config
from tests.support.training import assert_same_weights
from tests.support.waiting import HUNG, wait_until

pytestmark = pytest.mark.slow

TWO_RANKS = partial(ShardedAgent, start_ranks=partial(local_ranks, n_processes=2))


@pytest.fixture(scope="module")
def unbroken_run(tmp_path_factory):
    """The run of `sharded_config` in one process."""
    return train(sharded_config(), tmp_path_factory.mktemp("unbroken"), display=QUIET).folder


def workers_of(process):
    living = [child for child in process.children() if child.status() != psutil.STATUS_ZOMBIE]
    return [child for child in living if "tracker" not in " ".join(child.cmdline())]


def test_a_feature_that_begins_to_vary_in_training_is_released(unbroken_run):
    def is_pending(checkpoint):
        inputs = TrainedAgent.from_run(unbroken_run, checkpoint).build().feature_inputs
        (columns,) = (columns for columns in inputs.groups.values() if "rare" in columns.names)
        return columns.is_pending[columns.names.index("rare")]

    assert is_pending("step-0000000000")
    assert not is_pending("last")


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "error", "message"),
    [
        ("die", UserError, "has died"),
        pytest.param("raise", ZeroDivisionError, "a bug of the user's", marks=pytest.mark.long),
        pytest.param("hang", UserError, "has not answered for 5 seconds", marks=pytest.mark.long),
    ],
)
def test_after_a_fault_no_worker_is_left_and_one_process_resumes(
    unbroken_run, tmp_path, monkeypatch, fault, error, message
):
    def shorten_timeout(agent):
        """The start of the workers may take longer than a test can wait for one that hangs."""
        submit_fns, _, death = agent.ranks.args
        agent.ranks = partial(call_workers, submit_fns, 5, death)

    (tmp_path / "fault").write_text(fault)
    monkeypatch.setenv("FAULT_FILE", str(tmp_path / "fault"))
    earlier_workers = workers_of(psutil.Process())
    run = tmp_path / "run"

    hooks = Hooks(iteration_callback=shorten_timeout if fault == "hang" else None)
    with pytest.raises(error, match=message):
        train(sharded_config(), run, hooks=hooks, display=QUIET, build_agent_fn=TWO_RANKS)

    assert set(workers_of(psutil.Process())) <= set(earlier_workers)
    assert last_saved_step(run) > 0
    train(sharded_config(), run, display=QUIET)
    assert_same_weights(run, unbroken_run)


def test_workers_resume_one_process_pass_on_warnings_and_listen_only_on_the_loopback(tiny, log):
    """The network has dropout, so its gradients need each shard's own generator too."""
    policy = {"policy": "MultiInputPolicy", "policy_kwargs": {"activation_fn": "torch.nn:Dropout", "net_arch": [4]}}
    tables = tiny("maskable_ppo", n_envs=3, shards=3).to_dict()
    config = RunConfig.from_dict(tables | {"agent_params": {"n_steps": 8, "batch_size": 12, **policy}})
    alone, together = (build(config, config.make_problem(), Logger(None, [])) for build in (ShardedAgent, TWO_RANKS))
    alone.run_iteration()
    log.clear()

    with closing(together):
        together.load_state_dict(alone.state_dict())
        together.run_iteration()
        alone.run_iteration()
        sockets = [each for pid in together.ranks(lambda rank: os.getpid()) for each in sockets_of(pid)]

    torch.testing.assert_close(together.weights(), alone.weights(), rtol=0, atol=0)
    assert log.text.count("as dropout and batch normalisation do") == 1
    assert sockets
    assert all(ipaddress.ip_address(each.laddr.ip).is_loopback for each in sockets)


def sockets_of(pid):
    return [each for each in psutil.net_connections() if each.pid == pid]


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, to report 32 cores")
def test_a_command_on_many_cores_has_a_rank_for_each_shard_and_stops_in_order(tmp_path):
    config = sharded_config(total_steps=3_000)
    (tmp_path / "wide.toml").write_text(config.to_toml())
    run = config.folder(tmp_path)

    command = [".ci/cores", "32", sys.executable, "-m", "allocenv", "train", tmp_path / "wide.toml", "--out", tmp_path]
    process = psutil.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True, start_new_session=True)
    wait_until(lambda: last_saved_step(run) or process.poll() is not None)
    workers = workers_of(process)
    os.killpg(process.pid, signal.SIGINT)
    _, messages = process.communicate(timeout=HUNG)

    assert process.returncode == 130
    assert "The 3 shards run in 3 processes." in messages
    assert "Stopped after" in messages
    assert not any(worker.is_running() for worker in workers)

    train(config, run, display=QUIET)
    assert_same_weights(run, train(config, tmp_path / "unbroken", display=QUIET).folder)
