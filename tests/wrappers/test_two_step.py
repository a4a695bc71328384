"""Choosing the slot and its placement in two steps. Each has its own mask, and the reward comes with the second."""

import gymnasium
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

from allocenv.core.batch import Batch
from allocenv.wrappers.single import TwoStepEnv
from allocenv.wrappers.two_step import TwoStepBatch
from tests.support.toy_problem import Toy

ROOMS = np.array([1, 2])  # an instance of `Toy`: the capacities of its bins


def start(n_rows=1):
    two_step = TwoStepBatch(Batch(Toy(), n_rows))
    two_step.load([ROOMS] * n_rows)
    return two_step


def test_the_first_choice_is_among_the_slots():
    obs = start(2).observe()

    assert obs["stage"].tolist() == [[0], [0]]
    assert obs["chosen"].tolist() == [[-1], [-1]]
    assert obs["action_mask"].tolist() == [[1, 1, 1]] * 2
    assert not obs["placements"].any()


def test_choosing_a_slot_earns_nothing_and_shows_its_placements():
    two_step = start(2)

    outcome = two_step.step(np.array([2, 0]))

    obs = two_step.observe()
    assert outcome.rewards.tolist() == [0.0, 0.0]
    assert obs["stage"].tolist() == [[1], [1]]
    assert obs["chosen"].tolist() == [[2], [0]]
    assert obs["action_mask"].tolist() == [[1, 1, 0]] * 2  # there are three slots, but only two placements
    assert obs["placements"][0, :, 0].tolist() == [0.5, 1.0]


def test_choosing_the_placement_earns_the_reward_and_clears_the_slot():
    two_step = start(2)
    two_step.step(np.array([2, 0]))

    outcome = two_step.step(np.array([1, 0]))

    assert outcome.rewards.tolist() == [3.0, 1.0]
    assert two_step.observe()["chosen"].tolist() == [[-1], [-1]]


def test_the_second_mask_is_exact_for_the_chosen_slot():
    two_step = start()

    for choice in (0, 0, 1):  # item 0 fills bin 0; then slot 1
        two_step.step(np.array([choice]))
    assert two_step.action_masks().tolist() == [[False, True, False]]


@pytest.mark.parametrize("slot", [0, 7, -3])
def test_nothing_is_legal_after_a_slot_that_cannot_be_chosen(slot):
    two_step = start()

    for choice in (0, 0):
        two_step.step(np.array([choice]))
    assert two_step.step(np.array([slot])).rewards[0] == 0  # placed already, or no slot at all
    assert not two_step.action_masks().any()
    assert TwoStepEnv(Toy()).observation_space["chosen"].contains(two_step.observe()["chosen"][0])

    outcome = two_step.step(np.array([1]))
    assert (outcome.rewards[0], outcome.illegal[0]) == (-1.0, True)
    assert two_step.stage == 0


def test_a_placement_that_does_not_exist_is_illegal():
    two_step = start()
    two_step.step(np.array([0]))

    assert two_step.step(np.array([2])).illegal[0]


def test_two_choices_are_one_step_of_the_batch():
    two_step = TwoStepBatch(Batch(Toy(), 3))
    batch = Batch(Toy(), 3)
    two_step.reset(seed=3)
    batch.reset(seed=3)
    rng = np.random.default_rng(0)

    for _ in range(6):
        pairs = rng.integers(0, [3, 2], (3, 2))
        two_step.step(pairs[:, 0])
        for array, expected in zip(two_step.step(pairs[:, 1]), batch.step(pairs), strict=True):
            np.testing.assert_array_equal(array, expected)


def test_a_row_may_restart_while_another_is_between_its_two_steps():
    two_step = start(2)
    two_step.step(np.array([0, 1]))
    two_step.restart([0])

    assert two_step.observe()["chosen"].tolist() == [[-1], [1]]

    outcome = two_step.step(np.array([2, 0]))  # row 0 chooses a slot, row 1 places item 1
    assert outcome.rewards.tolist() == [0.0, 2.0]
    assert two_step.observe()["chosen"].tolist() == [[2], [-1]]
    assert two_step.observe()["slot_bin"].tolist() == [[-1, -1, -1], [-1, 0, -1]]


def test_a_reset_discards_the_chosen_slot():
    two_step = start()
    two_step.step(np.array([0]))
    two_step.reset()

    assert two_step.stage == 0


def test_a_state_saved_between_the_two_steps_can_be_resumed():
    two_step = start(2)
    two_step.step(np.array([2, 1]))
    saved = two_step.state_dict()
    expected = two_step.step(np.array([1, 1])).rewards.tolist()
    resumed = start(2)
    resumed.load_state_dict(saved)

    assert resumed.observe()["chosen"].tolist() == [[2], [1]]
    assert resumed.step(np.array([1, 1])).rewards.tolist() == expected


def test_choices_of_a_wrong_shape_are_refused():
    with pytest.raises(ValueError, match=r"shape \(2,\), got \(1,\)"):
        start(2).step(np.array([0]))


@pytest.mark.filterwarnings("ignore:.*spec:UserWarning")  # the toy is not registered with Gymnasium
def test_gymnasiums_checker_passes():
    check_env(TwoStepEnv(Toy()))


def test_the_environment_masks_every_choice():
    env = TwoStepEnv(Toy())

    assert env.action_space == gymnasium.spaces.Discrete(3)

    _, info = env.reset(seed=0, options={"instance": ROOMS})
    ended = False
    while not ended:
        assert env.action_masks().tolist() == info["action_mask"].astype(bool).tolist()
        obs, _, terminated, truncated, info = env.step(env.action_space.sample(mask=info["action_mask"]))
        assert not info["illegal"]
        assert env.observation_space.contains(obs)
        ended = terminated or truncated
    assert info["metrics/placed"] == 3.0
