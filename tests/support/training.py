"""Helpers for the tests that train agents."""

from collections.abc import Mapping
from pathlib import Path

import torch
from stable_baselines3.common.logger import Logger

import allocenv
from allocenv.agents.base import Trainable, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training.validation import PolicyEvaluator
from allocenv.core.batch import Batch

EVALUATION_SEED = 99

#: Parameters that make each problem's episodes short.
SMALL_PARAMS = {
    "vm": {"n_pms": 4, "max_moves": 3},
    "storage": {"episode": 60, "warm": 200, "max_requests": 400},
    "task": {"n_entities": 8, "n_tasks": 3, "step_limit": 30},
    "missions": {"n_entities": 6, "n_tasks": 8},
    "budget": {"prompts": 16, "offered": 8, "passes": 0.5},
    "budget/rounds": {"prompts": 96, "sources": 3, "updates": 3, "rollouts": 24},
    "voting": {"questions": 4, "budget": 2},
}

#: Options of `data generate` that keep the files small.
SMALL_FILE = {"vm": ("--machines", 12), "storage": ("--requests", 2_000)}
SHORT_TRAINING = {
    "train.total_steps": 32,
    "train.n_envs": 2,
    "train.n_eval_episodes": 2,
    "train.figures": False,
    "agent_params.n_steps": 16,
    "agent_params.batch_size": 32,
}


def untrained_agent(config: RunConfig) -> Trainable:
    """Return the config's agent with its initial weights, and without a logger."""
    return build_agent(config, config.make_problem(), Logger(folder=None, output_formats=[]))


def current_values(agent):
    """Return the critic's value of each row's current observation."""
    obs = {name: torch.from_numpy(array) for name, array in agent.env.observe().items()}
    return agent.model.policy.predict_values(obs).detach().numpy()


def make_evaluator(config: RunConfig) -> PolicyEvaluator:
    """Return a function that gives a policy's mean objective on two fixed instances."""
    batch = Batch(config.make_problem(), 2, seed=EVALUATION_SEED)

    def evaluate(policy):
        batch.reset(EVALUATION_SEED)
        for _ in range(batch.problem.max_steps):
            batch.step(policy(batch))
        return {"objective": float(batch.costs().mean())}

    return evaluate


def assert_same_weights(first_run: Path, second_run: Path) -> None:
    """Assert that the last checkpoints of two runs hold exactly the same weights."""
    first = TrainedAgent.from_run(Path(first_run), "last").weights
    second = TrainedAgent.from_run(Path(second_run), "last").weights
    torch.testing.assert_close(first, second, rtol=0, atol=0)


def train_briefly(overrides: Mapping[str, object] | None = None, config: str = "vm/vmr2l", **options) -> Path:
    """Train on tiny clusters for a few steps, and return the run folder."""
    settings = {"train.total_steps": 64, "train.n_eval_episodes": 2, "train.figures": False}
    all_overrides = {**SMALL_PARAMS["vm"], **settings, **(overrides or {})}
    return Path(allocenv.train(config, overrides=all_overrides, progress=False, **options))
