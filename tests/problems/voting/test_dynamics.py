"""The compiled environment agrees with the reference implementation."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.problems.voting.model import current_tally
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.selection import SELECTION_METHODS, Selection, submission_history
from allocenv.problems.voting.tally import MAX_SAMPLES, tally_history
from tests.reference import voting_reference as reference
from tests.support.voting import instances, make_instance

N_QUESTIONS = 4
STOP = N_QUESTIONS


@pytest.mark.parametrize("reward", ["objective", "gain"])
@settings(max_examples=150)
@given(
    instance=instances(N_QUESTIONS),
    method=st.sampled_from(SELECTION_METHODS),
    pass_at=st.integers(1, 2),
    first_round=st.booleans(),
    placements=st.lists(st.sampled_from([0, 0, 0, 0, 1, 1, 2, 3, -1, STOP + 1]), min_size=8, max_size=30),
)
def test_random_episodes_match_the_reference(reward, instance, method, pass_at, first_round, placements):
    problem = Voting(
        questions=N_QUESTIONS,
        max_samples=10,
        price=0.05,
        selection=method,
        pass_at=pass_at,
        reward=reward,
        first_round=first_round,
    )
    expected = reference.Episode(instance, problem.selection_settings, problem.price)
    batch = Batch(problem, 1)
    batch.reset()  # nothing of this larger episode may remain
    batch.load([instance])

    for placement in [*placements, STOP]:
        legal = [*expected.legal_questions(first_round), STOP] if expected.open_questions() else []
        assert np.flatnonzero(batch.placement_mask(np.zeros(1))).tolist() == legal

        cost_before = expected.cost()
        gain = expected.gain(placement) if placement in legal[:-1] else 0.0
        if placement == STOP:
            expected.stopped = True
        elif placement in legal:
            expected.draw(placement)
        outcome = batch.step(np.array([[0, placement]]))

        legal_reward = gain if reward == "gain" else cost_before - expected.cost()
        expected_reward = legal_reward if placement in legal else ILLEGAL_REWARD
        assert outcome.rewards[0] == pytest.approx(expected_reward, abs=1e-6)
        assert outcome.illegal[0] == (placement not in legal)
        assert outcome.terminated[0] == (not expected.open_questions())
        assert batch.costs()[0] == pytest.approx(expected.cost())

        if placement in legal[:-1] and expected.drawn[placement]:
            tally = {name: array[0, placement] for name, array in current_tally(batch.state, 0, 1)._asdict().items()}
            assert tally == pytest.approx(reference.tally(expected.drawn[placement], instance.mean_tokens), abs=1e-5)
    problem.check(batch.state, 0)


@pytest.mark.parametrize(
    ("selection", "is_solved"),
    [
        (Selection("majority"), False),  # b has the most votes
        (Selection("majority", pass_at=2), True),
        (Selection("weighted"), True),  # a's samples are shorter
        (Selection("best_of_n"), False),  # the reward model overrates the rare answer c
        (Selection("best_of_n", pass_at=2), False),  # and one sample of b
        (Selection("best_of_majority"), True),  # c is too rare, and a has the better mean
        (Selection("best_of_majority", min_frequency=0.1), False),
        (Selection("best_of_majority", min_frequency=0.9, pass_at=3), False),  # no answer is left
    ],
)
def test_each_selection_has_its_own_winner(selection, is_solved):
    instance = make_instance(["bbbaac"], 1, tokens=[[100, 100, 100, 9, 9, 100]], scores=[[0, 0, 3, 2, 2, 5]])

    assert submission_history(instance.samples, selection).solved[0, -1] == is_solved


def test_the_tally_is_accurate_for_the_most_samples():
    instance = make_instance(["ab" * (MAX_SAMPLES // 2), "a" * MAX_SAMPLES], 1)
    log_upset = tally_history(instance.samples, 1.0).log_upset[:, -1]

    assert log_upset == pytest.approx([np.log(0.5), (MAX_SAMPLES + 1) * np.log(0.5)])
