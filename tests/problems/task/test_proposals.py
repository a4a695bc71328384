"""Whole teams as actions: the dynamics against teams sent entity by entity, the observation, and the rewards."""

from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import SolverOptions
from allocenv.heuristics import random_legal
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.instance import build_instance
from allocenv.problems.task.observation.teams import EXTRA_COST, TEAM_OVERLAP
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.linear import (
    UNLIMITED_TOLERANCE,
    BestProposal,
    patience_weights,
)
from tests.reference import task_proposal_features as reference
from tests.support.task_rules import earned_by_policy, sample_instances

TIMED_PRESETS = ("rbf", "material", "electric")
VARIED_SIZES = {"n_entities": (8, 30), "n_slots": (2, 6), "n_tasks": (5, 40)}
PATIENT = patience_weights(0.3)
IMPATIENT = patience_weights(9.0)


def started_batch(problem, instance):
    batch = Batch(problem, 1)
    batch.load([instance])
    return batch


def one_cheap_entity_for_two_tasks():
    return build_instance(cost=[1, 8], ability=[[4], [4]], value=[10, 10], need=[[4], [4]], slots=2, work=[1, 1])


@pytest.mark.parametrize("preset", TIMED_PRESETS)
@pytest.mark.parametrize("seed", range(3))
def test_a_random_episode_earns_what_its_teams_earn_entity_by_entity(preset, seed):
    problem = TaskAllocation(preset, **VARIED_SIZES, arrivals=seed / 4)
    rng = np.random.default_rng(seed)
    instance = problem.sample_instance(rng)
    by_teams = started_batch(problem, instance)
    by_entities = started_batch(replace(problem, action="entity"), instance)
    team_state = by_teams.state.model
    entity_state = by_entities.state.model

    while not team_state.is_over[0]:
        action = random_legal(rng)(by_teams)
        task_bin = action[0, 0]
        if task_bin < problem.shape.bins:
            for member in np.flatnonzero(by_teams.state.teams.team[0, task_bin]):
                assert not by_entities.step(np.array([[member, task_bin]])).illegal[0]

        by_teams.step(action)
        while entity_state.now[0] < team_state.now[0] or entity_state.n_done[0] < team_state.n_done[0]:
            by_entities.step(np.array([by_entities.problem.noop_action]))
        np.testing.assert_array_equal(team_state.alloc.bin_of, entity_state.alloc.bin_of)

    assert team_state.net_value[0] == entity_state.net_value[0] > 0


@pytest.mark.parametrize("preset", TIMED_PRESETS)
def test_along_a_random_episode_the_features_are_those_of_the_reference(preset):
    batch = Batch(TaskAllocation(preset, n_entities=30, n_slots=5, n_tasks=30), 1)
    batch.reset(1)
    policy = random_legal(np.random.default_rng(0))

    while not batch.state.model.is_over[0]:
        obs = batch.observe()
        team_features = obs.slots[0, :-1][:, [EXTRA_COST, TEAM_OVERLAP]]
        np.testing.assert_allclose(team_features, reference.team_features(batch.state), atol=1e-5)
        np.testing.assert_allclose(
            obs.bins[0, :-1], reference.task_features(batch.problem.model_params, batch.state), atol=1e-5
        )
        batch.step(policy(batch))


@pytest.mark.parametrize("preset", TIMED_PRESETS)
@pytest.mark.parametrize("seed", range(3))
def test_the_rewards_so_far_are_the_net_value_sent_plus_the_change_in_the_forecast(preset, seed):
    problem = TaskAllocation(preset, **VARIED_SIZES, arrivals=seed / 4)
    rng = np.random.default_rng(seed)
    instance = problem.sample_instance(rng)
    batch = started_batch(problem, instance)
    state = batch.state.model
    first_forecast = reference.forecast(problem.model_params, batch.state, instance)
    total_reward = 0.0

    while not state.is_over[0]:
        total_reward += batch.step(random_legal(rng)(batch)).rewards[0] * state.reward_scale[0]

        on_the_way = reference.net_value_on_the_way(problem.model_params, batch.state)
        forecast = reference.forecast(problem.model_params, batch.state, instance)
        expected = state.net_value[0] + on_the_way + forecast - first_forecast
        assert total_reward == pytest.approx(expected, rel=1e-4, abs=1e-3)

    assert total_reward == pytest.approx(state.net_value[0] - first_forecast, rel=1e-4, abs=1e-3)


def test_waiting_for_the_cheap_entity_loses_nothing_and_sending_the_other_its_extra_cost():
    instance = one_cheap_entity_for_two_tasks()
    (patient,) = rollout(TaskAllocation.on(instance), [instance], BestProposal(PATIENT))
    (impatient,) = rollout(TaskAllocation.on(instance), [instance], BestProposal(IMPATIENT))

    assert patient.cost == pytest.approx(-18.0)
    assert patient.rewards.sum() == pytest.approx(0.0, abs=1e-6)
    assert impatient.cost == pytest.approx(-11.0)
    assert impatient.rewards.sum() == pytest.approx(-(8 - 1) / 10)


def test_two_teams_with_the_same_member_overlap():
    instance = one_cheap_entity_for_two_tasks()
    obs = started_batch(TaskAllocation.on(instance), instance).observe()

    assert obs.slots[0, :, TEAM_OVERLAP].tolist() == [1.0, 1.0, 0.0]


def test_every_wait_costs_something_while_tasks_are_open():
    problem = TaskAllocation()
    (episode,) = rollout(problem, sample_instances(problem, 1), lambda batch: np.array([problem.noop_action]))

    assert len(episode.rewards) > 50
    assert (episode.rewards < 0).all()


def test_paper_mode_has_only_entity_actions():
    with pytest.raises(ValueError, match="action 'team'"):
        TaskAllocation(action="team", mode="paper")

    assert TaskAllocation(mode="paper").action == "entity"


@pytest.mark.parametrize("preset", [*TIMED_PRESETS, "almighty"])
def test_teams_are_the_default_action(preset):
    problem = TaskAllocation(preset)

    assert problem == TaskAllocation(preset, action="team")
    assert (
        earned_by_policy(problem, sample_instances(problem, 1), BestProposal(patience_weights(UNLIMITED_TOLERANCE)))[0]
        > 0
    )


@pytest.mark.parametrize("name", ["greedy", "round_genetic"])
def test_policies_that_form_their_own_teams_refuse_team_actions(name):
    rng = np.random.default_rng(0)
    solver = solvers_of(TaskAllocation(action="entity"))[name].solver

    with pytest.raises(ValueError, match="Expected action='entity'"):
        solver(TaskAllocation(), TaskAllocation().sample_instance(rng), SolverOptions(1.0, rng))


@pytest.mark.slow
def test_the_pretrained_network_beats_the_patience_rule():
    methods = "two_stage,patience"
    results = allocenv.evaluate("task", against=methods, reference="patience", limit=20)
    verdicts = results.to_pandas().verdict

    assert verdicts["two_stage"] == "better"
