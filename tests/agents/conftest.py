"""Configs that are small enough to train in a test."""

import math

import pytest

from allocenv.agents.config import RunConfig
from allocenv.utils.display.log import warn_once
from tests.support.training import untrained_agent

# With two environments, an iteration of any of these agents takes 16 steps.
TRAIN = {"n_envs": 2, "total_steps": 80, "checkpoint_every": 32, "eval_every": 32, "figures": False}
PPO_PARAMS = {"n_steps": 8, "batch_size": 16, "n_epochs": 2, "width": 8}
DQN_PARAMS = {"learning_starts": 8, "buffer_size": 64, "batch_size": 8, "steps_per_iteration": 16, "width": 8}

AGENT_PARAMS = {
    "ppo": PPO_PARAMS,
    "maskable_ppo": PPO_PARAMS,
    "two_stage": PPO_PARAMS,
    "graph": PPO_PARAMS | {"network": "graph", "ent_coef_decay": True},  # also the agent `two_stage`
    "sb3_contrib:TRPO": {"n_steps": 8, "batch_size": 16, "width": 8},
    "sb3_contrib:RecurrentPPO": {"n_steps": 8, "batch_size": 16, "policy_kwargs": {"lstm_hidden_size": 4}},
    "stable_baselines3:A2C": {"n_steps": 8, "width": 8},
    "stable_baselines3:DQN": DQN_PARAMS,
    "sb3_contrib:QRDQN": DQN_PARAMS,
}


@pytest.fixture
def tiny():
    """A function that returns an agent's config for a cluster of three machines. Its keywords go into [train]."""

    def make_config(agent="ppo", **train):
        tables = {
            "problem": "vm",
            "inherit": False,
            "agent": "two_stage" if agent == "graph" else agent,
            "params": {"n_pms": 3, "max_moves": 4},
            "train": TRAIN | train,
            "agent_params": AGENT_PARAMS[agent],
        }
        return RunConfig.from_dict(tables)

    return make_config


@pytest.fixture
def tiny_agent(tiny):
    """A function that builds a `tiny` agent. Its keywords go into [agent_params], and may be classes of a test."""

    def build(agent, **agent_params):
        return untrained_agent(RunConfig.load(tiny(agent).to_dict(), {"agent_params": agent_params}))

    return build


@pytest.fixture
def log(caplog, monkeypatch):
    """The captured log, which also gets the messages that earlier tests have had."""
    warn_once.cache_clear()
    monkeypatch.setattr("allocenv.utils.files.kernel_folder.QUIET_SECONDS", math.inf)  # or a cold cache adds a message
    return caplog


@pytest.fixture
def tiny_file(tiny, tmp_path):
    """A function that writes a `tiny` config, followed by any further TOML, and returns the file's path."""

    def write_config(agent="ppo", more_toml="", **train):
        path = tmp_path / "small.toml"
        path.write_text(f"{tiny(agent, **train).to_toml()}\n{more_toml}")
        return path

    return write_config
