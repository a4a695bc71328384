"""The dynamics, observations and rewards of `budget/rounds`, against their reference."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.budget.rounds import model
from allocenv.problems.budget.rounds.problem import RolloutRounds
from tests.reference.rounds_reference import ReferenceRun

ONLY_SLOT = np.zeros(1, np.int32)


@st.composite
def runs(draw):
    """Draw a problem, an instance with unequal sources, and a generator."""
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    rollouts = draw(st.sampled_from([16, 17, 45, 300]))
    problem = RolloutRounds(
        prompts=rollouts // 2 + draw(st.integers(0, 20)),
        sources=draw(st.integers(1, 5)),
        updates=draw(st.integers(1, 2 if rollouts > 100 else 6)),
        rollouts=rollouts,
        reserve=draw(st.sampled_from([0.0, 0.25, 1.0])),
    )

    instance = problem.sample_instance(rng)
    shares = rng.dirichlet(np.ones(len(instance.talents)))
    return problem, instance._replace(source=rng.choice(len(shares), problem.prompts, p=shares)), rng


def started(problem, instance):
    batch = Batch(problem, 1)
    batch.load([instance])
    return batch


def take_step(batch, expected, preferences, rng):
    """Compare what both show, and take one random decision in both. Return the outcome, and if the round is planned."""
    options = expected.legal_options()
    assert np.flatnonzero(batch.placement_mask(ONLY_SLOT)).tolist() == options
    assert batch.observe().slots[0, 0] == pytest.approx(expected.features(), abs=1e-5)

    option = rng.choice(options, p=preferences[options] / preferences[options].sum())
    return batch.step(np.array([[0, option]])), expected.plan(option)


@settings(max_examples=25)
@given(runs())
def test_random_runs_agree_with_the_reference(run):
    problem, instance, rng = run
    batch = started(problem, instance)
    expected = ReferenceRun(problem, instance)
    preferences = rng.random(model.N_OPTIONS) ** 4 + 1e-6
    total_reward = 0.0

    while expected.legal_options():
        outcome, is_planned = take_step(batch, expected, preferences, rng)
        if is_planned:
            expected.end_round()
            problem.check(batch.state, 0)

        total_reward += float(outcome.rewards[0])
        assert outcome.terminated[0] == (not expected.legal_options())
        assert not outcome.truncated[0]

    assert total_reward == pytest.approx(expected.objective(), abs=1e-4)
    assert -problem.cost(batch.state, 0) == pytest.approx(expected.objective())


@settings(max_examples=25)
@given(runs(), st.sampled_from([16, 40]))
def test_the_reward_of_a_single_update_agrees_with_the_reference(run, n_rollouts):
    problem, instance, rng = run
    batch = started(problem, instance)
    expected = ReferenceRun(problem, instance)
    preferences = rng.random(model.N_OPTIONS) + 1e-6

    while expected.update < problem.updates - 1:
        if take_step(batch, expected, preferences, rng)[1]:
            expected.end_round()

    # With a run of no updates before it, the single update begins here.
    expected.n_rollouts = min(n_rollouts, problem.rollouts)
    model.skip_to_single_update(problem.model_params._replace(n_updates=0), batch.state, 0, n_rollouts, seed=0)

    while True:
        outcome, is_planned = take_step(batch, expected, preferences, rng)
        if is_planned and expected.claims is not None:
            break
        assert outcome.rewards[0] == 0
        if is_planned:
            expected.end_round()

    assert outcome.terminated[0]
    assert outcome.rewards[0] == pytest.approx(expected.relative_gain(), rel=1e-3, abs=1e-6)


def test_single_updates_come_from_all_parts_of_a_run_even_on_one_given_instance():
    instance = RolloutRounds(prompts=24, rollouts=24).sample_instance(np.random.default_rng(0))
    problem = RolloutRounds(source=[instance], rollouts=24, updates=4, single_update=16)
    batch = Batch(problem, 40, seed=0)
    batch.reset()

    assert set(batch.state.update.tolist()) == {0, 1, 2, 3}
    assert {model.n_free(batch.state, row) for row in range(batch.n)} == {16}
    assert not batch.costs().any()


def test_a_policy_that_passes_whenever_it_may_finishes_within_max_steps():
    problem = RolloutRounds(prompts=40, rollouts=40, updates=3, reserve=0.0)
    instances = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(5)]

    def slowest(batch):
        masks = batch.placement_mask(np.zeros(batch.n, np.int32))
        return np.column_stack([np.zeros(batch.n), np.where(masks[:, model.PASS], model.PASS, masks.argmax(axis=1))])

    episodes = rollout(problem, instances, slowest)
    assert all(episode.valid for episode in episodes)
    assert min(len(episode.actions) for episode in episodes) > 0.8 * problem.max_steps


def test_the_outcomes_of_a_real_model_have_the_effect_of_simulated_ones():
    problem = RolloutRounds(prompts=30, rollouts=24, updates=5)
    instance = problem.sample_instance(np.random.default_rng(0))
    simulated = started(problem, instance)
    told = started(problem, instance._replace(logits=-instance.logits))
    policy = random_legal(np.random.default_rng(0))

    while simulated.state.stage[0] != model.ENDED:
        np.testing.assert_array_equal(told.observe().slots, simulated.observe().slots)
        actions = policy(simulated)
        simulated.step(actions)

        if model.plan(told.state, 0, actions[0, 1]):
            n_groups = model.n_groups(told.state, 0)
            n_correct = (simulated.state.n_correct - told.state.n_correct)[0, :n_groups]
            model.record_round(problem.model_params, told.state, 0, n_correct)

    assert told.state.learner.n_mixed.tolist() == simulated.state.learner.n_mixed.tolist()


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"source": "rollouts.csv"}, "got rollouts.csv. This environment reads no logs"),
        ({"source": "boinf"}, "reads no logs"),
        ({"rollouts": 8}, "rollouts from 16"),
        ({"prompts": 95}, "prompts from 96"),
        ({"single_update": 8}, "single_update from 16"),
    ],
)
def test_parameters_that_it_cannot_use_are_refused(params, message):
    with pytest.raises(allocenv.UserError, match=message):
        allocenv.make_problem("budget/rounds", **params)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda instance: instance._replace(source=instance.source + 1), "source from 0"),
        (lambda instance: instance._replace(drifts=instance.drifts[1:]), "drifts to have the shape"),
        (lambda instance: instance._replace(source=instance.source[:5]), "at least 96 prompts, got 5"),
    ],
)
def test_an_instance_whose_arrays_do_not_fit_is_refused(change, message):
    problem = RolloutRounds()
    instance = change(problem.sample_instance(np.random.default_rng(0)))

    with pytest.raises(allocenv.UserError, match=message):
        replace(problem, source=[instance])
    with pytest.raises(allocenv.UserError, match=message):
        started(problem, instance)
