"""A network has the same likelihoods, updates and actions under RLlib as under Stable-Baselines3."""

from dataclasses import replace

import numpy as np
import pytest
import torch

pytest.importorskip("ray")

from ray.rllib.core import DEFAULT_MODULE_ID
from ray.rllib.core.rl_module.multi_rl_module import MultiRLModuleSpec
from ray.rllib.policy.sample_batch import MultiAgentBatch

from allocenv.agents.engines.rllib.algorithm import algorithm_config, join_rollouts
from allocenv.agents.engines.rllib.learner import ENT_COEF, LEARNING_RATE
from allocenv.agents.engines.rllib.runner import build_worker_agent, rollout_columns

pytestmark = [pytest.mark.slow, pytest.mark.ray, pytest.mark.xdist_group("ray"), pytest.mark.filterwarnings("default")]

AGENTS = ("two_stage", "graph", "ppo", "maskable_ppo")
ROLLOUT_STEPS = 16
PRESENT_ENT_COEF = 0.3  # not the config's, as after a decay


def collect_rollout(config):
    """Return an agent after one rollout, and that rollout as an env runner would send it."""
    agent = build_worker_agent(config, config.train.n_envs, config.seed)
    model = agent.model
    model.collect_rollouts(agent.env, agent._callback, model.rollout_buffer, model.n_steps)
    return agent, rollout_columns(model.rollout_buffer)


def make_learner(config, agent):
    """Return an RLlib learner in this process, with the agent's weights and optimiser state."""
    rllib_config = algorithm_config(config, 0, 1, 0)
    spec = rllib_config.rl_module_spec
    spec.observation_space = agent.env.observation_space
    spec.action_space = agent.env.action_space

    module_spec = MultiRLModuleSpec(rl_module_specs={DEFAULT_MODULE_ID: spec})
    learner = rllib_config.learner_class(config=rllib_config, module_spec=module_spec)
    learner.build()
    learner.load_policy_state(agent.model.policy.state_dict(), agent.model.policy.optimizer.state_dict())
    return learner


def update(learner, columns, learning_rate, n_epochs, minibatch_size=ROLLOUT_STEPS):
    samples, graph = join_rollouts([columns])
    batch = MultiAgentBatch({DEFAULT_MODULE_ID: samples}, len(samples))
    timesteps = {LEARNING_RATE: learning_rate, ENT_COEF: PRESENT_ENT_COEF}
    learner.update(batch=batch, graph=graph, timesteps=timesteps, num_epochs=n_epochs, minibatch_size=minibatch_size)


def to_tensors(value):
    if isinstance(value, dict):
        return {key: to_tensors(entry) for key, entry in value.items()}
    return torch.as_tensor(value) if isinstance(value, np.ndarray) else value


@pytest.mark.parametrize("name", AGENTS)
def test_the_log_probabilities_of_a_rollout_and_an_update_on_it_are_those_of_sb3(tiny, name, monkeypatch):
    # Both get the samples in the same order. The gradient of a bias on all logits is nothing but rounding error, which
    # depends on that order, and which the optimiser scales up to a full step.
    monkeypatch.setattr(torch, "randperm", torch.arange)
    monkeypatch.setattr(np.random, "permutation", np.arange)

    config = tiny(name)
    agent, columns = collect_rollout(config)
    learner = make_learner(config, agent)

    outputs = learner.module[DEFAULT_MODULE_ID].unwrapped().forward_train(to_tensors(columns))
    np.testing.assert_allclose(outputs["action_logp"].detach(), columns["action_logp"], atol=1e-5)

    agent.model.n_epochs = 1
    agent.model.ent_coef = PRESENT_ENT_COEF
    agent.model.train()  # its minibatch is the whole rollout
    update(learner, columns, config.train.learning_rate, n_epochs=1)

    rllib_weights, _ = learner.policy_state()
    for key, sb3_weight in agent.model.policy.state_dict().items():
        torch.testing.assert_close(rllib_weights[key], sb3_weight, atol=2e-5, rtol=1e-4)


@pytest.mark.parametrize("name", AGENTS)
def test_weights_trained_by_rllib_choose_the_same_actions_in_sb3(tiny, name):
    config = tiny(name)
    agent, columns = collect_rollout(config)
    learner = make_learner(config, agent)
    update(learner, columns, learning_rate=1e-2, n_epochs=2, minibatch_size=8)

    rllib_policy = learner.module[DEFAULT_MODULE_ID].unwrapped().policy
    sb3_policy = agent.model.policy
    weights, _ = learner.policy_state()
    sb3_policy.load_state_dict(weights)
    if name in ("two_stage", "graph"):
        rllib_policy.inputs = sb3_policy.inputs  # both get the placements from the same environments

    masks = {"action_masks": agent.env.action_masks()} if name == "maskable_ppo" else {}
    obs, _ = sb3_policy.obs_to_tensor(agent.env.observe())
    sb3_actions, *_ = sb3_policy(obs, deterministic=True, **masks)
    rllib_actions, *_ = rllib_policy(obs, deterministic=True, **masks)

    np.testing.assert_array_equal(sb3_actions, rllib_actions)


def test_each_step_keeps_its_graph_when_rollouts_are_joined_and_shuffled(tiny):
    config = tiny("graph")
    agent, columns = collect_rollout(config)
    agent.collect_rollout()
    module = make_learner(config, agent).module[DEFAULT_MODULE_ID].unwrapped()

    batch, module.graph = join_rollouts([columns, rollout_columns(agent.model.rollout_buffer)])
    minibatch = batch.shuffle()[:20]

    outputs = module.forward_train(to_tensors(minibatch))
    np.testing.assert_allclose(outputs["action_logp"].detach(), minibatch["action_logp"], atol=1e-5)


def test_an_update_stops_once_it_exceeds_the_target_kl(tiny):
    config = tiny("ppo")
    agent, columns = collect_rollout(config)
    learner = make_learner(replace(config, agent_params=replace(config.agent_params, target_kl=1e-9)), agent)

    update(learner, columns, learning_rate=1e-2, n_epochs=9)

    # The divergence is zero before the first gradient step, and too large before the second.
    _, optimizer_state = learner.policy_state()
    assert {int(state["step"]) for state in optimizer_state["state"].values()} == {1}
