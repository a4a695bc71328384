"""The env runner: a worker that collects rollouts with SB3's own loop."""

from dataclasses import replace
from typing import Any, TypeAlias

import numpy as np
import ray
import torch
from gymnasium import Space
from ray.rllib.algorithms.algorithm_config import AlgorithmConfig
from ray.rllib.core import DEFAULT_MODULE_ID
from ray.rllib.core.columns import Columns
from ray.rllib.env import INPUT_ENV_SINGLE_SPACES, INPUT_ENV_SPACES
from ray.rllib.env.env_runner import EnvRunner
from ray.rllib.evaluation.postprocessing import Postprocessing
from stable_baselines3.common.buffers import RolloutBuffer
from stable_baselines3.common.logger import Logger

from allocenv.agents.config import MAX_SEED, RunConfig
from allocenv.agents.files.weights import Weights
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.base import EpisodeInfo
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.core.graph.graph import GRAPH

ACTION_MASKS = "action_masks"  # both the column name and MaskablePPO's argument name

#: RLlib's name for each field of SB3's rollout buffer.
COLUMN_NAMES = {
    "observations": Columns.OBS,
    "actions": Columns.ACTIONS,
    "old_log_prob": Columns.ACTION_LOGP,
    "old_values": Columns.VF_PREDS,
    "advantages": Postprocessing.ADVANTAGES,
    "returns": Postprocessing.VALUE_TARGETS,
    ACTION_MASKS: ACTION_MASKS,
}

#: A rollout by column name. Each array has a row for each step; the observations are a dictionary of such arrays.
#: A graph among them is one `Graph` with a row for each step.
Rollout: TypeAlias = dict[str, Any]


class RolloutRunner(EnvRunner):  # type: ignore[misc]
    """A runner for a subset of a run's environments. It replaces RLlib's, which loops over environments in Python.

    It receives the weights with each call of `sample`, so a restarted runner needs no state.

    Args:
        config: RLlib's config, with the RunConfig in `env_config["run"]` and the start step in `env_config["step"]`.
    """

    def __init__(self, *, config: AlgorithmConfig, **kwargs: Any) -> None:
        super().__init__(config=config, **kwargs)
        run_config: RunConfig = config.env_config["run"]

        # The seed must differ from those of other runners, earlier sessions, and the runner being replaced.
        is_restarted = ray.get_runtime_context().was_current_actor_reconstructed
        entropy = [run_config.seed, config.env_config["step"], self.worker_index, int(is_restarted)]
        seed = int(np.random.SeedSequence(entropy).generate_state(1)[0]) % (MAX_SEED + 1)

        self.agent = build_worker_agent(run_config, config.num_envs_per_env_runner, seed)

    def sample(self, weights: Weights | None = None, **kwargs: Any) -> tuple[Rollout, list[EpisodeInfo]]:
        """Return a rollout with these weights, and the episodes that ended in it."""
        if weights is not None:
            self.agent.model.policy.load_state_dict(weights)

        self.agent.recent_episodes.clear()
        self.agent.collect_rollout()
        return rollout_columns(self.agent.model.rollout_buffer), list(self.agent.recent_episodes)

    def get_spaces(self) -> dict[str, tuple[Space[Any], Space[Any]]]:
        env_spaces = (self.agent.env.observation_space, self.agent.env.action_space)
        return {DEFAULT_MODULE_ID: env_spaces, INPUT_ENV_SPACES: env_spaces, INPUT_ENV_SINGLE_SPACES: env_spaces}

    def assert_healthy(self) -> None:
        assert self.agent is not None

    def get_state(self, *args: Any, **kwargs: Any) -> dict[str, Any]:
        """Return an empty state: the weights come with every call."""
        return {}

    def set_state(self, state: dict[str, Any]) -> None:
        """Do nothing: the runner has no state."""

    def stop(self) -> None:
        self.agent.close()


def build_worker_agent(config: RunConfig, n_envs: int, seed: int) -> OnPolicyAgent:
    """Build the config's agent on the CPU, with `n_envs` environments of its own and without logging."""
    torch.set_num_threads(config.train.num_threads)

    # SB3 warns unless the batch size divides the rollout size.
    rollout_size = config.agent_params.n_steps * n_envs
    worker_config = replace(
        config,
        seed=seed,
        train=replace(config.train, n_envs=n_envs, device="cpu"),
        agent_params=replace(config.agent_params, batch_size=max(2, rollout_size)),
    )

    on_policy_class: type[OnPolicyAgent] = agent_class(config.agent)
    return on_policy_class(worker_config, config.make_problem(), Logger(folder=None, output_formats=[]))


def rollout_columns(buffer: RolloutBuffer) -> Rollout:
    """Return the contents of a full rollout buffer as NumPy arrays, which Ray transfers without a copy."""
    samples = next(buffer.get())._asdict()  # without a batch size, the first batch is the whole buffer

    rollout: Rollout = {}
    for field, column in COLUMN_NAMES.items():
        if field not in samples:  # only MaskablePPO stores masks
            continue

        values = samples[field]
        if isinstance(values, dict):
            rollout[column] = {key: part if key == GRAPH else part.numpy() for key, part in values.items()}
        else:
            rollout[column] = values.numpy()
    return rollout
