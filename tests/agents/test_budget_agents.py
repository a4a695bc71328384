"""Agents for the rollout budget: their configs train from rewards alone, and the pretrained ones match the rule."""

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.rollout import rollout
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.value_per_token import TUNED_RULE


def value_relative_to_the_rule(agent):
    problem = Budget(passes=0.5)
    instances = problem.validation_instances(16)
    agent_cost, rule_cost = (
        np.mean([episode.cost for episode in rollout(problem, instances, policy)])
        for policy in (allocenv.load(agent).policy(problem), TUNED_RULE)
    )
    return agent_cost / rule_cost


@pytest.mark.slow
@pytest.mark.parametrize("name", ["budget_two_stage", "budget_maskable_ppo"])
def test_a_pretrained_agent_is_close_to_the_tuned_rule(name):
    assert value_relative_to_the_rule(name) > 0.95


@pytest.mark.long
def test_a_short_training_from_rewards_alone_goes_most_of_the_way(tmp_path):
    overrides = {"train.total_steps": 40_960, "train.n_eval_episodes": 1}
    run = allocenv.train("budget", overrides=overrides, out=tmp_path, progress=False)
    assert value_relative_to_the_rule(run) > 0.88  # the best equal groups have about 0.78


def test_an_agent_acts_alike_on_features_in_double_precision():
    agent = allocenv.load("budget_two_stage")
    env = allocenv.make("budget")
    obs, _ = env.reset(seed=0)

    for _ in range(4):
        wide_obs = {key: array.astype(np.float64) if array.dtype == np.float32 else array for key, array in obs.items()}
        action, _ = agent.predict(obs, deterministic=True)

        assert agent.predict(wide_obs, deterministic=True)[0] == action
        obs, *_ = env.step(action)
