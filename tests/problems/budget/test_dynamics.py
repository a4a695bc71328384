"""The dynamics, rewards and beliefs of the rollout budget environment, against their references."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.budget import observation
from allocenv.problems.budget.beliefs import allocate_beliefs, estimate, record_group, reset_beliefs
from allocenv.problems.budget.instances.pool import CORRECT, N_LENGTHS, N_STAGES, Instance, Pool
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.reward import MIN_GROUP, expected_first_value, first_value_at_rates
from tests.reference import budget_reference as reference

seeds = st.integers(0, 2**32)


def started(problem, instance):
    batch = Batch(problem, 1)
    batch.load([instance])
    return batch


def uniform_instance(n_prompts, rate, length=10, passes=1.0):
    pool = Pool(
        rates=np.full((n_prompts, N_STAGES), rate),
        lengths=np.full((n_prompts, 2, N_LENGTHS), length, np.int32),
        source=np.zeros(n_prompts, np.int32),
        keys=np.arange(n_prompts),
    )
    return Instance(pool, passes, seed=0)


def give_group(batch, slot, n_rollouts):
    return batch.step(np.array([[slot, n_rollouts - MIN_GROUP]]))


@settings(max_examples=25)
@given(seeds, st.integers(1, 12), st.integers(1, 8), st.integers(2, 12), st.sampled_from([0.0, 4.0]))
def test_random_episodes_agree_with_the_reference(seed, n_prompts, n_offered, max_group, saturation):
    rng = np.random.default_rng(seed)
    problem = Budget(prompts=n_prompts, offered=n_offered, max_group=max_group, saturation=saturation, passes=(0.1, 2))
    instance = problem.sample_instance(rng)
    batch = started(problem, instance)
    state = batch.state
    expected = reference.ReferenceEpisode(problem, instance)
    total_reward = 0.0

    while not expected.is_over:
        assert state.alloc.capacity[0, 0, 0] == expected.available_tokens()
        assert state.alloc.used[0, 0, 0] == expected.reserved_tokens()

        actions = random_legal(rng)(batch)
        outcome = batch.step(actions)
        slot, placement = actions[0].tolist()
        if slot == n_offered:
            expected.end_update()
        else:
            n_correct = int(state.group_correct[0, slot])
            expected.add_group(slot, n_correct, MIN_GROUP + placement, int(state.group_tokens[0, slot]))

        problem.check(state, 0)
        total_reward += float(outcome.rewards[0])
        assert outcome.terminated[0] == expected.is_over

    assert problem.metrics(state, 0)["value"] == pytest.approx(expected.value)
    prices = state.first_price[0] / (1 + state.price_decay[0] * (np.arange(expected.budget) + 0.5))
    assert total_reward == pytest.approx(expected.value - prices.sum(), abs=1e-4)


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 9), st.integers(1, 9), st.integers(9, 900)), max_size=25))
def test_estimates_agree_with_the_reference(visits):
    sources = np.array([0, 0, 1, 1, 1, 2], np.int32)
    groups = [(prompt, min(correct, size), size, tokens) for prompt, correct, size, tokens in visits]
    beliefs = allocate_beliefs(1, len(sources), n_sources=3)
    reset_beliefs(beliefs, 0, sources, guessed_length=50.0)
    for prompt, n_correct, n_rollouts, tokens in groups:
        record_group(beliefs, 0, prompt, float(n_correct), n_rollouts, float(tokens))

    for prompt in range(len(sources)):
        assert estimate(beliefs, 0, prompt)[:3] == pytest.approx(reference.estimate(groups, sources, prompt, 50.0))

        rewards = [correct / size for other, correct, size, _ in groups if other == prompt for _ in range(size)]
        np.testing.assert_allclose(beliefs.recent_rewards[0, prompt], (rewards[::-1] + [np.nan] * 16)[:16], rtol=1e-6)


@given(st.floats(0.01, 50), st.floats(0.01, 50), st.integers(2, 128), st.floats(0, 10))
def test_expected_values_agree_with_the_reference(alpha, beta, n_rollouts, saturation):
    expected = reference.expected_value(alpha, beta, n_rollouts, saturation)
    assert expected_first_value(saturation, alpha, beta, n_rollouts) == pytest.approx(expected)


@pytest.mark.parametrize("rate", [0.0, 0.2, 0.5])
def test_the_observed_freshness_agrees_with_the_reference_in_short_and_long_runs(rate):
    batch = started(Budget(prompts=2, offered=2, passes=6.0), uniform_instance(2, rate, passes=6.0))
    groups = []

    for _ in range(48):
        wear = reference.wear(groups, prompt=0)
        assert batch.observe().slots[0, 0, observation.LOG_FRESHNESS] == pytest.approx(-np.log(1 + wear / 4))
        give_group(batch, 0, 2)
        groups.append((0, batch.state.group_correct[0, 0], 2, 20))


def test_a_known_rate_is_the_limit_of_a_narrow_belief():
    rates = np.array([0.02, 0.5, 0.9])
    expected = [reference.expected_value(1e6 * rate, 1e6 * (1 - rate), 5, saturation=4.0) for rate in rates]
    np.testing.assert_allclose(first_value_at_rates(4.0, rates, 5), expected, rtol=1e-4)


def test_rollouts_follow_the_rate_of_their_stage_and_the_length_of_their_outcome():
    instance = uniform_instance(n_prompts=128, rate=0.2, passes=2.0)
    instance.pool.rates[:, N_STAGES // 2 :] = 0.9
    instance.pool.lengths[:, CORRECT] = 11
    batch = started(Budget(prompts=128), instance)
    state = batch.state

    correct_by_half = ([], [])
    while state.update[0] < state.n_updates[0]:
        half = 2 * state.update[0] // state.n_updates[0]
        slot = state.alloc.n_held[0, 0]
        give_group(batch, slot, 4)
        correct_by_half[half].append(state.group_correct[0, slot] / 4)
        assert state.group_tokens[0, slot] == 40 + state.group_correct[0, slot]

    assert [np.mean(shares) for shares in correct_by_half] == pytest.approx([0.2, 0.9], abs=0.04)


def test_outcomes_are_hidden_until_the_update_ends():
    problem = Budget(prompts=8, offered=8)
    solved, unsolved = (started(problem, uniform_instance(8, rate)) for rate in (1.0, 0.0))

    for batch in (solved, unsolved):
        give_group(batch, 0, 4)
    np.testing.assert_equal(solved.observe(), unsolved.observe())

    for batch in (solved, unsolved):
        give_group(batch, 1, 4)
    assert solved.observe().slots[0, 0, observation.CENTRED_RATE] > 0.8
    assert unsolved.observe().slots[0, 0, observation.CENTRED_RATE] < -0.8


def test_a_prompt_gives_every_policy_the_same_rollouts():
    problem = Budget()
    instance = problem.sample_instance(np.random.default_rng(0))
    forwards, backwards = (started(problem, instance) for _ in range(2))

    for slot in range(10):
        give_group(forwards, slot, 3)
        give_group(backwards, 9 - slot, 3)

    assert forwards.state.group_correct.any()
    np.testing.assert_array_equal(forwards.state.group_correct, backwards.state.group_correct)
    np.testing.assert_array_equal(forwards.state.group_tokens, backwards.state.group_tokens)


def test_a_policy_that_always_stops_earns_nothing_and_still_pays():
    problem = Budget(prompts=16, offered=8, repeat_discount=0)
    (episode,) = rollout(problem, [uniform_instance(16, 0.5)], lambda batch: np.array([problem.noop_action]))

    assert episode.cost == 0
    assert episode.rewards.sum() == pytest.approx(-16 * 8 * 0.75 * reference.group_value(1, 3) / 3)


@pytest.mark.parametrize(
    "params", [{"passes": 0}, {"passes": (2, 1)}, {"max_group": 1}, {"offered": 0}, {"saturation": -1}]
)
def test_an_invalid_parameter_is_named(params):
    with pytest.raises(ValueError, match=f"Expected {next(iter(params))}"):
        Budget(**params)
