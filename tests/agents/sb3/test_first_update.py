"""The first update warns of mistakes in a network, and of nothing else."""

import pytest
from torch import nn

import allocenv
from allocenv.agents.config import RunConfig
from tests.support.training import SMALL_PARAMS, untrained_agent


class MixesInstances(allocenv.TwoStageNetwork):
    def __init__(self, widths, width):
        super().__init__(widths, width)
        self.attention = nn.MultiheadAttention(width, 2)  # without batch_first=True

    def encode(self, obs):
        encoding = super().encode(obs)
        attended, _ = self.attention(encoding.bins, encoding.bins, encoding.bins)
        return encoding._replace(bins=encoding.bins + attended)


class DropsOut(allocenv.TwoStageNetwork):
    def __init__(self, widths, width):
        super().__init__(widths, width)
        self.embed_slot.append(nn.Dropout(0.1))


class SpareLayer(allocenv.SetExtractor):
    def __init__(self, observation_space, width):
        super().__init__(observation_space, width)
        self.spare = nn.Linear(1, 1, bias=False)


@pytest.mark.parametrize(("network", "cause"), [(MixesInstances, "others in its batch"), (DropsOut, "training mode")])
def test_a_network_that_acts_otherwise_than_it_learns_gets_the_cause(network, cause, tiny_agent, log):
    tiny_agent("two_stage", network=network).run_iteration()
    assert cause in log.text


@pytest.mark.parametrize(("name", "prefix"), [("maskable_ppo", ""), ("stable_baselines3:DQN", "q_net.")])
def test_a_weight_without_a_gradient_is_named_once(name, prefix, tiny_agent, log):
    agent = tiny_agent(name, policy_kwargs={"features_extractor_class": SpareLayer})
    agent.run_iteration()
    agent.run_iteration()

    assert log.text.count(f"will not learn: {prefix}features_extractor.spare.weight.") == 1


@pytest.mark.parametrize(
    ("agent", "settings"), [("two_stage", {}), ("two_stage", {"network": "linear"}), ("maskable_ppo", {})]
)
@pytest.mark.parametrize("problem", SMALL_PARAMS)
def test_the_built_in_networks_get_no_warning(problem, agent, settings, log):
    tables = {"problem": problem, "agent": agent, "inherit": False}
    tables |= {"params": SMALL_PARAMS[problem], "train": {"n_envs": 2}}
    agent_params = {"n_steps": 4, "batch_size": 8, **settings}
    untrained_agent(RunConfig.load(tables, {"agent_params": agent_params})).run_iteration()

    assert not log.messages
