"""The advantages of unequal groups are those that TRL computes for equal ones."""

import numpy as np
import pytest
import torch

from allocenv.tools.budget.trainers.advantages import group_advantages
from allocenv.tools.budget.trainers.trl import weighted_rewards

NAN = float("nan")
EPSILON = 1e-4


@pytest.mark.parametrize("scale", ["group", "none"])
def test_each_group_is_standardised_on_its_scored_rollouts(scale):
    groups = [np.array(rewards) for rewards in ([0.1, 0.9], [0.3, NAN, 0.5, 0.2, 0.7], [1.0, 1.0, 1.0])]
    expected = [
        (rewards - np.nanmean(rewards)) / (np.nanstd(rewards, ddof=1) + EPSILON if scale == "group" else 1)
        for rewards in groups
    ]

    result = group_advantages(np.repeat([7, 3, 5], [2, 5, 3]), np.concatenate(groups), scale)
    np.testing.assert_allclose(result.advantages, np.nan_to_num(np.concatenate(expected)), atol=1e-12)
    assert result.is_std_zero.tolist() == [False] * 7 + [True] * 3


def test_the_batch_scale_divides_by_the_deviation_of_all_rewards():
    result = group_advantages(np.array([0, 0, 1, 1]), np.array([0.0, 1.0, 1.0, NAN]), "batch")
    advantage = 0.5 / (np.std([0, 1, 1], ddof=1) + EPSILON)
    assert result.advantages.tolist() == pytest.approx([-advantage, advantage, 0, 0])


def test_an_unknown_scale_is_rejected():
    with pytest.raises(ValueError, match="scale_rewards"):
        group_advantages(np.zeros(1, int), np.ones(1), "some")


def test_rewards_in_the_place_of_the_rows_are_rejected():
    with pytest.raises(ValueError, match="rows come first"):
        group_advantages([0.0, 1.0, 1.0], [4, 4, 2])


def test_each_row_needs_a_reward():
    with pytest.raises(ValueError, match="each of the 3 rows, got 2"):
        group_advantages([1, 1, 1], [1, 0])


def test_weighted_rewards_leave_out_what_no_function_scored():
    result = weighted_rewards(np.array([[1.0, NAN], [NAN, NAN], [0.5, 2.0]]), np.array([1.0, 0.5]))
    assert result.tolist() == pytest.approx([1.0, NAN, 1.5], nan_ok=True)


def test_the_lists_of_the_guides_loop_are_accepted():
    result = group_advantages([4, 4, 2, 2], [0, 1, 1, None], "none")

    assert result.advantages.tolist() == [-0.5, 0.5, 0.0, 0.0]


@pytest.mark.parametrize("options", [{"dtype": torch.bfloat16}, {"requires_grad": True}], ids=str)
def test_any_tensor_is_taken(options):
    rows, rewards = [4, 4, 9, 9, 9], [0.0, 1.0, 1.0, 0.5, 0.0]

    result = group_advantages(torch.tensor(rows), torch.tensor(rewards, **options))

    np.testing.assert_array_equal(result.advantages, group_advantages(rows, rewards).advantages)
