"""Groups of episodes on one instance: what they play, their advantages, and training with them."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from stable_baselines3.common.logger import Logger
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import allocenv
from allocenv.agents.base import build_agent
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.engines.builders import agent_builder
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.training.loop import QUIET, train
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage.episode_groups import GroupVecEnv, mean_of_others
from allocenv.core.arrays import named_arrays
from allocenv.problems.registry import REGISTRY
from tests.support.training import current_values

N_ENVS = 6
GROUP_SIZE = 3
GAMMA = 0.9
GAE_LAMBDA = 0.8

# Episodes differ in length, even within a group.
SMALL_TASK = {"n_entities": 12, "n_slots": 2, "n_tasks": 3, "horizon": 30, "step_limit": 12}
WHOLE_EPISODE = SMALL_TASK["step_limit"]
PART_OF_AN_EPISODE = 3


class LinearNetwork(allocenv.BaseTwoStageNetwork):
    """A user's own network, which has no use for a value."""

    def __init__(self, widths):
        super().__init__(widths)
        self.slot_head = torch.nn.Linear(widths.slot_features, 1)

    def encode(self, obs):
        return obs["slots"]

    def slot_logits(self, slots):
        return self.slot_head(slots).squeeze(-1)

    def placement_logits(self, slots, chosen, features, mask):
        return torch.zeros(mask.shape)

    def value(self, slots):
        return torch.zeros(len(slots))


def group_config(problem="task", total_steps=200, **agent_params):
    defaults = {"group_size": GROUP_SIZE, "n_steps": WHOLE_EPISODE, "batch_size": N_ENVS, "n_epochs": 1}
    tables = {
        "problem": problem,
        "agent": "two_stage",
        "params": SMALL_TASK if problem == "task" else {},
        "train": {"n_envs": N_ENVS, "total_steps": total_steps, "figures": False},
        "agent_params": defaults | {"macro_credit": False} | agent_params,
    }
    return RunConfig.from_dict(tables)


def agent_after_a_rollout(config):
    agent = build_agent(config, config.make_problem(), Logger(None, []))
    agent.collect_rollout()
    return agent


def advantages_of_one_episode(rewards, values, final_value, gae_lambda):
    """Return the generalised advantage estimates by their definition, as a sum of discounted errors."""
    errors = rewards + GAMMA * np.append(values[1:], final_value) - values
    weights = (GAMMA * gae_lambda) ** np.arange(len(errors))
    return [errors[step:] @ weights[: len(errors) - step] for step in range(len(errors))]


def test_the_rows_of_a_group_share_their_hidden_future_and_groups_differ():
    env = GroupVecEnv(allocenv.make_problem("task", arrivals=0.5), N_ENVS, GROUP_SIZE)
    env.reset()

    for name, array in named_arrays(env.batch.state.model):
        assert (array[:GROUP_SIZE] == array[0]).all(), name
        assert (array[GROUP_SIZE:] == array[-1]).all(), name

    arrivals = env.batch.state.model.task_arrival
    assert (arrivals[0] != arrivals[-1]).any()


def test_a_group_gets_a_new_instance_only_when_all_its_episodes_have_ended():
    env = GroupVecEnv(allocenv.make_problem("task"), N_ENVS, GROUP_SIZE)
    env.reset()
    costs_before = env.batch.state.model.cost.copy()
    env.is_running[:-1] = False

    env.restart_ended_groups()

    has_changed = (env.batch.state.model.cost != costs_before).any(axis=1)
    assert has_changed.tolist() == [True, True, True, False, False, False]
    assert env.is_running.tolist() == [True, True, True, False, False, True]


@pytest.mark.parametrize("n_steps", [PART_OF_AN_EPISODE, WHOLE_EPISODE])
@pytest.mark.parametrize("critic", [True, False])
def test_an_advantage_is_measured_against_the_other_episodes_of_the_group(critic, n_steps):
    agent = agent_after_a_rollout(group_config(critic=critic, n_steps=n_steps, gamma=GAMMA, gae_lambda=GAE_LAMBDA))
    buffer = agent.model.rollout_buffer
    final_values = current_values(agent) * agent.env.is_running * critic

    own_advantages = np.zeros((n_steps, N_ENVS))
    for row, length in enumerate(buffer.is_played.sum(axis=0)):
        rewards = buffer.rewards[:length, row]
        values = buffer.values[:length, row] * critic
        gae_lambda = GAE_LAMBDA if critic else 1.0
        own_advantages[:length, row] = advantages_of_one_episode(rewards, values, final_values[row], gae_lambda)

    for row in range(N_ENVS):
        others = [other for other in range(N_ENVS) if other != row and other // GROUP_SIZE == row // GROUP_SIZE]
        expected = own_advantages[:, row] - own_advantages[:, others].mean(axis=1)
        np.testing.assert_allclose(buffer.advantages[:, row], expected, atol=1e-5)

    np.testing.assert_allclose(buffer.returns, own_advantages + buffer.values, atol=1e-5)
    assert buffer.values.any() == critic


@pytest.mark.parametrize("critic", [True, False])
def test_only_a_critic_adds_its_value_to_a_truncated_episode(critic):
    config = group_config(critic=critic, gamma=GAMMA)
    agent = agent_after_a_rollout(replace(config, params=SMALL_TASK | {"step_limit": PART_OF_AN_EPISODE}))
    is_truncated = ~agent.env.batch.state.model.is_over
    assert is_truncated.any()

    earned = sum(episode["r"] for episode in agent.recent_episodes)
    added = GAMMA * current_values(agent)[is_truncated].sum() * critic
    assert agent.model.rollout_buffer.rewards.sum() == pytest.approx(earned + added, abs=1e-4)


def test_only_the_steps_that_were_played_are_counted_and_learned_from():
    agent = agent_after_a_rollout(group_config())
    agent.recent_episodes.clear()
    steps_before = agent.model.num_timesteps
    agent.collect_rollout()

    lengths = [episode["l"] for episode in agent.recent_episodes]
    assert len(lengths) == N_ENVS
    assert len(set(lengths)) > 1
    assert agent.model.num_timesteps - steps_before == sum(lengths)

    samples = next(agent.model.rollout_buffer.get())
    _, log_prob, _ = agent.model.policy.evaluate_actions(samples.observations, samples.actions)
    assert len(log_prob) == sum(lengths)
    torch.testing.assert_close(log_prob, samples.old_log_prob, rtol=1e-5, atol=1e-5)


@pytest.mark.parametrize("problem", REGISTRY)
@pytest.mark.parametrize("critic", [True, False])
def test_every_problem_trains_with_groups(problem, critic):
    agent = agent_after_a_rollout(group_config(problem, critic=critic, n_steps=PART_OF_AN_EPISODE))
    before = {name: weight.clone() for name, weight in agent.weights().items()}

    agent.model.train()

    changed = {name for name, weight in agent.weights().items() if not weight.equal(before[name])}
    assert all(weight.isfinite().all() for weight in agent.weights().values())
    assert ("value_out.2.bias" in changed) == critic


@pytest.mark.slow
@pytest.mark.parametrize(("critic", "n_steps"), [(True, PART_OF_AN_EPISODE), (False, WHOLE_EPISODE)])
def test_a_resumed_run_ends_with_the_same_weights(critic, n_steps, tmp_path):
    config = group_config(critic=critic, n_steps=n_steps)
    config = replace(config, train=replace(config.train, learning_rate_decay=False))  # a decay depends on the total
    train(config, tmp_path / "whole", display=QUIET)
    train(replace(config, train=replace(config.train, total_steps=40)), tmp_path / "resumed", display=QUIET)
    train(config, tmp_path / "resumed", display=QUIET)

    whole = TrainedAgent.from_run(tmp_path / "whole", "last").weights
    resumed = TrainedAgent.from_run(tmp_path / "resumed", "last").weights
    assert all(whole[name].equal(resumed[name]) for name in whole)


@pytest.mark.slow
def test_tensorboard_shows_the_episodes_and_the_losses(tmp_path):
    result = train(group_config(critic=False), tmp_path, display=QUIET)
    events = EventAccumulator(str(tmp_path)).Reload()

    objective_tag = "rollout/task/net value earned, higher is better"
    for tag in ("rollout/task/ep_rew_mean", objective_tag, "train/task/policy_gradient_loss"):
        last_point = events.Scalars(tag)[-1]
        assert last_point.step == result.step
        assert np.isfinite(last_point.value)


@pytest.mark.slow
def test_a_network_of_ones_own_learns_without_a_critic(tmp_path):
    network = f"{__name__}:LinearNetwork"
    params = {"preset": "dcmrta", "n_entities": 6, "n_tasks": WHOLE_EPISODE}
    config = group_config("missions", 2_000, critic=False, network=network, batch_size=N_ENVS * WHOLE_EPISODE)
    config = replace(config, params=params, train=replace(config.train, learning_rate=0.03))
    validation = Validation(config.make_problem())

    # One draw of the first weights can be nearly as good as a trained policy, so several seeds share the bar.
    objectives = {"step-0000000000": [], "last": []}
    for seed in range(3):
        folder = tmp_path / str(seed)
        train(replace(config, seed=seed), folder, display=QUIET)
        for checkpoint, values in objectives.items():
            values.append(validation(TrainedAgent.from_run(folder, checkpoint).build().policy())["objective"])

    untrained, trained = map(np.array, objectives.values())
    assert (trained < untrained).all()
    assert trained.mean() < 0.95 * untrained.mean()


def test_groups_must_divide_the_environments(tmp_path):
    with pytest.raises(ConfigError, match=r"group_size.*a divisor of train\.n_envs, 6"):
        train(group_config(group_size=4), tmp_path, display=QUIET)


def test_an_episode_needs_a_critic_or_a_group():
    with pytest.raises(ConfigError, match=r"group_size.*at least 2 without a critic"):
        group_config(group_size=1, critic=False)


@pytest.mark.slow
@pytest.mark.xdist_group("ray")
@pytest.mark.filterwarnings("default")
def test_a_run_with_groups_trains_on_a_cluster(tmp_path):
    """This test is not marked `ray`, so that `.ci/run` has one short training on a cluster."""
    pytest.importorskip("ray")
    config = group_config(total_steps=100, critic=False)
    config = replace(config, train=replace(config.train, shards=2))
    with agent_builder(config, EngineOptions("ray")) as build_on_cluster:
        run = train(config, tmp_path, build_agent_fn=build_on_cluster, display=QUIET)

    events = EventAccumulator(str(run.folder)).Reload()
    first_point = events.Scalars("rollout/task/ep_len_mean")[0]
    assert first_point.step == pytest.approx(N_ENVS * first_point.value)
    assert first_point.step < N_ENVS * WHOLE_EPISODE
    assert run.step >= config.train.total_steps

    first = TrainedAgent.from_run(run.folder, "step-0000000000").weights
    last = TrainedAgent.from_run(run.folder, "last").weights
    assert not first["slot_out.weight"].equal(last["slot_out.weight"])
    assert first["value_out.2.bias"].equal(last["value_out.2.bias"])


# A user's problem, whose episodes are not bounded by the length of a rollout


def lot_sizing_agent(network):
    """Return an agent after one rollout. The episodes of a group differ in length, and are shorter than the rollout."""
    agent_params = {"network": network, "group_size": GROUP_SIZE, "n_steps": 30, "batch_size": 60, "gamma": GAMMA}
    overrides = {"n_periods": 3, "train.n_envs": N_ENVS, "agent_params": agent_params | {"gae_lambda": GAE_LAMBDA}}
    return agent_after_a_rollout(RunConfig.load("allocenv.examples.lot_sizing:LotSizing", overrides))


@pytest.mark.parametrize("network", ["graph", "tree"])
def test_groups_start_again_within_a_rollout_and_each_episode_has_its_own_advantages(network):
    agent = lot_sizing_agent(network)
    buffer = agent.model.rollout_buffer
    final_values = current_values(agent) * agent.env.is_running
    starts = buffer.episode_starts.astype(bool) & buffer.is_played

    own_advantages = np.zeros(starts.shape)
    for row in range(N_ENVS):
        played_steps = np.flatnonzero(buffer.is_played[:, row])
        episodes = np.split(played_steps, np.flatnonzero(starts[played_steps, row]))
        for steps in episodes:
            final_value = final_values[row] * (steps is episodes[-1])
            rewards, values = buffer.rewards[steps, row], buffer.values[steps, row]
            own_advantages[steps, row] = advantages_of_one_episode(rewards, values, final_value, GAE_LAMBDA)

    assert buffer.full
    assert starts.sum(axis=0).min() >= 2
    assert not buffer.is_played.all()
    assert (starts[:, :GROUP_SIZE] == starts[:, :1]).all()
    assert len(agent.recent_episodes) == starts.sum() + np.sum(~agent.env.is_running)
    np.testing.assert_allclose(
        buffer.advantages, own_advantages - mean_of_others(own_advantages, GROUP_SIZE), atol=1e-3
    )


def test_the_graph_network_learns_only_from_the_steps_that_were_played():
    agent = lot_sizing_agent("graph")

    samples = next(agent.model.rollout_buffer.get())
    _, log_prob, _ = agent.model.policy.evaluate_actions(samples.observations, samples.actions)

    assert len(log_prob) == agent.model.num_timesteps < 30 * N_ENVS
    torch.testing.assert_close(log_prob, samples.old_log_prob, rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize(
    ("overrides", "group_size", "gae_lambda"),
    [
        ({}, 8, 0.95),
        ({"train.n_envs": 12}, 6, 0.95),
        ({"train.n_envs": 11}, 1, 0.85),
        ({"agent_params.group_size": 1}, 1, 0.85),
    ],
)
def test_groups_and_a_high_lambda_are_the_default_together(overrides, group_size, gae_lambda):
    params = RunConfig.load("allocenv.examples.lot_sizing:LotSizing", overrides).agent_params

    assert (params.network, params.group_size, params.gae_lambda) == ("graph", group_size, gae_lambda)
