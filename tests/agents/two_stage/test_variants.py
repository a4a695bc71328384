"""PPO that takes turns on variants of its config."""

import pytest
import torch
from stable_baselines3.common.logger import Logger

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.nn.random_state import get_rng_state, set_rng_state
from allocenv.agents.two_stage.agent import TwoStageAgent

GPUS = {"params": {"source": "gpus", "objective": "gpu:1"}, "agent_params": {"gamma": 0.5}}
ROLLOUT_STEPS = 8


def make_agent(**agent_params):
    tables = {
        "problem": "vm",
        "agent": "two_stage",
        "inherit": False,
        "params": {"n_pms": 4, "max_moves": 4},
        "train": {"n_envs": 2, "total_steps": 8 * ROLLOUT_STEPS},
        "agent_params": {"n_steps": 4, "batch_size": 8, "n_epochs": 1, "ppo_variants": [GPUS], **agent_params},
    }
    config = RunConfig.load(tables)
    return TwoStageAgent(config, config.make_problem(), Logger(folder=None, output_formats=[]))


@pytest.mark.slow
def test_a_variant_trains_the_same_network_when_its_turn_comes():
    agent = make_agent(ppo_variants_start=0.5, ppo_variants_every=2 * ROLLOUT_STEPS)
    (variant,) = agent.variant_agents

    turns = []
    for _ in range(8):
        agent.run_iteration()
        turns.append(variant.model.num_timesteps // ROLLOUT_STEPS)

    assert turns == [0, 0, 0, 1, 1, 2, 2, 3]
    assert variant.model.policy.network is agent.network
    assert variant.problem.objective == "gpu:1"
    assert variant.model.gamma == 0.5


def test_a_variant_follows_the_decay_of_the_entropy_bonus():
    agent = make_agent(ent_coef=0.08, ent_coef_decay=True)
    agent.run_iteration()
    agent.run_iteration()

    assert agent.variant_agents[0].model.ent_coef == agent.model.ent_coef == pytest.approx(0.07)


@pytest.mark.slow
@pytest.mark.parametrize("network", ["tree", "graph"])
def test_training_with_variants_resumes_exactly(network, tmp_path):
    agent = make_agent(network=network)
    agent.run_iteration()
    torch.save(agent.state_dict(), tmp_path / "state")
    rng_state = get_rng_state()
    agent.run_iteration()

    resumed = make_agent(network=network)
    resumed.load_state_dict(torch.load(tmp_path / "state", weights_only=False))
    set_rng_state(rng_state)
    resumed.run_iteration()

    torch.testing.assert_close(resumed.weights(), agent.weights(), rtol=0, atol=0)


def test_an_invalid_variant_is_refused():
    with pytest.raises(ConfigError, match="ppo_variants"):
        make_agent(ppo_variants=[{"params": {"n_pms": 0}}]).state_dict()
