"""A training run small enough for a test."""

import pytest

from allocenv.agents.config import RunConfig

PARAMS = {
    "ppo": {"n_steps": 8, "batch_size": 16, "n_epochs": 2, "width": 8},
    "maskable_ppo": {"n_steps": 8, "batch_size": 16, "n_epochs": 2, "width": 8},
    "two_stage": {
        "n_steps": 8,
        "batch_size": 16,
        "n_epochs": 2,
        "width": 8,
        "imitation_rounds": 3,
        "imitation_rows": 2,
        "imitation_epochs": 2,
    },
    "sb3_contrib:TRPO": {"n_steps": 8, "batch_size": 16, "width": 8},
    "sb3_contrib:RecurrentPPO": {"n_steps": 8, "batch_size": 16, "policy_kwargs": {"lstm_hidden_size": 4}},
    "stable_baselines3:A2C": {"n_steps": 8, "width": 8},
    "stable_baselines3:DQN": {
        "learning_starts": 8,
        "buffer_size": 64,
        "batch_size": 8,
        "steps_per_iteration": 16,
        "width": 8,
    },
    "sb3_contrib:QRDQN": {
        "learning_starts": 8,
        "buffer_size": 64,
        "batch_size": 8,
        "steps_per_iteration": 16,
        "width": 8,
    },
}


@pytest.fixture
def tiny():
    """A config for an agent; keyword arguments are entries of [train]."""

    def make(agent="ppo", **train):
        return RunConfig.from_dict(
            {
                "problem": "vm",
                "agent": agent,
                "params": {"n_pms": 3, "max_moves": 4},
                "train": {
                    "n_envs": 2,
                    "total_steps": 80,
                    "checkpoint_every": 32,
                    "eval_every": 32,
                    "figures": False,
                    **train,
                },
                "agent_params": PARAMS[agent],
            }
        )

    return make
