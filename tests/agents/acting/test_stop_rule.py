"""An agent's most likely actions include waiting only if that is by far the likeliest. The rule is the policy's own."""

import numpy as np
import pytest
import torch
from sb3_contrib import MaskablePPO
from stable_baselines3.common.utils import obs_as_tensor

import allocenv
from allocenv.agents.acting.stop_rule import mask_unlikely_stop
from allocenv.agents.config import RunConfig
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem
from allocenv.wrappers.spaces import stop_rule_of
from allocenv.wrappers.two_step import TwoStepBatch
from tests.support.training import SMALL_PARAMS, untrained_agent

N_ROWS = 16
N_NETWORKS = 12
AGENTS = {
    "two_stage": {"agent": "two_stage"},
    "set_policy": {"agent": "maskable_ppo"},
    "flat_policy": {"agent": "maskable_ppo", "agent_params": {"policy": "MultiInputPolicy"}},
}


def agents_with_random_weights(tables):
    config = RunConfig.from_dict({"problem": "task", "params": SMALL_PARAMS["task"], **tables})
    agent = untrained_agent(config.for_acting())
    generator = torch.Generator().manual_seed(0)

    for spread in np.linspace(0.1, 0.5, N_NETWORKS):
        weights = {key: spread * torch.randn(old.shape, generator=generator) for key, old in agent.weights().items()}
        agent.load_weights(weights)
        yield agent


def first_states(problem):
    batch = Batch(problem, N_ROWS, seed=0)
    batch.reset()
    return batch, TwoStepBatch(batch).observe()


def test_a_stop_is_masked_unless_it_is_very_likely_or_the_only_choice():
    problem = make_problem("vm", **SMALL_PARAMS["vm"])
    logits = np.log(np.array([[0.2, 0.1, 0.7], [0.06, 0.04, 0.9], [1e-30, 1e-30, 1.0]], np.float32))

    mask_unlikely_stop(logits, stop_rule_of(problem))

    assert logits.argmax(axis=1).tolist() == [0, 2, 2]


@pytest.mark.parametrize("name", ["two_stage", "set_policy"])
def test_an_agent_waits_exactly_if_the_probability_of_that_is_high(name):
    n_overruled = 0
    n_waits = 0
    for agent in agents_with_random_weights(AGENTS[name]):
        wait, _ = agent.problem.noop_action
        batch, obs = first_states(agent.problem)
        probabilities = agent.actor().batch_probabilities(obs)
        should_wait = (probabilities[:, wait] > agent.problem.min_stop_probability).tolist()

        assert (agent.actor().predict(obs, deterministic=True)[0] == wait).tolist() == should_wait
        assert (agent.policy()(batch)[:, 0] == wait).tolist() == should_wait

        n_waits += sum(should_wait)
        n_overruled += (probabilities.argmax(axis=1) == wait).sum() - sum(should_wait)

    assert n_waits > 0
    assert n_overruled > 0


def test_a_q_network_takes_its_highest_value_also_when_it_is_compiled():
    n_waits = 0
    for agent in agents_with_random_weights({"agent": "dqn"}):
        batch, obs = first_states(agent.problem)
        expected, _ = agent.model.predict(obs, deterministic=True)
        should_wait = expected == agent.problem.noop_action[0]

        slots = agent.policy()(batch)[:, 0]
        assert (slots == agent.problem.noop_action[0]).tolist() == should_wait.tolist()
        n_waits += should_wait.sum()

    assert n_waits > 0


@pytest.mark.parametrize("name", ["set_policy", "flat_policy"])
def test_a_model_that_the_user_has_made_acts_as_its_own_predict_does(name):
    for agent in agents_with_random_weights(AGENTS[name]):
        batch, obs = first_states(agent.problem)
        expected, _ = agent.model.predict(obs, deterministic=True, action_masks=obs["action_mask"].astype(bool))

        assert allocenv.load(agent.model).predict(obs, deterministic=True)[0].tolist() == expected.tolist()
        assert allocenv.load(agent.model).policy(agent.problem)(batch)[:, 0].tolist() == expected.tolist()


@pytest.mark.parametrize("name", ["set_policy", "flat_policy"])
def test_a_model_and_its_file_are_evaluated_as_their_run_is(name, tmp_path):
    for agent in agents_with_random_weights(AGENTS[name]):
        batch, _ = first_states(agent.problem)
        agent.model.save(tmp_path / "model.zip")

        for source in (agent.model, tmp_path / "model.zip"):
            assert allocenv.load(source).policy(agent.problem)(batch).tolist() == agent.policy()(batch).tolist()


def test_the_rule_is_saved_with_the_model_and_holds_in_its_forward_pass_too(tmp_path):
    for agent in agents_with_random_weights(AGENTS["set_policy"]):
        _, obs = first_states(agent.problem)
        expected = agent.actor().predict(obs)[0].tolist()
        agent.model.save(tmp_path / "model.zip")
        model = MaskablePPO.load(tmp_path / "model.zip")

        assert model.predict(obs, deterministic=True)[0].tolist() == expected
        assert model.policy(obs_as_tensor(obs, model.device), deterministic=True)[0].tolist() == expected


def test_the_rule_follows_a_subclass_of_the_policy_to_another_size():
    class OwnPolicy(allocenv.SetPolicy):
        pass

    model = MaskablePPO(OwnPolicy, allocenv.make("task", **SMALL_PARAMS["task"]), seed=0)
    problem = make_problem("task", **SMALL_PARAMS["task"] | {"n_slots": 2})
    _, obs = first_states(problem)
    wait, _ = problem.noop_action

    for agent in agents_with_random_weights(AGENTS["set_policy"]):
        model.policy.load_state_dict(agent.weights())
        should_wait = allocenv.load(model).action_probabilities(obs)[:, wait] > problem.min_stop_probability

        assert (allocenv.load(model).predict(obs)[0] == wait).tolist() == should_wait.tolist()
