"""Observations, instances and parameters of voting."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.problems.voting import observation
from allocenv.problems.voting.instances.generator import generate_recording
from allocenv.problems.voting.instances.samples import NO_ANSWER
from allocenv.problems.voting.problem import Voting
from tests.support.voting import make_instance


def play(problem, instance, questions):
    batch = Batch(problem, 1)
    batch.load([instance])
    rewards = [float(batch.step(np.array([[0, question]])).rewards[0]) for question in questions]
    return batch, rewards


def test_a_sample_that_exceeds_the_budget_is_paid_for_and_gives_no_answer():
    batch, rewards = play(Voting(questions=2, price=0.1), make_instance(["aa", "aa"], budget=15), [0, 1])

    assert rewards == pytest.approx([(1 - 0.1) / 2, -0.05 / 2])
    assert batch.outcome.terminated[0]
    assert batch.problem.metrics(batch.state, 0)["tokens"] == 0.75


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ("aaaa", -0.01),
        ("baaaa", 1 - 0.03),  # 3 to 1 is the first vote that is clearer than 1 to 0
        ("b--------aa", -0.08),  # the change lies beyond the horizon
    ],
)
def test_the_gain_of_a_second_sample_counts_those_that_it_leads_to(answers, expected):
    problem = Voting(questions=1, price=0.01, reward="gain")
    _, rewards = play(problem, make_instance([answers], budget=1000), [0, 0, 1])

    assert rewards == pytest.approx([0.2, expected, 0.0])


def test_generated_samples_have_the_traits_of_recorded_ones():
    models = [generate_recording(np.random.default_rng(seed), 100, 40).samples for seed in range(50)]
    answers = np.concatenate([samples.answers for samples in models])
    correct = np.concatenate([samples.correct for samples in models])
    lengths = np.concatenate([samples.tokens / samples.mean_tokens for samples in models])

    assert not correct[answers == NO_ANSWER].any()
    assert lengths[answers == NO_ANSWER].mean() > 2

    spreads = [np.log(samples.tokens).std(axis=1).mean() for samples in models]
    assert max(spreads) > 2 * min(spreads)

    agreement = (answers == answers[:, :1]).mean(axis=1)
    is_nearly_sure = (agreement >= 0.9) & (agreement < 1)
    assert 0.04 < np.mean(~correct[is_nearly_sure, 0]) < 0.15


def test_the_margin_shows_a_lead_that_only_the_weighted_vote_has():
    instance = make_instance(["ab", "a"], budget=1000, tokens=[[4, 196], [10]])
    batch, _ = play(Voting(questions=2, first_round=False), instance, [0, 0])
    features = batch.observe().bins[0, 0]

    margin = 10 / 2 - 10 / 14  # the weights are the roots of 100 / 4 and 100 / 196
    assert features[observation.LOG_MARGIN] == pytest.approx(np.log1p(margin))
    assert features[observation.EXTRA_MARGIN] == observation.MAX_EXTRA_MARGIN


def test_the_features_of_a_question():
    instance = make_instance(["bab-cb", "a"], budget=1000, tokens=[[30] * 6, [10]])
    batch, _ = play(Voting(questions=3, first_round=False), instance, [0] * 6)
    sampled, unsampled, padding, stop = batch.observe().bins[0]

    assert sampled[observation.LOG_UPSET] == pytest.approx(np.log(6 / 32) / 4)
    assert sampled[observation.LOG_SAMPLES] == pytest.approx(np.log(6) / 2)
    assert sampled[observation.LOG_LENGTH] == pytest.approx(np.log(30 / 20) / 2)
    assert sampled[observation.LEADER_SHARE : observation.LENGTH_SPREAD] == pytest.approx(np.array([3, 1, 3, 1]) / 6)
    assert np.flatnonzero(unsampled).tolist() == [observation.IS_UNSAMPLED]
    assert np.flatnonzero(stop).tolist() == [observation.IS_STOP]
    assert not padding.any()


def test_observations_do_not_reveal_correctness_or_undrawn_samples():
    problem = Voting(questions=2)
    first, _ = play(problem, make_instance(["aaba", "bab"], budget=100), [0, 1, 0, 0])
    second, _ = play(problem, make_instance(["bbac", "acc"], budget=100), [0, 1, 0, 0])

    assert first.costs() == second.costs()
    assert all(map(np.array_equal, first.observe(), second.observe(), strict=True))
    assert np.array_equal(first.placement_features(np.zeros(1)), second.placement_features(np.zeros(1)))


def test_resampling_the_future_draws_each_questions_own_samples_anew_and_keeps_the_padding():
    instance = make_instance(["abcdefgh", "abc"], budget=100)
    answers = instance.samples.answers
    new_answers = Voting().resample_future(instance, np.random.default_rng(0)).samples.answers

    assert set(new_answers[0]) < set(answers[0])
    assert set(new_answers[1, :3]) <= set(answers[1, :3])
    assert new_answers[1, 3:].tolist() == answers[1, 3:].tolist()


def test_training_and_testing_share_no_question_even_across_models():
    recording = generate_recording(np.random.default_rng(0), 80, 5)
    other_model = recording.select(np.arange(80)[::-1])._replace(model="other")
    problem = Voting(source=(recording, other_model))

    training = [problem.sample_instance(np.random.default_rng(seed)) for seed in range(10)]
    testing = [instance for _, instance in problem.instance_set("test")]
    assert not any(problem.overlap(first, second) for first in training for second in testing)
    assert problem.overlap(training[0], training[1])


def test_budgets_cover_their_range():
    instances = [Voting(questions=5).sample_instance(np.random.default_rng(seed)) for seed in range(100)]
    budgets = [instance.budget / instance.mean_tokens / 5 for instance in instances]

    assert 1.99 < min(budgets) < 2.2
    assert 14 < max(budgets) < 16.01


@pytest.mark.parametrize(
    "params",
    [
        {"questions": 0},
        {"budget": 0},
        {"budget": (4, 2)},
        {"price": -1},
        {"max_samples": 1001},
        {"selection": "vote"},
        {"pass_at": 0},
        {"reward": "gains"},
        {"min_frequency": 2},
    ],
)
def test_an_invalid_parameter_is_named(params):
    with pytest.raises(ValueError, match=next(iter(params))):
        Voting(**params)
