"""Every kind of agent obeys a narrowed mask in both stages, and gives its probabilities within it."""

import numpy as np
import pytest
from sb3_contrib.common.maskable.evaluation import evaluate_policy
from torch import nn

import allocenv
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.loading.rules import rule_problems
from allocenv.wrappers.spaces import SLOT

SMALL = {"n_pms": 6, "max_moves": 4}
UNTRAINED = ["ppo", "stable_baselines3:DQN"]
WITH_PROBABILITIES = [
    "vm_two_stage",
    "vm_vmr2l",
    "storage_two_stage",
    "budget_maskable_ppo",
    "look_ahead",
    "module",
    *UNTRAINED,
]


class FirstFeature(nn.Module):
    def forward(self, obs):
        return obs["placements" if obs["stage"].item() else "slots"][..., 0]


@pytest.fixture
def agent_and_env(name, tiny_agent):
    if name in UNTRAINED:
        return tiny_agent(name).actor(), allocenv.make("vm", **SMALL)
    if name == "module":
        return allocenv.load(FirstFeature()), allocenv.make("vm", **SMALL)

    agent = allocenv.load(name)
    return agent, agent.make_env()


def observations(agent, env):
    """Yield the first observations of an episode, which cover both stages."""
    obs, _ = env.reset(seed=0)
    for _ in range(4):
        yield obs
        obs, _, terminated, truncated, _ = env.step(agent.predict(obs)[0])
        if terminated or truncated:
            return


@pytest.mark.parametrize("name", [*model_cards(), *rule_problems(), "module", *UNTRAINED])
def test_an_agent_takes_the_only_action_that_is_left(agent_and_env):
    agent, env = agent_and_env

    for obs in observations(agent, env):
        for action in np.flatnonzero(obs["action_mask"])[[0, -1]]:
            mask = np.arange(env.action_space.n) == action

            assert agent.predict(obs | {"action_mask": mask.astype(np.int8)})[0] == action
            assert agent.predict(obs, deterministic=False, action_masks=mask)[0] == action


@pytest.mark.parametrize("name", WITH_PROBABILITIES)
def test_the_probabilities_lie_within_the_mask_and_peak_at_the_action(agent_and_env):
    agent, env = agent_and_env

    for obs in observations(agent, env):
        mask = obs["action_mask"].astype(bool)
        if mask.sum() > 1:
            mask[agent.predict(obs)[0]] = False
        if obs["stage"] == SLOT and env.problem.min_stop_probability > 0 and mask.sum() > 1:
            mask[env.problem.noop_action[0]] = False  # the stop rule may overrule a peak there

        probabilities = agent.action_probabilities(obs, mask)
        assert probabilities.sum() == pytest.approx(1)
        assert not probabilities[~mask].any()
        assert probabilities[agent.predict(obs, action_masks=mask)[0]] == pytest.approx(probabilities.max(), rel=1e-3)


@pytest.mark.slow
def test_the_probabilities_are_those_of_sampling(tiny_agent):
    agent = tiny_agent("two_stage", output_gain=5.0).actor()

    for obs in observations(agent, allocenv.make("vm", **SMALL)):
        batch = {key: np.repeat(array[None], 2000, axis=0) for key, array in obs.items()}
        actions, _ = agent.predict(batch, deterministic=False)

        frequencies = np.bincount(actions, minlength=len(obs["action_mask"])) / len(actions)
        np.testing.assert_allclose(agent.action_probabilities(batch)[0], frequencies, atol=0.04)


def test_the_evaluation_of_sb3_contrib_plays_a_loaded_agent():
    agent = allocenv.load("vm_vmr2l")
    mean_return, _ = evaluate_policy(agent, allocenv.make_sb3("vm", 2, **SMALL), 4, warn=False)
    assert mean_return > 0


def test_a_mask_is_never_ignored_in_silence(log):
    obs, _ = allocenv.make("vm", **SMALL).reset(seed=0)
    favourite = obs["action_mask"].argmax()
    agent = allocenv.load(lambda obs: favourite)
    mask = np.arange(len(obs["action_mask"])) != favourite

    for bad_mask, message in [(mask, "the mask forbids"), (mask[1:], "the shape"), (mask & False, "got none")]:
        with pytest.raises(allocenv.UserError, match=message):
            agent.predict(obs, action_masks=bad_mask)

    with pytest.raises(allocenv.UserError, match="only True and False"):
        agent.predict(obs, action_masks=np.where(mask, 0, -np.inf))

    agent.predict(obs | {"action_mask": mask})
    assert "the mask forbids" in log.text


def test_a_function_has_no_probabilities():
    obs, _ = allocenv.make("vm", **SMALL).reset(seed=0)
    with pytest.raises(allocenv.UserError, match="no probabilities"):
        allocenv.load(lambda obs: 0).action_probabilities(obs)
