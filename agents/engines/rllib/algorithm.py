"""The RLlib algorithm that coordinates the runners and the learners."""

import logging
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import numpy as np
import ray
from ray.rllib.algorithms.ppo import PPO, PPOConfig
from ray.rllib.core import DEFAULT_MODULE_ID
from ray.rllib.core.columns import Columns
from ray.rllib.core.rl_module.rl_module import RLModuleSpec
from ray.rllib.policy.sample_batch import MultiAgentBatch, SampleBatch, concat_samples
from ray.rllib.utils.metrics import LEARNER_RESULTS, NUM_ENV_STEPS_SAMPLED_LIFETIME

from allocenv.agents.config import RunConfig
from allocenv.agents.engines.rllib.learner import ENT_COEF, LEARNING_RATE, METRIC_NAMES, OptimizerState, PPOLearner
from allocenv.agents.engines.rllib.module import PolicyModule
from allocenv.agents.engines.rllib.runner import Rollout, RolloutRunner
from allocenv.agents.files.weights import Weights
from allocenv.agents.sb3.base import EpisodeInfo
from allocenv.core.graph.graph import GRAPH, Graph

RUNNER_TIMEOUT_SECONDS = 300.0  # training fails if no runner responds for this long
PROBE_SECONDS = 1.0  # interval between checks for a restored runner

_STDERR = 2  # the file descriptor

_log = logging.getLogger(__name__)


class IterationResult(NamedTuple):
    """The result of one rollout and its update."""

    n_steps: int
    metrics: dict[str, float]  # the losses and the KL divergence, under SB3's names
    episodes: list[EpisodeInfo]  # the episodes that ended during the rollout


class RolloutPPO(PPO):  # type: ignore[misc]
    """PPO that trains on exactly one rollout per runner, re-collecting any that are lost with a runner."""

    def iterate(self, weights: Weights, learning_rate: float, ent_coef: float) -> IterationResult:
        """Collect a rollout with these weights, and update on it at this learning rate and entropy bonus.

        Raises:
            RuntimeError: no runner has answered for `RUNNER_TIMEOUT_SECONDS`.
            RayError: a learner was lost.
        """
        # `train` calls `training_step` without arguments, so its inputs and outputs are attributes.
        self._weights_ref = ray.put({name: tensor.cpu() for name, tensor in weights.items()})
        self._scheduled = {LEARNING_RATE: learning_rate, ENT_COEF: ent_coef}
        self._n_steps = 0
        self._episodes: list[EpisodeInfo] = []

        learner_results = self.train()[LEARNER_RESULTS][DEFAULT_MODULE_ID]

        metrics = {name: float(learner_results[name]) for name in METRIC_NAMES}
        return IterationResult(self._n_steps, metrics, self._episodes)

    def policy_state(self) -> tuple[Weights, OptimizerState]:
        """Return the policy's weights and optimiser state, which are the same in all learners."""
        weights, optimizer_state = self._call_learners(lambda learner: learner.policy_state())
        return weights, optimizer_state

    def load_policy_state(self, weights: Weights, optimizer_state: OptimizerState) -> None:
        """Load the weights and the optimiser state into all learners."""
        self._call_learners(lambda learner: learner.load_policy_state(weights, optimizer_state))

    def training_step(self) -> None:
        batch, graph = join_rollouts(self._collect())
        batch.shuffle()
        self._n_steps = len(batch)

        # Rollouts of groups vary in size. With unequal shares, one learner would wait for another's last minibatch.
        n_left_over = len(batch) % max(self.config.num_learners, 1)
        if n_left_over:
            batch = batch[: len(batch) - n_left_over]

        results = self.learner_group.update(
            batch=MultiAgentBatch({DEFAULT_MODULE_ID: batch}, len(batch)),
            graph=graph,
            timesteps={**self._scheduled, NUM_ENV_STEPS_SAMPLED_LIFETIME: 0},
            num_epochs=self.config.num_epochs,
            minibatch_size=self.config.minibatch_size,
            shuffle_batch_per_epoch=True,
        )
        self.metrics.aggregate(results, key=LEARNER_RESULTS)

    def _call_learners(self, function: Callable[[PPOLearner], Any]) -> Any:
        """Call a function in all learners, and return the first one's result. Raise the error of any of them."""
        replies = list(self.learner_group.foreach_learner(function))
        for reply in replies:
            if not reply.ok:
                raise reply.get()
        return replies[0].get()

    def _collect(self) -> list[Rollout]:
        """Collect one rollout per runner. If runners are lost, the others collect the missing rollouts."""
        n_rollouts = self.config.num_env_runners
        rollouts: list[Rollout] = []
        last_reply_time = time.monotonic()
        is_waiting = False

        while len(rollouts) < n_rollouts:
            replies = self.env_runner_group.foreach_env_runner(
                "sample", kwargs={"weights": self._weights_ref}, local_env_runner=False
            )

            n_missing = n_rollouts - len(rollouts)
            for columns, episodes in replies[:n_missing]:
                rollouts.append(columns)
                self._episodes.extend(episodes)

            if replies:
                last_reply_time = time.monotonic()
            else:
                if not is_waiting:
                    _log.warning("All env runners are lost. Waiting for one to restart, which needs 1 free CPU.")
                self._wait_for_runners(last_reply_time)
            is_waiting = not replies

        return rollouts

    def _wait_for_runners(self, last_reply_time: float) -> None:
        if time.monotonic() - last_reply_time > RUNNER_TIMEOUT_SECONDS:
            raise RuntimeError(
                f"Expected a runner on the cluster to answer, got none within {RUNNER_TIMEOUT_SECONDS:g} s."
            )

        time.sleep(PROBE_SECONDS)
        self.restore_env_runners(self.env_runner_group)


def join_rollouts(rollouts: Sequence[Rollout]) -> tuple[SampleBatch, Graph | None]:
    """Return the steps of all rollouts as one batch, and their graph if they have one. It is taken out of them.

    The batch holds each step's row in the graph, which RLlib can shuffle and divide. A graph for each step would take
    longer to send and to join than the update takes.
    """
    graphs = [rollout[Columns.OBS].pop(GRAPH) for rollout in rollouts if GRAPH in rollout[Columns.OBS]]
    batch = concat_samples([SampleBatch(rollout) for rollout in rollouts])
    if not graphs:
        return batch, None

    batch[Columns.OBS][GRAPH] = np.arange(len(batch))
    return batch, Graph.concatenate(graphs)


def build_algorithm(run_config: RunConfig, step: int, n_runners: int, n_learners: int) -> RolloutPPO:
    """Start the runners and learners on the cluster. See `algorithm_config` for the arguments."""
    logging.getLogger("ray.rllib").setLevel(logging.ERROR)

    # Ray's C++ core warns that a runner's config must outlive it, which RLlib ensures.
    with _silence_stderr():
        algorithm: RolloutPPO = algorithm_config(run_config, step, n_runners, n_learners).build_algo()
    return algorithm


def algorithm_config(run_config: RunConfig, step: int, n_runners: int, n_learners: int) -> PPOConfig:
    """Return RLlib's config for a run.

    Args:
        run_config: the training configuration.
        step: the number of PPO steps already completed.
        n_runners: the number of env runner processes.
        n_learners: the number of learner processes. With 0, updates run in this process.
    """
    n_envs = run_config.train.n_envs
    params = run_config.agent_params
    n_shards = max(n_learners, 1)

    config = (
        PPOConfig(algo_class=RolloutPPO)
        .environment(env_config={"run": run_config, "step": step})
        .rl_module(rl_module_spec=RLModuleSpec(module_class=PolicyModule, model_config={"run": run_config}))
        .env_runners(
            env_runner_cls=RolloutRunner,
            num_env_runners=n_runners,
            num_envs_per_env_runner=n_envs // n_runners,
            rollout_fragment_length=params.n_steps,
            create_local_env_runner=False,
        )
        .learners(
            num_learners=n_learners,
            num_gpus_per_learner=int(run_config.train.uses_cuda),
            add_default_connectors_to_learner_pipeline=False,
        )
        .training(
            learner_class=PPOLearner,
            train_batch_size_per_learner=params.n_steps * n_envs // n_shards,
            minibatch_size=params.batch_size // n_shards,
            num_epochs=params.n_epochs,
            grad_clip=params.max_grad_norm,
            grad_clip_by="global_norm",
        )
        .fault_tolerance(restart_failed_env_runners=True, env_runner_health_probe_timeout_s=PROBE_SECONDS)
        .reporting(min_time_s_per_iteration=0)
        .debugging(log_level="ERROR", seed=run_config.seed)
    )
    config._dont_auto_sync_env_runner_states = True  # the runners have no state
    return config


@contextmanager
def _silence_stderr() -> Iterator[None]:
    """Discard what is written to stderr in the block, even by native code."""
    original_stderr = os.dup(_STDERR)
    null_device = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null_device, _STDERR)
    try:
        yield
    finally:
        os.dup2(original_stderr, _STDERR)
        os.close(original_stderr)
        os.close(null_device)
