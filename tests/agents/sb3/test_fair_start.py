"""Stable-Baselines3's algorithms get defaults that suit many environments, and no setting ends in a raw error."""

import pytest
import torch

from allocenv.agents.config import RunConfig
from allocenv.utils.errors import UserError
from tests.support.training import SMALL_PARAMS, untrained_agent

TORCH_OPTIMIZERS = [
    name
    for name, value in vars(torch.optim).items()
    if isinstance(value, type) and issubclass(value, torch.optim.Optimizer) and value is not torch.optim.Optimizer
]


def agent_with(agent, n_envs=2, total_steps=1_000, **agent_params):
    tables = {"problem": "budget", "params": SMALL_PARAMS["budget"], "agent": agent, "agent_params": agent_params}
    return untrained_agent(RunConfig.from_dict(tables | {"train": {"n_envs": n_envs, "total_steps": total_steps}}))


@pytest.mark.parametrize("agent", ["dqn", "qrdqn"])
@pytest.mark.parametrize(
    ("n_envs", "total_steps", "expected"), [(1, 5_000_000, (4, 10_000, 32)), (32, 100_000, (1, 500, 64))]
)
def test_the_updates_of_q_learning_follow_the_size_of_the_run(agent, n_envs, total_steps, expected):
    model = agent_with(agent, n_envs, total_steps, buffer_size=64).model

    assert (model.train_freq.frequency, model.target_update_interval, model.batch_size) == expected


def test_the_users_own_values_are_kept():
    model = agent_with("dqn", 32, buffer_size=64, train_freq=4, target_update_interval=10_000, batch_size=32).model

    assert (model.train_freq.frequency, model.target_update_interval, model.batch_size) == (4, 10_000, 32)


@pytest.mark.parametrize("name", TORCH_OPTIMIZERS)
def test_each_of_torchs_optimizers_trains_or_is_refused(name):
    if name in ("LBFGS", "Muon", "SparseAdam"):
        with pytest.raises(UserError, match=f"agent_params.optimizer: torch.optim:{name}"):
            agent_with("a2c", optimizer=f"torch.optim:{name}")
        return

    agent = agent_with("a2c", optimizer=f"torch.optim:{name}")
    before = {key: tensor.clone() for key, tensor in agent.weights().items()}
    agent.run_iteration()
    assert any(not torch.equal(tensor, before[key]) for key, tensor in agent.weights().items())


@pytest.mark.parametrize(
    ("agent", "name", "value"),
    [
        ("trpo", "sub_sampling_factor", 2),
        ("trpo", "cg_damping", -1.0),
        ("a2c", "rms_prop_eps", 0.0),
        ("dqn", "replay_buffer_kwargs", "text"),
    ],
)
def test_a_setting_with_which_the_algorithm_would_fail_is_refused_by_name(agent, name, value):
    with pytest.raises(UserError, match=f"agent_params.{name}"):
        agent_with(agent, **{name: value})
