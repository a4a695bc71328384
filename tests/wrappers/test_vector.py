"""The native vector environment: autoreset, seeds, options and infos, and its agreement with Gymnasium's own."""

import gymnasium
import numpy as np
import pytest
from gymnasium.error import ResetNeeded
from gymnasium.vector import AutoresetMode, SyncVectorEnv
from gymnasium.wrappers.vector import DictInfoToList, RecordEpisodeStatistics

from allocenv.core.batch import Batch
from allocenv.wrappers.single import AllocEnv
from allocenv.wrappers.vector import AllocVectorEnv
from tests.support.toy_problem import Toy

ROOMS = np.array([1, 2])  # an instance of `Toy`: the capacities of its bins
COMPLETE_PLAN = [[0, 0], [1, 1], [2, 1]]  # places all three items of that instance


def start(mode=AutoresetMode.NEXT_STEP, **params):
    """Return two rows, both at the start of the instance `ROOMS`."""
    envs = AllocVectorEnv(Toy(**params), 2, mode)
    envs.reset(seed=0, options={"instances": [ROOMS, ROOMS]})
    return envs


def finish_first_row(envs):
    """Play row 0 to its end, while row 1 repeats one action. Return the result of the last step."""
    for action in COMPLETE_PLAN:
        result = envs.step(np.array([action, [2, 0]]))
    return result


def assert_same_observation(obs, expected):
    assert obs.keys() == expected.keys()
    for key in obs:
        np.testing.assert_array_equal(obs[key], expected[key])
        assert obs[key].dtype == expected[key].dtype


def test_spaces_have_a_leading_axis_for_the_rows():
    envs = start()
    obs, _ = envs.reset()

    assert envs.observation_space.contains(obs)
    assert envs.single_action_space == gymnasium.spaces.MultiDiscrete([3, 2])
    assert envs.action_space.shape == (2, 2)


def test_an_integer_seed_starts_the_episodes_of_a_batch_with_that_seed():
    batch = Batch(Toy(), 3, seed=5)
    batch.reset()

    envs = AllocVectorEnv(Toy(), 3)
    envs.reset(seed=5)

    assert envs.batch.state.room.tolist() == batch.state.room.tolist()


def test_a_list_of_seeds_starts_the_episodes_of_single_environments():
    envs = AllocVectorEnv(Toy(), 3)
    envs.reset(seed=5)

    envs.reset(seed=[7, 8, None])

    for row, seed in enumerate([7, 8]):
        single_env = AllocEnv(Toy())
        single_env.reset(seed=seed)
        assert envs.batch.state.room[row].tolist() == single_env.batch.state.room[0].tolist()


def test_in_next_step_mode_an_ended_row_restarts_in_place_of_its_next_step():
    envs = start()
    envs.batch.state.steps_left[1] = 100
    _, _, terminated, _, infos = finish_first_row(envs)

    assert terminated.tolist() == [True, False]
    assert infos["metrics/placed"].tolist() == [3.0, 0.0]
    assert infos["_metrics/placed"].tolist() == [True, False]

    obs, rewards, terminated, _, infos = envs.step(np.array([[2, 1], [1, 1]]))
    assert rewards.tolist() == [0.0, 2.0]
    assert not terminated.any()
    assert infos["illegal"].tolist() == [False, False]
    assert (obs["slot_bin"][0] == -1).all()
    assert obs["context"][0, 0] == 1.0  # none of its steps was used up
    assert "metrics/placed" not in infos


def test_in_same_step_mode_the_infos_hold_the_final_observation_and_info():
    envs = start(mode=AutoresetMode.SAME_STEP)
    obs, _, terminated, _, infos = finish_first_row(envs)

    assert terminated.tolist() == [True, False]
    assert (obs["slot_bin"][0] == -1).all()

    final_obs = infos["final_obs"][0]
    assert final_obs["slot_bin"].tolist() == [0, 1, 1]
    assert envs.single_observation_space.contains(final_obs)
    assert infos["final_obs"][1] is None
    assert infos["_final_obs"].tolist() == infos["_final_info"].tolist() == [True, False]
    assert infos["final_info"]["metrics/placed"].tolist() == [3.0, 0.0]
    assert infos["final_info"]["_illegal"].tolist() == [True, False]


def test_in_disabled_mode_ended_rows_wait_for_a_reset_mask():
    envs = start(mode=AutoresetMode.DISABLED)
    obs, _, terminated, _, _ = finish_first_row(envs)

    assert obs["slot_bin"][0].tolist() == [0, 1, 1]
    with pytest.raises(ResetNeeded, match=r"ended rows \[0\]"):
        envs.step(np.array([[0, 0], [0, 0]]))

    running_row = obs["slot_bin"][1].tolist()
    obs, _ = envs.reset(options={"reset_mask": terminated, "instances": [np.array([2, 2])]})
    assert obs["bins"][0, :, 0].tolist() == [1.0, 1.0]
    assert obs["slot_bin"][1].tolist() == running_row

    envs.step(np.array([[0, 0], [1, 1]]))


@pytest.mark.parametrize("mode", [AutoresetMode.NEXT_STEP, AutoresetMode.SAME_STEP])
@pytest.mark.parametrize("single", [False, True])
def test_steps_and_final_infos_match_gymnasiums_vector_environment(mode, single):
    native = AllocVectorEnv(Toy(single=single), 3, mode)
    reference = SyncVectorEnv([lambda: AllocEnv(Toy(single=single))] * 3, autoreset_mode=mode)

    obs, _ = native.reset(seed=[3, 4, 5])
    expected_obs, _ = reference.reset(seed=[3, 4, 5])
    assert_same_observation(obs, expected_obs)

    native.action_space.seed(0)
    for _ in range(40):
        actions = native.action_space.sample()
        obs, *outcome, infos = native.step(actions)
        expected_obs, *expected_outcome, expected_infos = reference.step(actions)

        assert_same_observation(obs, expected_obs)
        np.testing.assert_equal(outcome, expected_outcome)

        assert infos.keys() <= expected_infos.keys()
        assert infos["illegal"].dtype == expected_infos["illegal"].dtype == np.bool_
        np.testing.assert_array_equal(infos["illegal"], expected_infos["illegal"])

        if "final_obs" in expected_infos:
            np.testing.assert_array_equal(infos["_final_obs"], expected_infos["_final_obs"])
            for row in np.flatnonzero(infos["_final_obs"]):
                assert_same_observation(infos["final_obs"][row], expected_infos["final_obs"][row])
                assert infos["final_info"]["metrics/placed"][row] == expected_infos["final_info"]["metrics/placed"][row]


def test_later_steps_do_not_overwrite_returned_arrays():
    envs = start()
    obs, *outcome, infos = envs.step(np.array([[0, 0], [0, 0]]))
    arrays = [*obs.values(), *outcome, infos["illegal"]]
    copies = [array.copy() for array in arrays]

    for _ in range(8):
        envs.step(envs.action_space.sample())

    np.testing.assert_equal(arrays, copies)


def test_gymnasiums_vector_wrappers_work():
    envs = DictInfoToList(RecordEpisodeStatistics(start()))
    envs.reset(seed=0, options={"instances": [ROOMS, ROOMS]})
    *_, infos = finish_first_row(envs)

    assert infos[0]["metrics/placed"] == 3.0
    assert infos[0]["episode"]["r"] == 1 + 2 + 3
    assert "metrics/placed" not in infos[1]


def test_a_problem_of_one_slot_reports_its_action_mask():
    envs = start(single=True)
    *_, infos = envs.step(np.array([0, 1]))

    assert infos["action_mask"].tolist() == [[0, 1], [1, 1]]
    assert envs.action_masks().tolist() == [[False, True], [True, True]]


def test_masks_of_pairs_join_the_slots_and_every_placement():
    envs = start()
    envs.step(np.array([[0, 0], [2, 1]]))

    assert envs.action_masks().tolist() == [[False, True, True, True, True], [True, True, False, True, True]]
    assert envs.placement_mask(np.array([1, 1])).tolist() == [[False, True], [True, True]]


def test_rendering_gives_one_frame_per_row():
    envs = AllocVectorEnv(Toy(), 2, render_mode="ansi")
    envs.reset(seed=0)

    assert envs.render() == ("[-1, -1, -1]", "[-1, -1, -1]")
    assert start().render() is None


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"reset_mask": [True, False]}, "reset_mask of 2 booleans"),
        ({"reset_mask": np.array([False, False])}, "at least one row"),
        ({"instance": ROOMS}, "'reset_mask' and 'instances', got instance"),
        ({"instances": [ROOMS]}, "Expected 2 instances, one for each row to reset, got 1"),
    ],
)
def test_wrong_options_say_what_was_expected(options, expected):
    with pytest.raises(ValueError, match=expected):
        start().reset(options=options)


def test_wrong_seeds_and_actions_say_what_was_expected():
    with pytest.raises(ValueError, match="one seed per row, 2, got 1"):
        start().reset(seed=[1])
    with pytest.raises(ValueError, match=r"actions of shape \(2, 2\), got \(2,\)"):
        start().step(np.array([0, 1]))
