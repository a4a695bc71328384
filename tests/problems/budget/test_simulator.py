"""The learner simulator against its slow twin, and what a learner must do."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.budget.beliefs import allocate_beliefs, update_beliefs
from allocenv.problems.budget.estimators import DiscountedBeta
from allocenv.problems.budget.simulator import (
    DIRECT_LEARNING_ADVANTAGE,
    FITTED_PARAMS,
    REFERENCE_EFFECTIVE,
    REFERENCE_SIGNAL,
    Traits,
    allocate_learners,
    load_learner,
    load_next_batch,
    sample_learner,
    sample_rollouts,
    sample_tokens,
    start_training,
    update_learner,
)
from tests.reference.simulator_reference import SlowLearner
from tests.support.simulator_fit import train_with_equal_groups

PROMPTS, BATCH = 11, 4


def started(kind, seed=0, prompts=PROMPTS, batch=BATCH):
    state, learner = allocate_learners(1, prompts, batch), sample_learner(np.random.default_rng(seed), prompts, kind)
    load_learner(state, 0, learner)
    start_training(FITTED_PARAMS, state, 0)
    return state, learner


kinds = st.builds(Traits, st.floats(0, 1), st.floats(0, 1e4), st.booleans())


@settings(max_examples=30)
@given(kinds, st.integers(0, 1000), st.lists(st.lists(st.integers(0, 9), min_size=4, max_size=4), max_size=7))
def test_it_does_what_its_slow_twin_does(kind, seed, plan):
    """Any counts, prompts without rollouts among them, and steps without any."""
    state, learner = started(kind, seed)
    slow = SlowLearner(FITTED_PARAMS, learner, REFERENCE_SIGNAL, REFERENCE_EFFECTIVE, DIRECT_LEARNING_ADVANTAGE)
    beliefs, estimator = allocate_beliefs(1, PROMPTS), DiscountedBeta(PROMPTS, 0.8)
    for counts in plan:
        prompts = state.prompt[0].tolist()
        np.testing.assert_allclose(state.rate[0], [slow.rate(i) for i in prompts], rtol=1e-10)
        for j, n in enumerate(counts):
            expected, rng_state = slow.correct(prompts[j], n, int(state.rng[0, 0]))
            assert sample_rollouts(state, 0, j, n) == expected
            assert int(state.rng[0, 0]) == rng_state
        correct = state.correct[0].tolist()
        update_beliefs(beliefs, state, 0, 0.8)
        estimator.observe(prompts, correct, counts)
        gain = update_learner(FITTED_PARAMS, state, 0)
        assert gain == pytest.approx(slow.update(prompts, counts, correct), abs=1e-12)
        load_next_batch(FITTED_PARAMS, state, 0)
    assert state.mean_rate[0] == pytest.approx(slow.mean_rate(), rel=1e-10)
    np.testing.assert_allclose(beliefs.correct[0], estimator.state.correct)
    np.testing.assert_allclose(beliefs.wrong[0], estimator.state.wrong)
    np.testing.assert_allclose(beliefs.prior[0], estimator.prior())


def test_a_pass_meets_every_prompt_at_most_once_and_drops_what_is_less_than_a_batch():
    """11 prompts in batches of 4: two batches a pass, 3 prompts are dropped."""
    state, _ = started(Traits(0.0, 1.0, False))
    for _ in range(5):
        seen = []
        for _ in range(2):
            seen += state.prompt[0].tolist()
            load_next_batch(FITTED_PARAMS, state, 0)
        assert len(set(seen)) == 8


def test_a_group_of_one_kind_teaches_nothing():
    state, _ = started(Traits(0.5, 1.0, False))
    state.rollouts[0], state.correct[0] = 8, [0, 8, 0, 8]
    update_learner(FITTED_PARAMS._replace(slip_rate=0.0), state, 0)
    assert state.ability[0] == 0.0
    assert not state.learned.any()


def test_a_direct_learner_gains_where_it_trained_and_nowhere_else():
    state, _ = started(Traits(1.0, 1.0, False))
    state.rollouts[0], state.correct[0] = 8, [4, 0, 0, 0]
    update_learner(FITTED_PARAMS, state, 0)
    assert np.flatnonzero(state.learned[0]).tolist() == [state.prompt[0, 0]]


def test_a_plain_learner_steps_in_proportion_to_its_signal_and_a_noiseless_normalised_one_does_not():
    """Groups of 2 of 8 (s = .433) and of 4 of 8 (s = .5)."""
    steps = {}
    for plain in (False, True):
        for k in (2, 4):
            state, _ = started(Traits(0.0, 0.0, plain))
            state.rollouts[0], state.correct[0] = 8, k
            update_learner(FITTED_PARAMS, state, 0)
            steps[plain, k] = state.ability[0]
    assert steps[False, 4] == pytest.approx(steps[False, 2])
    assert steps[True, 4] / steps[True, 2] == pytest.approx(0.5 / np.sqrt(0.25 * 0.75))


def test_equal_groups_gain_about_as_much_whatever_the_learner():
    gains = []
    for kind in (Traits(0.0, 60.0, False), Traits(0.0, 0.0, True), Traits(1.0, 1e4, False), Traits(0.5, 0.0, True)):
        state, _ = started(kind, prompts=1209, batch=128)
        before = state.mean_rate[0]
        train_with_equal_groups(
            FITTED_PARAMS, state, 8, 430, np.zeros((1, 1209), np.int32), np.zeros((1, 1209, 1), np.int32), 0, 1
        )
        gains.append(state.mean_rate[0] - before)
    assert np.ptp(gains) < 0.02
    assert np.mean(gains) == pytest.approx(0.137, abs=0.02)  # the real run: .341 to .478


def test_tokens_of_a_group_scatter_about_its_mean():
    """1 correct and 3 wrong of 1.3 times the length: 4.9 lengths on average, deviation 13 % / 2 of that."""
    state, _ = started(Traits(0.0, 0.0, True), prompts=4000, batch=4000)
    state.rollouts[0], state.correct[0] = 4, 1
    sample_tokens(state, 0)
    ratio = state.tokens[0] / state.length[0, state.prompt[0]]
    assert ratio.mean() == pytest.approx(4.9, abs=0.03)
    assert (ratio / 4.9).std() == pytest.approx(0.065, abs=0.005)
    assert state.length[0].mean() == pytest.approx(1.0, abs=0.03)


@pytest.mark.parametrize("batch", [0, 12])
def test_a_batch_that_does_not_fit_the_pool_is_a_clear_error(batch):
    with pytest.raises(ValueError, match=f"Expected a batch of 1 to 11 prompts, got {batch}"):
        allocate_learners(1, 11, batch)
    with pytest.raises(ValueError, match="Expected a learner with 11 prompts, got 12"):
        load_learner(
            allocate_learners(1, 11, 4),
            0,
            sample_learner(np.random.default_rng(0), 12, Traits(0.0, 0.0, True)),
        )
