"""An agent's most likely actions include waiting only if that is by far the likeliest, whichever agent it is."""

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.acting.stop_rule import mask_unlikely_stop
from allocenv.agents.config import RunConfig
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem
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

    mask_unlikely_stop(logits, problem)

    assert logits.argmax(axis=1).tolist() == [0, 2, 2]


@pytest.mark.parametrize("tables", AGENTS.values(), ids=AGENTS)
def test_an_agent_waits_exactly_if_the_probability_of_that_is_high(tables):
    n_overruled = 0
    n_waits = 0
    for agent in agents_with_random_weights(tables):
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


def test_a_model_that_the_user_has_made_acts_as_its_own_predict_does():
    for agent in agents_with_random_weights(AGENTS["flat_policy"]):
        _, obs = first_states(agent.problem)
        expected, _ = agent.model.predict(obs, deterministic=True, action_masks=obs["action_mask"].astype(bool))

        assert allocenv.load(agent.model).predict(obs, deterministic=True)[0].tolist() == expected.tolist()


@pytest.mark.parametrize("name", ["set_policy", "flat_policy"])
def test_a_model_and_its_file_are_evaluated_as_their_run_is(name, tmp_path):
    for agent in agents_with_random_weights(AGENTS[name]):
        batch, _ = first_states(agent.problem)
        agent.model.save(tmp_path / "model.zip")

        for source in (agent.model, tmp_path / "model.zip"):
            assert allocenv.load(source).policy(agent.problem)(batch).tolist() == agent.policy()(batch).tolist()


@pytest.mark.slow
def test_a_table_names_the_agents_to_which_the_rule_cannot_apply():
    agents = {name: next(agents_with_random_weights({"agent": name})).model for name in ("maskable_ppo", "dqn")}
    agents["function"] = lambda obs: obs["action_mask"].argmax()

    results = allocenv.evaluate("task", agents, against=[], limit=1, **SMALL_PARAMS["task"])

    assert "the stop rule cannot apply to dqn, function," in str(results)
