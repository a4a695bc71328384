"""A compiled set policy chooses the actions that torch does."""

import numpy as np
import pytest
import torch

from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.sb3.inference import FrozenSetPolicy, without_torch
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import first_fit
from allocenv.problems.vm.problem import VMRescheduling
from tests.support.training import SMALL_PARAMS, untrained_agent


@pytest.mark.parametrize("algorithm", ["maskable_ppo", "dqn", "qrdqn"])
@pytest.mark.parametrize("name", ["vm", "task", "budget", "voting"])
def test_every_row_of_a_batch_gets_the_action_that_torch_chooses(name, algorithm):
    config = RunConfig.from_dict({"problem": name, "agent": algorithm, "params": SMALL_PARAMS[name]})
    agent = untrained_agent(config.for_acting())
    generator = torch.Generator().manual_seed(0)
    agent.load_weights({key: 0.4 * torch.randn(old.shape, generator=generator) for key, old in agent.weights().items()})

    policy = agent.policy()
    compiled_policy = without_torch(policy, agent.problem.sizes)
    assert isinstance(compiled_policy, FrozenSetPolicy)

    batch = Batch(agent.problem, 8, seed=0)
    batch.reset()
    for _ in range(3):
        np.testing.assert_array_equal(compiled_policy(batch), policy(batch))
        batch.step(first_fit(batch))  # the random network may stop at once


def test_a_q_network_with_another_head_stays_in_torch(tiny):
    agent = untrained_agent(tiny("stable_baselines3:DQN"))
    agent.model.q_net.q_net.append(torch.nn.Tanh())

    assert not isinstance(without_torch(agent.policy(), agent.problem.sizes), FrozenSetPolicy)


def test_the_same_weights_act_on_machines_with_another_number_of_cells():
    config = RunConfig.from_dict({"problem": "vm", "agent": "maskable_ppo", "params": SMALL_PARAMS["vm"]})
    on_numa_nodes = untrained_agent(config.for_acting())
    problem = VMRescheduling("gridlocked", n_pms=6, objective="gpu:1", max_moves=3)
    assert problem.sizes.variants != on_numa_nodes.problem.sizes.variants

    policy = TrainedAgent(config, on_numa_nodes.weights(), "agent").policy(problem)
    (episode,) = rollout(problem, problem.validation_instances(1), policy)

    assert episode.valid
