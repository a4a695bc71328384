"""Training on a Ray cluster survives the loss of a runner, a node or the driver."""

import json
import os
import re
import signal
import subprocess
import sys
import threading

import pytest
import torch

from allocenv.agents.engines.builders import ray_builder
from allocenv.agents.files.checkpoint import Checkpoints, read_checkpoint, read_header
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training.loop import train
from tests.support.training import make_evaluator
from tests.support.two_raylets import two_raylets, workers_of
from tests.support.waiting import HUNG, wait_until

ray = pytest.importorskip("ray")
pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]

ITERATION_STEPS = 16  # two environments, eight steps each


@pytest.fixture(scope="module")
def cluster():
    """One cluster for all tests. The one that kills a node comes last, since Ray would keep waiting for that node."""
    os.environ.setdefault("RAY_worker_niceness", "0")  # otherwise workers starve on a busy machine
    ray_cluster = two_raylets()
    yield ray_cluster
    ray_cluster.shutdown()


class FaultInjector:
    """Kills the env runner on the head node during one rollout, and the other node during a later one."""

    def __init__(self, cluster, runner_iteration, node_iteration):
        self.cluster = cluster
        self.fault_by_iteration = {runner_iteration: self.kill_runner, node_iteration: self.kill_node}

        self.initial_weights = None
        self.batch_sizes = []
        self.killed = []

    def collect(self, original_collect, algorithm):
        iteration = len(self.batch_sizes)
        if iteration == 0:
            self.initial_weights = {name: weight.clone() for name, weight in algorithm.policy_state()[0].items()}

        if iteration in self.fault_by_iteration:
            # A lambda is pickled by value. A function would be imported, and the runners cannot import the tests.
            nodes_and_pids = algorithm.env_runner_group.foreach_env_runner(
                lambda runner: (ray.get_runtime_context().get_node_id(), os.getpid()), local_env_runner=False
            )
            threading.Timer(0.01, self.fault_by_iteration[iteration], [dict(nodes_and_pids)]).start()

        rollouts = original_collect(algorithm)
        self.batch_sizes.append(sum(len(rollout["actions"]) for rollout in rollouts))
        return rollouts

    def kill_runner(self, pid_by_node):
        os.kill(pid_by_node[self.cluster.head_node.node_id], signal.SIGKILL)
        self.killed.append("runner")

    def kill_node(self, pid_by_node):
        (node,) = self.cluster.worker_nodes
        self.cluster.remove_node(node, allow_graceful=False)
        self.killed.append("node")


def last_saved_step(run):
    checkpoint = Checkpoints(run / "checkpoints").find("last")
    return read_header(checkpoint).step if checkpoint else 0


def test_graphs_reach_a_learner_in_another_process_even_if_one_is_lost(cluster, tiny, tmp_path, monkeypatch):
    from allocenv.agents.engines.rllib.algorithm import RolloutPPO

    def lose_learner_once(algorithm):
        monkeypatch.setattr(RolloutPPO, "policy_state", policy_state)
        ray.kill(algorithm.learner_group._workers[0])
        return policy_state(algorithm)

    policy_state = RolloutPPO.policy_state
    monkeypatch.setattr(RolloutPPO, "policy_state", lose_learner_once)

    config = tiny("graph", total_steps=2 * ITERATION_STEPS)
    with ray_builder(config, address=cluster.address, n_runners=1, n_learners=1) as build_on_cluster:
        train(config, tmp_path, progress=False, build_agent_fn=build_on_cluster)

    state = read_checkpoint(Checkpoints(tmp_path / "checkpoints").find("last"))
    assert state["weights"]["shortcut"].any()  # it starts at zero
    assert state["agent"]["counters"]["ent_coef"] == config.agent_params.ent_coef / 2


def test_a_driver_without_a_gpu_waits_for_its_learners_until_the_first_signal(cluster, tiny_file, tmp_path):
    options = ("--engine", "ray", "--address", cluster.address, "--learners", "1", "--out", tmp_path)
    command = [sys.executable, "-m", "allocenv", "train", tiny_file(device="cuda"), *options]

    driver = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    try:
        assert any("Waiting for 1 CPU (2 free) and 1 GPU (0 free)" in line for line in driver.stderr)
        driver.terminate()
        _, err = driver.communicate(timeout=HUNG)
    finally:
        driver.kill()

    assert driver.returncode == 130
    assert "Stopped at step 0." in err


def test_seeds_on_a_cluster_get_the_weights_of_local_ones(cluster, tiny_file, succeeds, tmp_path):
    command = ("train", tiny_file("stable_baselines3:DQN", n_eval_episodes=1).name, "--seeds", 2, "--no-progress")
    succeeds(*command, "--out", "local", "--processes", 1)
    succeeds(*command, "--out", "ray", "--engine", "ray", "--address", cluster.address)

    weights = [TrainedAgent.from_run(run, "last").weights for run in sorted(tmp_path.glob("*/vm/DQN/*"))]
    assert len(weights) == 4
    torch.testing.assert_close(weights[:2], weights[2:], rtol=0, atol=0)


def test_a_killed_runner_is_replaced_and_a_killed_driver_resumes(cluster, tiny_file, tmp_path):
    file = tiny_file("ppo", checkpoint_every=ITERATION_STEPS, total_steps=400 * ITERATION_STEPS)
    options = ("--engine", "ray", "--address", cluster.address, "--no-progress", "--out", str(tmp_path))
    command = [sys.executable, "-m", "allocenv", "train", str(file), *options]
    run = tmp_path / "vm/ppo/default"

    driver = subprocess.Popen(command)
    try:
        wait_until(lambda: last_saved_step(run) >= 2 * ITERATION_STEPS or driver.poll() is not None)
        (runner_pid,) = workers_of(cluster, "Runner")
        os.kill(runner_pid, signal.SIGKILL)

        step_that_needs_a_new_runner = last_saved_step(run) + 3 * ITERATION_STEPS
        wait_until(lambda: last_saved_step(run) >= step_that_needs_a_new_runner or driver.poll() is not None)
        assert driver.poll() is None
    finally:
        driver.kill()
        driver.wait()

    saved_step = last_saved_step(run)
    total_steps = (saved_step // ITERATION_STEPS + 3) * ITERATION_STEPS
    resume_command = [*command, "--learners", "1", "--set", f"train.total_steps={total_steps}"]
    resumed = subprocess.run(resume_command, capture_output=True, text=True, timeout=HUNG, check=False)

    assert resumed.returncode == 0, resumed.stderr
    assert resumed.stdout.startswith("Finished")
    assert last_saved_step(run) == total_steps

    sessions = json.loads((run / "run.json").read_text())["sessions"]
    assert [session["resumed_from"] for session in sessions] == [None, f"step-{saved_step:010d}"]

    evaluations = json.loads((run / "results.json").read_text())["evaluations"]
    evaluated_steps = [evaluation["step"] for evaluation in evaluations]
    assert evaluated_steps == sorted(set(evaluated_steps))
    assert evaluated_steps[-1] == total_steps


def test_a_run_moves_to_a_cluster_survives_two_faults_and_moves_back(cluster, tiny, tmp_path, monkeypatch, succeeds):
    from allocenv.agents.engines.rllib.algorithm import RolloutPPO

    run = tmp_path / "run"
    train(tiny("two_stage", total_steps=ITERATION_STEPS), run, progress=False)
    local_weights = TrainedAgent.from_run(run, "last").weights

    faults = FaultInjector(cluster, runner_iteration=2, node_iteration=5)
    original_collect = RolloutPPO._collect
    monkeypatch.setattr(RolloutPPO, "_collect", lambda algorithm: faults.collect(original_collect, algorithm))

    config = tiny("two_stage", total_steps=9 * ITERATION_STEPS)
    evaluated_steps = []
    with ray_builder(config, cluster.address, n_runners=2) as build_agent_fn:
        result = train(
            config,
            run,
            progress=False,
            build_agent_fn=build_agent_fn,
            evaluate_fn=make_evaluator(config),
            cost_callback=lambda step, best: evaluated_steps.append(step),
        )

    assert all(torch.equal(faults.initial_weights[f"network.{name}"], local_weights[name]) for name in local_weights)
    assert faults.killed == ["runner", "node"]
    assert faults.batch_sizes == [ITERATION_STEPS] * 8
    assert result.finished
    assert result.step == 9 * ITERATION_STEPS
    assert evaluated_steps == sorted(set(evaluated_steps))

    local_result = train(tiny("two_stage", total_steps=11 * ITERATION_STEPS), run, progress=False)
    assert local_result.step == 11 * ITERATION_STEPS

    # The other commands read the run as if it had been trained locally.
    small_evaluation = ("--set", "n_pms=3", "--set", "max_moves=4", "--limit", 1, "--against", "greedy")
    assert re.search(r"Checkpoints: run, .* at step \d+", succeeds("evaluate", "vm", "--agent", run, *small_evaluation))
    succeeds("export", "weights", run, "--name", "exported", "--out", tmp_path)
    succeeds("compare", run, "--html", tmp_path / "report.html")
