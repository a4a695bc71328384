"""The unit of a user's feature makes no difference to any learner."""

from dataclasses import dataclass, replace

import numpy as np
import pytest
import torch

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.nn.feature_inputs import FeatureInputs
from allocenv.agents.training.validation import Validation
from allocenv.checker.feature_statistics import MAX_SCORE, Moments
from tests.support.machines import MACHINES, Machines
from tests.support.training import SHORT_TRAINING, untrained_agent

AGENTS = [
    *({"agent_params.network": network} for network in ("graph", "linear_graph", "tree", "linear")),
    {"agent": "maskable_ppo"},
]


@dataclass(frozen=True)
class InUnits(Machines):
    offset: float = 0.0
    factor: float = 1.0

    def view(self, state):
        return replace(super().view(state), pairs={"time": self.offset + self.factor * state.times})


@dataclass(frozen=True)
class Counting(Machines):
    """A long episode, with a clock and a feature that no random episode changes."""

    n_jobs: int = 300

    def sample_instance(self, rng):
        return rng.uniform(0.1, 1, (self.n_jobs, 2))

    def view(self, state):
        return replace(super().view(state), context={"placed": np.sum(~state.waits), "alarm": 0.0})


def first_probabilities(settings, **params):
    overrides = {**SHORT_TRAINING, **settings, **params}
    agent = allocenv.load(allocenv.train(f"{__name__}:InUnits", overrides=overrides, progress=False))
    obs, _ = agent.make_env().reset(seed=0)
    return agent.action_probabilities(obs)


@pytest.mark.slow
@pytest.mark.parametrize("settings", AGENTS, ids=str)
def test_an_agent_learns_the_same_in_other_units(settings, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    plain = first_probabilities(settings | {"name": "plain"})
    in_metres = first_probabilities(settings | {"name": "metres"}, offset=2000, factor=5000)

    np.testing.assert_allclose(np.hstack([*map(np.ravel, in_metres)]), np.hstack([*map(np.ravel, plain)]), atol=0.01)


def test_moments_in_parts_equal_those_of_the_whole():
    values = np.random.default_rng(0).normal([1e4, 0], [0.1, 30], (90, 2))
    moments = Moments(2)
    moments.add(values[:30])
    moments.add(values[30:], weight=2.0)

    centres, units = moments.scaling()

    weighted = np.concatenate([values, values[30:]])
    assert centres == pytest.approx(weighted.mean(axis=0), rel=1e-6)
    assert units == pytest.approx(weighted.std(axis=0), rel=1e-5)


def test_a_rare_event_does_not_become_huge():
    moments = Moments(1)
    moments.add((np.arange(100_000) == 0)[:, None])

    centres, units = moments.scaling()

    assert (1 - centres) / units == pytest.approx(MAX_SCORE)


@pytest.fixture(scope="module")
def measured():
    inputs = FeatureInputs.of(Counting(), reads_graph=False)
    inputs.measure(Counting())
    return inputs


def read(inputs, placed=0, alarm=0):
    return inputs.forward("context", np.array([placed, alarm, 1], np.float32))


def test_the_whole_of_a_long_episode_is_measured(measured):
    assert read(measured, placed=0)[0] == pytest.approx(-np.sqrt(3), abs=0.05)
    assert read(measured, placed=299)[0] == pytest.approx(np.sqrt(3), abs=0.05)


def test_values_far_beyond_the_measured_ones_keep_their_order_and_stay_moderate(measured):
    far, further = read(measured, placed=1e5)[0], read(measured, placed=1e9)[0]

    assert MAX_SCORE < far < further < 3 * MAX_SCORE


def test_a_constant_feature_is_measured_when_it_first_varies(measured):
    inputs = FeatureInputs.of(Counting(), reads_graph=False)
    inputs.load_state_dict(measured.state_dict())

    with inputs.watching():
        for alarm in (0, 5000):
            read(inputs, placed=7, alarm=alarm)

    assert [read(inputs, alarm=alarm)[1] for alarm in (0, 5000)] == [-1, 1]
    assert read(inputs, placed=7)[0] == read(measured, placed=7)[0]


def test_arrays_and_tensors_are_read_alike(measured):
    features = np.array([[3, 0, 1], [1e7, -40, 0]], np.float32)

    from_tensor = measured.forward("context", torch.from_numpy(features))

    np.testing.assert_allclose(from_tensor, measured.forward("context", features), rtol=1e-6)


def test_a_built_in_problem_is_left_alone():
    agent = untrained_agent(RunConfig.load("budget/two_stage"))
    weights = {name: tensor.clone() for name, tensor in agent.weights().items()}

    agent.standardise_features()

    torch.testing.assert_close(agent.weights(), weights, rtol=0, atol=0)
    assert agent.config.train.n_envs != RunConfig.load(MACHINES).train.n_envs


def test_the_recipe_yields_to_the_users_settings():
    config = RunConfig.load(MACHINES, {"train.n_envs": 8, "agent_params.optimizer": "adam"})

    assert (config.train.n_envs, config.agent_params.gae_lambda) == (8, 0.95)
    assert (config.train.learning_rate, config.agent_params.optimizer_kwargs) == (0.001, {})


def test_validation_gets_a_share_of_the_decisions():
    long_episodes, short_episodes = Validation(Counting(n_jobs=1000)), Validation(Machines())

    assert (len(long_episodes.instances), len(short_episodes.instances)) == (10, 20)
    assert [long_episodes.n_affordable(decisions) for decisions in (1e4, 1.5e6, 1e8)] == [10, 15, 25]
