"""RLlib's PPO on the rollouts and networks of SB3: one iteration is one rollout and its update.

Runners run SB3's own rollout loop over a share of the environments. One learner, or several that share each minibatch,
carry out SB3's update.
"""

import logging
import math
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import numpy as np
import ray
import torch
from gymnasium import spaces
from ray.rllib.algorithms.ppo import PPO, PPOConfig
from ray.rllib.algorithms.ppo.torch.ppo_torch_learner import PPOTorchLearner
from ray.rllib.core import DEFAULT_MODULE_ID
from ray.rllib.core.columns import Columns
from ray.rllib.core.rl_module.apis.value_function_api import ValueFunctionAPI
from ray.rllib.core.rl_module.rl_module import RLModuleSpec
from ray.rllib.core.rl_module.torch.torch_rl_module import TorchRLModule
from ray.rllib.env import INPUT_ENV_SINGLE_SPACES, INPUT_ENV_SPACES
from ray.rllib.env.env_runner import EnvRunner
from ray.rllib.evaluation.postprocessing import Postprocessing
from ray.rllib.policy.sample_batch import MultiAgentBatch, SampleBatch, concat_samples
from ray.rllib.utils.metrics import LEARNER_RESULTS, NUM_ENV_STEPS_SAMPLED_LIFETIME
from stable_baselines3.common.logger import Logger
from torch import Tensor
from torch.nn.functional import mse_loss

from allocenv.agents.config import MAX_SEED, RunConfig
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.params import PPOParams

MASKS, ENTROPY = "action_masks", "entropy"


def worker_agent(config: RunConfig, n_envs: int, seed: int) -> OnPolicyAgent:
    """Build the config's agent on the CPU, with `n_envs` environments of its own and no logging."""
    torch.set_num_threads(config.train.num_threads)
    params = replace(config.agent_params, batch_size=max(2, config.agent_params.n_steps * n_envs))  # it never updates
    train = replace(config.train, n_envs=n_envs, device="cpu")
    changed = replace(config, seed=seed, train=train, agent_params=params)
    agent: OnPolicyAgent = agent_class(config.agent)(changed, config.make_problem(), Logger(None, []))
    return agent


class PolicyModule(TorchRLModule, ValueFunctionAPI):  # type: ignore[misc]
    """SB3 policy of an agent as an RLModule; `model_config["run"]` is the RunConfig.

    In training, stage two is evaluated for the slot chosen in the rollout, under the mask and features stored beside
    the observation; nothing is sampled again.
    """

    def setup(self) -> None:
        run: RunConfig = self.model_config["run"]
        agent = worker_agent(run.for_acting(), 1, run.seed)
        self.policy = agent.model.policy
        self.discrete = isinstance(agent.model.action_space, spaces.Discrete)
        agent.close()

    def _forward(self, batch: dict[str, Any], **kwargs: Any) -> dict[str, Any]:
        actions, values, log_prob = self.policy(batch[Columns.OBS])
        return {Columns.ACTIONS: actions, Columns.VF_PREDS: values.flatten(), Columns.ACTION_LOGP: log_prob}

    def _forward_train(self, batch: dict[str, Any], **kwargs: Any) -> dict[str, Any]:
        actions = batch[Columns.ACTIONS]
        if self.discrete:
            actions = actions.long().flatten()
        masks = {MASKS: batch[MASKS]} if MASKS in batch else {}
        values, log_prob, entropy = self.policy.evaluate_actions(batch[Columns.OBS], actions, **masks)
        entropy = -log_prob if entropy is None else entropy  # SB3's own approximation
        return {Columns.VF_PREDS: values.flatten(), Columns.ACTION_LOGP: log_prob, ENTROPY: entropy}

    def compute_values(self, batch: dict[str, Any], embeddings: Any = None) -> torch.Tensor:
        """Return the predicted returns: [B]."""
        values: torch.Tensor = self.policy.predict_values(batch[Columns.OBS]).flatten()
        return values


COLUMNS = {  # field of SB3's rollout buffer -> RLlib's name
    "observations": Columns.OBS,
    "actions": Columns.ACTIONS,
    "old_log_prob": Columns.ACTION_LOGP,
    "advantages": Postprocessing.ADVANTAGES,
    "returns": Postprocessing.VALUE_TARGETS,
    MASKS: MASKS,
}


class RolloutRunner(EnvRunner):  # type: ignore[misc]
    """Runner for a share of a run's environments.

    `env_config["run"]` is the RunConfig, `env_config["step"]` the step at which the runner starts.
    Each `sample` is a rollout of `n_steps` with the weights passed to the call, so a restarted runner needs no state.
    RLlib's own runner would loop over environments and episodes in Python.
    """

    def __init__(self, *, config: Any, **kwargs: Any) -> None:
        super().__init__(config=config, **kwargs)
        run: RunConfig = config.env_config["run"]
        again = ray.get_runtime_context().was_current_actor_reconstructed
        drawn = np.random.SeedSequence([run.seed, config.env_config["step"], self.worker_index, int(again)])
        seed = int(drawn.generate_state(1)[0]) % (MAX_SEED + 1)
        self.agent = worker_agent(run, config.num_envs_per_env_runner, seed)

    def sample(self, weights: Any = None, **kwargs: Any) -> tuple[dict[str, Any], list[dict[str, Any]]]:
        """Return a rollout as columns [n_steps * n_envs, ...], and the episodes that ended in it."""
        agent, model = self.agent, self.agent.model
        if weights is not None:
            model.policy.load_state_dict(weights)
        model.ep_info_buffer.clear()
        model.collect_rollouts(agent.env, agent._callback, model.rollout_buffer, model.n_steps)
        return columns_of(model.rollout_buffer), list(model.ep_info_buffer)

    def cpu_seconds(self) -> float:
        """Return the CPU seconds of this process since it started."""
        return time.process_time()

    def get_spaces(self) -> dict[str, Any]:
        both = (self.agent.env.observation_space, self.agent.env.action_space)
        return {DEFAULT_MODULE_ID: both, INPUT_ENV_SPACES: both, INPUT_ENV_SINGLE_SPACES: both}

    def assert_healthy(self) -> None:
        assert self.agent is not None

    def get_state(self, *args: Any, **kwargs: Any) -> dict[str, Any]:
        """Return an empty state: weights come with every call."""
        return {}

    def set_state(self, state: dict[str, Any]) -> None:
        """Do nothing: `get_state` returns no state."""

    def stop(self) -> None:
        self.agent.close()


def columns_of(buffer: Any) -> dict[str, Any]:
    """Return the contents of an SB3 rollout buffer as arrays [steps * environments, ...] under RLlib's names."""
    held = next(buffer.get())._asdict()
    return {name: _arrays(held[key]) for key, name in COLUMNS.items() if key in held}


def _arrays(value: Any) -> Any:
    """Convert tensors, or dictionaries of them, to arrays, which are transferred without a copy."""
    if isinstance(value, dict):
        return {name: _arrays(part) for name, part in value.items()}
    return value.numpy() if isinstance(value, Tensor) else value


RATE = "learning_rate"  # passed along with the step counts
FIGURES = ("policy_gradient_loss", "value_loss", "entropy_loss", "approx_kl")  # SB3's names


class PPOLearner(PPOTorchLearner):  # type: ignore[misc]
    """PPO learner with SB3's loss, optimiser, advantage normalisation and early stopping at `target_kl`.

    `learner_config_dict["params"]` are the agent's PPOParams.
    """

    def state(self) -> tuple[dict[str, Tensor], dict[str, Any]]:
        """Return weights and optimiser state of the policy, on the CPU: the caller may have no other device."""
        return _on_cpu(self._policy().state_dict()), _on_cpu(self._policy().optimizer.state_dict())

    def take_over(self, weights: dict[str, Tensor], optimizer: dict[str, Any]) -> None:
        """Load what `state` returned, here or in another process."""
        self._policy().load_state_dict(weights)
        self._policy().optimizer.load_state_dict(optimizer)

    def configure_optimizers_for_module(self, module_id: str, config: Any = None) -> None:
        parameters = self.get_parameters(self.module[module_id])
        self.register_optimizer(module_id=module_id, optimizer=self._policy().optimizer, params=parameters)

    def before_gradient_based_update(self, *, timesteps: dict[str, Any]) -> None:
        super().before_gradient_based_update(timesteps=timesteps)
        self._too_far, self._latest = False, None
        for optimizer in self._optimizer_parameters:
            self._set_optimizer_lr(optimizer, timesteps[RATE])

    def compute_loss_for_module(self, *, module_id: str, config: Any, batch: Any, fwd_out: Any) -> Tensor:
        params: PPOParams = config.learner_config_dict["params"]
        advantages = batch[Postprocessing.ADVANTAGES]
        if params.normalize_advantage and len(advantages) > 1:
            advantages = (advantages - advantages.mean()) / (advantages.std() + 1e-8)
        log_ratio = fwd_out[Columns.ACTION_LOGP] - batch[Columns.ACTION_LOGP]
        ratio = log_ratio.exp()
        near = ratio.clamp(1 - params.clip_range, 1 + params.clip_range)
        policy_loss = -torch.min(advantages * ratio, advantages * near).mean()
        value_loss = mse_loss(batch[Postprocessing.VALUE_TARGETS], fwd_out[Columns.VF_PREDS])
        entropy_loss = -fwd_out[ENTROPY].mean()
        kl = self._mean_of_learners((ratio - 1 - log_ratio).mean().detach())
        self._too_far = params.target_kl is not None and bool(kl > 1.5 * params.target_kl)
        figures = dict(zip(FIGURES, (policy_loss, value_loss, entropy_loss, kl), strict=True))
        self.metrics.log_dict(figures, key=module_id, window=1)
        loss: Tensor = policy_loss + params.ent_coef * entropy_loss + params.vf_coef * value_loss
        return loss

    def apply_gradients(self, gradients_dict: Any) -> None:
        if not self._too_far:
            super().apply_gradients(gradients_dict)

    def _update(self, batch: Any, **kwargs: Any) -> Any:
        if not self._too_far:  # otherwise skip the remaining minibatches, as in SB3
            self._latest = super()._update(batch, **kwargs)
        return self._latest

    def _mean_of_learners(self, value: Tensor) -> Tensor:
        """Return the mean over all learners: they must stop at the same minibatch, or their weights diverge."""
        if self.config.num_learners > 1:
            torch.distributed.all_reduce(value)
            value = value / self.config.num_learners
        return value

    def _policy(self) -> Any:
        return self.module[DEFAULT_MODULE_ID].unwrapped().policy


def _on_cpu(value: Any) -> Any:
    """Move the tensors in nested dictionaries to the CPU, where every process can read them."""
    if isinstance(value, dict):
        return {key: _on_cpu(part) for key, part in value.items()}
    return value.cpu() if isinstance(value, Tensor) else value


PATIENCE = 300.0  # seconds without any runner before a training gives up
PROBE = 1.0  # seconds between checks whether a lost runner is back


def build_algorithm(run: RunConfig, step: int, runners: int, learners: int) -> "RolloutPPO":
    """Start runners and learners on the cluster; with `learners=0` this process runs the update."""
    logging.getLogger("ray.rllib").setLevel(logging.ERROR)
    with _core_silent():
        algorithm: RolloutPPO = algorithm_config(run, step, runners, learners).build_algo()
    return algorithm


@contextmanager
def _core_silent() -> Iterator[None]:
    """Silence Ray's C++ core, which warns on stderr that a runner's config must outlive it; RLlib ensures that."""
    kept, nowhere = os.dup(2), os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, 2)
    try:
        yield
    finally:
        os.dup2(kept, 2)
        os.close(kept)
        os.close(nowhere)


def algorithm_config(run: RunConfig, step: int, runners: int, learners: int) -> PPOConfig:
    """Return RLlib's config for a run that continues from `step`."""
    train, params, shares = run.train, run.agent_params, max(learners, 1)
    config = (
        PPOConfig(algo_class=RolloutPPO)
        .environment(env_config={"run": run, "step": step})
        .rl_module(rl_module_spec=RLModuleSpec(module_class=PolicyModule, model_config={"run": run}))
        .env_runners(
            env_runner_cls=RolloutRunner,
            num_env_runners=runners,
            num_envs_per_env_runner=train.n_envs // runners,
            rollout_fragment_length=params.n_steps,
            create_local_env_runner=False,
        )
        .learners(
            num_learners=learners,
            num_gpus_per_learner=int(train.device.startswith("cuda")),
            learner_config_dict={"params": params},
            add_default_connectors_to_learner_pipeline=False,
        )
        .training(
            learner_class=PPOLearner,
            train_batch_size_per_learner=params.n_steps * train.n_envs // shares,
            minibatch_size=params.batch_size // shares,
            num_epochs=params.n_epochs,
            grad_clip=params.max_grad_norm,
            grad_clip_by="global_norm",
        )
        .fault_tolerance(restart_failed_env_runners=True, env_runner_health_probe_timeout_s=PROBE)
        .reporting(min_time_s_per_iteration=0)
        .debugging(log_level="ERROR", seed=run.seed)
    )
    config._dont_auto_sync_env_runner_states = True  # runners keep no state
    return config


class RolloutPPO(PPO):  # type: ignore[misc]
    """PPO on exactly the requested number of steps: steps lost with a runner are collected again."""

    def iterate(self, weights: Mapping[str, Tensor], learning_rate: float) -> tuple[dict[str, float], list[Any]]:
        """Collect a rollout with these weights and update on it; return SB3's metrics and the episodes that ended.

        Raises:
            RuntimeError: no runner came back for a long time.
            RayError: a learner was lost.
        """
        self._weights, self._rate = ray.put({name: weight.cpu() for name, weight in weights.items()}), learning_rate
        results = self.train()[LEARNER_RESULTS][DEFAULT_MODULE_ID]
        return {name: float(results[name]) for name in FIGURES}, self._episodes

    def state(self) -> Any:
        """Return weights and optimiser state of the policy, as in `PPOLearner.state`."""
        return self.learner_group.foreach_learner(lambda learner: learner.state()).result_or_errors[0].get()

    def take_over(self, weights: Mapping[str, Tensor], optimizer: Mapping[str, Any]) -> None:
        """Load weights and optimiser state into all learners."""
        for done in self.learner_group.foreach_learner(lambda learner: learner.take_over(weights, optimizer)):
            done.get()

    def cpu_seconds(self) -> float:
        """Return the CPU seconds of all runners since they started."""
        return math.fsum(self.env_runner_group.foreach_env_runner("cpu_seconds", local_env_runner=False))

    def training_step(self) -> None:
        batch = self._collect()
        results = self.learner_group.update(
            batch=MultiAgentBatch({DEFAULT_MODULE_ID: batch}, len(batch)),
            timesteps={RATE: self._rate, NUM_ENV_STEPS_SAMPLED_LIFETIME: 0},
            num_epochs=self.config.num_epochs,
            minibatch_size=self.config.minibatch_size,
            shuffle_batch_per_epoch=True,
        )
        self.metrics.aggregate(results, key=LEARNER_RESULTS)

    def _collect(self) -> SampleBatch:
        """Collect one rollout per runner; if runners are lost, the others collect the missing ones."""
        parts: list[SampleBatch] = []
        self._episodes: list[Any] = []
        seen = time.monotonic()
        while (missing := self.config.num_env_runners - len(parts)) > 0:
            found = self.env_runner_group.foreach_env_runner(
                "sample", kwargs={"weights": self._weights}, local_env_runner=False
            )
            for columns, episodes in found[:missing]:
                parts.append(SampleBatch(columns))
                self._episodes += episodes
            if found:
                seen = time.monotonic()
            elif time.monotonic() - seen > PATIENCE:
                raise RuntimeError(f"Expected a runner on the cluster to answer, got none within {PATIENCE:g} s.")
            else:
                time.sleep(PROBE)
                self.restore_env_runners(self.env_runner_group)
        return concat_samples(parts).shuffle()
