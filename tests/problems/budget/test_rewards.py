"""Graded rewards count as GRPO sees them: by how far those of one prompt lie apart."""

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from allocenv.problems.budget.rewards import equivalent_correct, power_sums_of_rewards

NO_SCALES = np.zeros((0, 2))


def convert(groups, recent_scales=NO_SCALES):
    group_of_rollout = np.repeat(np.arange(len(groups)), [len(rewards) for rewards in groups])
    power_sums = power_sums_of_rewards(np.concatenate(groups), group_of_rollout, len(groups))
    return equivalent_correct(power_sums, recent_scales, solved=np.zeros(len(groups)))


@given(
    st.lists(st.tuples(st.integers(0, 12), st.integers(1, 12)), min_size=1, max_size=6),
    st.sampled_from([(0.0, 1.0), (-1.0, 1.0), (0.5, 1.5), (0.0, 100.0), (0.1, 0.2)]),
)
def test_rewards_of_two_values_give_the_number_at_the_upper_one(outcomes, values):
    low, high = values
    counts = [(min(n_correct, size), size) for n_correct, size in outcomes]
    counts.append((1, 2))  # a group with both values shows which is which

    conversion = convert([[high] * n_correct + [low] * (size - n_correct) for n_correct, size in counts])
    assert conversion.n_correct.tolist() == [n_correct for n_correct, _ in counts]


def test_the_fast_path_for_rewards_of_0_and_1_agrees_with_the_general_one():
    groups = (np.random.default_rng(0).random((50, 8)) < 0.3).astype(float)
    fast = convert(groups, np.tile([1.0, 0.5], (3, 1)))
    general = convert(groups, np.tile([1.0, 0.5 + 1e-9], (3, 1)))

    for fast_array, general_array in zip(fast, general, strict=True):
        np.testing.assert_allclose(fast_array[:50], general_array[:50], atol=1e-8)


def test_equal_rewards_teach_nothing_and_small_differences_little():
    high, low, mixed, nearly_equal = convert([[0.45] * 8, [0.05] * 8, [0.05, 0.45] * 4, [0.24, 0.26] * 4]).n_correct

    assert (high, low, mixed) == (8, 0, 4)
    assert min(nearly_equal, 8 - nearly_equal) < 1
