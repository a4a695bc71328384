"""Right and wrong answers are read from rewards of any scale, and noise is recognised."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from allocenv.problems.budget.readers.correctness import RewardScale, summarise_groups

N_GROUPS = 600


def read(rewards_by_group):
    """Return the correct rollouts of each group, and whether the rewards are noisy."""
    n_groups = len(rewards_by_group)
    group_of = np.repeat(np.arange(n_groups), [len(rewards) for rewards in rewards_by_group])
    groups = summarise_groups(np.concatenate(rewards_by_group), group_of, n_groups)

    scale = RewardScale()
    scale.add(groups, is_new=np.ones(n_groups, bool))
    n_correct, _ = scale.count_correct(groups, solved=np.zeros(n_groups))
    return n_correct, scale.is_noisy()


def outcomes(rng, group_size):
    """Return whether each rollout is correct, [N_GROUPS, group_size]. Most prompts are very easy or very hard."""
    return rng.random((N_GROUPS, group_size)) < rng.beta(0.3, 0.2, (N_GROUPS, 1))


@pytest.mark.slow
@given(
    st.lists(st.tuples(st.integers(0, 12), st.integers(1, 12)), min_size=1, max_size=6),
    st.sampled_from([(0.0, 1.0), (-1.0, 1.0), (0.5, 1.5), (0.0, 100.0), (0.1, 0.2), (0.0, 1e-20), (1e9, 1e9 + 1)]),
)
def test_rewards_of_two_values_give_the_number_at_the_upper_one(outcomes, values):
    low, high = values
    counts = [(min(n_correct, size), size) for n_correct, size in outcomes]
    counts.append((1, 2))  # a group with both values shows which is which

    found, is_noisy = read([[high] * n_correct + [low] * (size - n_correct) for n_correct, size in counts])
    assert found.tolist() == [n_correct for n_correct, _ in counts]
    assert not is_noisy


# Each takes whether the rollouts are correct, and a uniform random number for each.
SMALLER_TERMS = {
    "tiny length penalty": lambda correct, uniform: correct - 1e-6 * uniform,
    "length penalty": lambda correct, uniform: correct - 0.2 * uniform,
    "penalty for correct answers only": lambda correct, uniform: correct * (1 - 0.2 * uniform),
    "format reward": lambda correct, uniform: correct + 0.2 * (uniform < 0.7),
    "large format reward": lambda correct, uniform: 10 * correct + 3 * (uniform < 0.9),
    "format and length": lambda correct, uniform: correct + 0.2 * (uniform < 0.7) - 0.1 * (100 * uniform % 1),
    "overlong penalty": lambda correct, uniform: 2 * correct - 1 - np.clip(5 * uniform - 4.5, 0, 1),
    "two tasks": lambda correct, uniform: correct * np.tile([[1], [100]], (N_GROUPS // 2, 1)),
    "two tasks and a penalty": lambda correct, uniform: (
        correct * np.tile([[1], [10]], (N_GROUPS // 2, 1)) - 0.01 * uniform
    ),
}


@pytest.mark.parametrize("group_size", [3, 8])
@pytest.mark.parametrize("name", SMALLER_TERMS)
def test_smaller_terms_and_other_scales_do_not_change_the_counts(name, group_size):
    rng = np.random.default_rng(0)
    correct = outcomes(rng, group_size)
    n_correct, is_noisy = read(SMALLER_TERMS[name](correct, rng.random(correct.shape)))

    assert (n_correct == correct.sum(axis=1)).mean() > 0.99
    assert not is_noisy


NOISE = {
    "normal": lambda rng, shape: rng.normal(0, 0.4, shape),
    "heavy tails": lambda rng, shape: rng.standard_t(3, shape),
    "whole numbers": lambda rng, shape: rng.normal(0, 2, shape).round(),
    "few whole numbers": lambda rng, shape: rng.normal(rng.normal(size=(shape[0], 1)), 0.5, shape).round(),
}


@pytest.mark.parametrize("group_size", [2, 3, 16])
@pytest.mark.parametrize("name", NOISE)
def test_noise_that_hides_the_step_is_recognised(name, group_size):
    rng = np.random.default_rng(0)
    correct = outcomes(rng, group_size)
    _, is_noisy = read(correct + NOISE[name](rng, correct.shape))
    assert is_noisy


def test_equal_rewards_teach_nothing_and_neither_do_small_differences():
    n_correct, _ = read([[0.45] * 8, [0.05] * 8, [0.05, 0.45] * 4, [0.24, 0.26] * 4])
    assert n_correct.tolist() == [8, 0, 4, 0]
