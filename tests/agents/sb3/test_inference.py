"""A compiled set policy chooses the actions that torch does."""

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.acting.agent import ObservationPolicy
from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.sb3.extractor import SetExtractor
from allocenv.agents.sb3.inference import FrozenSetPolicy, first_highest
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import first_fit
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.wrappers.two_step import TwoStepBatch
from tests.support.training import SMALL_PARAMS, untrained_agent


def random_agent(name, algorithm="maskable_ppo"):
    config = RunConfig.from_dict({"problem": name, "agent": algorithm, "params": SMALL_PARAMS[name]})
    agent = untrained_agent(config.for_acting())
    randomize(agent, seed=0)
    return agent


def randomize(agent, seed):
    generator = torch.Generator().manual_seed(seed)
    agent.load_weights({key: 0.4 * torch.randn(old.shape, generator=generator) for key, old in agent.weights().items()})


def first_observations(problem, n_rows=16):
    two_step = TwoStepBatch(Batch(problem, n_rows))
    two_step.reset(seed=0)
    return two_step.observe()


@pytest.mark.parametrize("algorithm", ["maskable_ppo", "dqn", "qrdqn"])
@pytest.mark.parametrize("name", ["vm", "task", "budget", "voting"])
def test_every_row_of_a_batch_gets_the_action_that_torch_chooses(name, algorithm, monkeypatch):
    agent = random_agent(name, algorithm)
    compiled_policy = agent.policy()
    stepwise_policy = ObservationPolicy(agent.actor())  # as `predict` acts
    assert isinstance(compiled_policy, FrozenSetPolicy)

    batch = Batch(agent.problem, 8, seed=0)
    batch.reset()
    for _ in range(3):
        with monkeypatch.context() as patch:
            patch.setattr(SetExtractor, "has_fast_forms", False)
            expected = agent.policy()(batch)

        np.testing.assert_array_equal(compiled_policy(batch), expected)
        np.testing.assert_array_equal(stepwise_policy(batch), expected)
        batch.step(first_fit(batch))  # the random network may stop at once


@pytest.mark.parametrize("name", ["vm", "budget"])
def test_rows_in_different_stages_get_the_scores_of_the_extractor(name):
    agent = random_agent(name)
    two_step = TwoStepBatch(Batch(agent.problem, 6))
    two_step.reset(seed=0)
    two_step.step(two_step.action_masks().argmax(axis=1))
    two_step.clear_choices([1, 4])
    obs = two_step.observe()

    extractor = agent.model.policy.features_extractor
    expected = extractor({key: torch.tensor(array, dtype=torch.float32) for key, array in obs.items()})
    scores = agent.policy().network.action_scores(obs)

    np.testing.assert_allclose(scores, expected[:, extractor.width :].detach(), rtol=1e-3, atol=1e-3)


def test_the_first_of_scores_that_differ_by_rounding_is_the_highest():
    scores = np.array([[0, 5, 5.00001], [0, 5, 5.001], [-np.inf, -1e-7, 0], [-1e8, -1e8, -1e8]], np.float32)

    assert first_highest(scores).tolist() == [1, 2, 1, 0]


@pytest.mark.parametrize("name", ["budget", "storage"])
def test_evaluate_takes_the_first_of_nearly_tied_placements_as_predict_does(name):
    agent = random_agent(name)
    with torch.no_grad():
        agent.model.policy.features_extractor.placement_score.last.weight.mul_(1e-8)
        agent.model.policy.features_extractor.placement_score.last.bias.zero_()
    instances = agent.problem.validation_instances(1)
    problem = agent.problem.for_instances(instances)
    stepwise_policy = ObservationPolicy(agent.actor())

    (episode,) = rollout(problem, instances, agent.policy())
    (expected,) = rollout(problem, instances, lambda batch: stepwise_policy(batch))

    np.testing.assert_array_equal(episode.actions, expected.actions)
    assert not episode.actions[:, 1].all()


def test_predict_follows_a_model_whose_weights_or_layers_change():
    agent = random_agent("vm")  # its slots differ from the start
    loaded = allocenv.load(agent.model)
    obs = first_observations(agent.problem)
    extractor = agent.model.policy.features_extractor

    actions = [loaded.predict(obs)[0]]
    extractor.slot_score.last.weight.data *= -1  # torch does not count this as a new version of the tensor
    actions.append(loaded.predict(obs)[0])
    extractor.slot_score.register_forward_hook(lambda module, inputs, scores: -scores)
    actions.append(loaded.predict(obs)[0])

    assert actions[0].tolist() == actions[2].tolist() != actions[1].tolist()


@pytest.mark.parametrize("key", ["slot_bin", "chosen"])
def test_an_index_out_of_range_never_reaches_the_kernel(key):
    agent = random_agent("vm")
    obs = first_observations(agent.problem)
    obs[key][0, 0] = 10**6

    with pytest.raises(allocenv.UserError, match=f"an index of .* in `{key}`"):
        agent.actor().predict(obs)


@pytest.mark.parametrize("policy_name", ["SetPolicy", "SetQPolicy", "SetQuantilePolicy"])
def test_building_a_policy_creates_no_layer_from_all_actions_to_all(policy_name, monkeypatch):
    env = allocenv.make("vm", n_pms=20)
    shapes = []
    monkeypatch.setattr(torch.nn.Linear, "reset_parameters", lambda layer: shapes.append(layer.weight.shape))

    getattr(allocenv, policy_name)(env.observation_space, env.action_space, lambda _: 1e-3)

    assert max(map(min, shapes)) < env.action_space.n


def test_a_q_network_with_another_head_stays_in_torch(tiny):
    agent = untrained_agent(tiny("stable_baselines3:DQN"))
    agent.model.q_net.q_net.append(torch.nn.Tanh())

    assert not isinstance(agent.policy(), FrozenSetPolicy)


def test_the_same_weights_act_on_machines_with_another_number_of_cells():
    config = RunConfig.from_dict({"problem": "vm", "agent": "maskable_ppo", "params": SMALL_PARAMS["vm"]})
    on_numa_nodes = untrained_agent(config.for_acting())
    problem = VMRescheduling("gridlocked", n_pms=6, objective="gpu:1", max_moves=3)
    assert problem.sizes.variants != on_numa_nodes.problem.sizes.variants

    policy = TrainedAgent(config, on_numa_nodes.weights(), "agent").policy(problem)
    (episode,) = rollout(problem, problem.validation_instances(1), policy)

    assert episode.valid
