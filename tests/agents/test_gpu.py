"""Training, resuming and loading on a stand-in GPU, which fails wherever CUDA would on a tensor in the wrong place."""

import pytest
import torch

import allocenv
from tests.support.fake_gpu import DEVICE, fake_gpu

TRAIN = {"device": "auto", "n_envs": 2, "total_steps": 8, "n_eval_episodes": 1, "figures": False}
PPO = {"n_steps": 4, "batch_size": 8, "n_epochs": 1}
GRAPH = PPO | {"network": "graph"}
DQN = {"learning_starts": 4, "steps_per_iteration": 8, "buffer_size": 100}
VM = {"n_pms": 4, "max_moves": 2}

CONFIGS = {
    "two_stage": {"problem": "vm", "agent": "two_stage", "params": VM, "agent_params": PPO},
    "graph": {"problem": "vm", "agent": "two_stage", "params": VM, "agent_params": GRAPH},
    "item_rewards": {"problem": "tests.support.graph_knapsack:GraphKnap", "agent": "two_stage", "agent_params": GRAPH},
    "truncation": {
        "problem": "storage",
        "agent": "two_stage",
        "params": {"episode": 3, "warm": 50},
        "agent_params": PPO,
    },
    "maskable_ppo": {"problem": "vm", "agent": "maskable_ppo", "params": VM, "agent_params": PPO},
    "dqn": {"problem": "vm", "agent": "stable_baselines3:DQN", "params": VM, "agent_params": DQN},
}


def test_the_stand_in_is_as_strict_as_cuda():
    with fake_gpu():
        on_device = torch.tensor([1.0, 2.0], device=DEVICE)

        assert (on_device * 2).tolist() == [2.0, 4.0]
        with pytest.raises(RuntimeError, match="same device"):
            on_device + torch.ones(2)
        with pytest.raises((TypeError, RuntimeError)):
            on_device.numpy()


@pytest.mark.slow
@pytest.mark.parametrize("name", CONFIGS)
def test_a_run_trains_and_resumes_on_a_gpu_and_acts_on_the_cpu(name, tmp_path, monkeypatch):
    monkeypatch.setattr("allocenv.agents.engines.trainings.start_baselines", lambda *args: iter([]))
    config = CONFIGS[name] | {"inherit": False, "train": TRAIN}

    with fake_gpu() as operations:
        allocenv.train(config, out=tmp_path, progress=False)
        run = allocenv.train(config, overrides={"train.total_steps": 16}, out=tmp_path, progress=False)

    assert any(count for operation, count in operations.items() if "backward" in operation)

    agent = allocenv.load(run / "checkpoints" / "last")
    obs, _ = agent.make_env().reset(seed=0)
    action, _ = agent.predict(obs)
    assert obs["action_mask"][action]
