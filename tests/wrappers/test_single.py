"""The Gymnasium environment of one instance: seeds, options, masks, infos."""

import gymnasium
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

from allocenv.core import Problem
from allocenv.core.batch import Batch
from allocenv.wrappers.single import AllocEnv
from tests.support.toy_problem import Toy


def start(seed=0, render_mode=None, **params):
    env = AllocEnv(Toy(**params), render_mode)
    env.reset(seed=seed)
    return env


def instance_of(batch):
    """Return the instance of the first row, which is the room in its bins."""
    return batch.state.room[0].tolist()


def test_with_several_slots_an_action_is_a_pair():
    assert AllocEnv(Toy()).action_space == gymnasium.spaces.MultiDiscrete([3, 2])


def test_with_one_slot_an_action_is_the_placement():
    env = start(single=True)

    assert env.action_space == gymnasium.spaces.Discrete(2)

    _, reward, *_, info = env.step(1)
    assert (reward, info["illegal"]) == (1.0, False)
    assert info["action_mask"].tolist() == env.action_masks().tolist()
    assert "slot_mask" not in info


@pytest.mark.parametrize("single", [False, True])
@pytest.mark.filterwarnings("ignore:.*spec:UserWarning")  # the toy is not registered with Gymnasium
def test_gymnasiums_checker_passes(single):
    check_env(AllocEnv(Toy(single=single)))


def test_a_seeded_reset_begins_as_row_zero_of_a_batch():
    batch = Batch(Toy(), 4, seed=8)
    batch.reset()
    env = start(seed=8)

    assert instance_of(env.batch) == instance_of(batch)

    env.reset()
    batch.reset()
    assert instance_of(env.batch) == instance_of(batch)


def test_two_unseeded_environments_differ():
    def first_instances(env):
        for _ in range(40):
            env.reset()
            yield instance_of(env.batch)

    assert list(first_instances(AllocEnv(Toy()))) != list(first_instances(AllocEnv(Toy())))


def test_an_unseeded_environment_can_be_replayed_by_its_seed():
    env = AllocEnv(Toy())
    env.reset()

    assert instance_of(start(seed=env.np_random_seed).batch) == instance_of(env.batch)


def test_an_instance_can_be_given():
    env = start()
    obs, _ = env.reset(options={"instance": np.array([2, 1])})

    assert obs["bins"][:, 0].tolist() == [1.0, 0.5]


def test_an_unknown_reset_option_is_refused():
    with pytest.raises(ValueError, match="only the reset option 'instance', got instances"):
        start().reset(options={"instances": []})


def test_an_illegal_action_is_penalised_and_reported():
    env = start()
    env.step([0, 0])
    _, reward, terminated, _, info = env.step([0, 0])  # item 0 is placed already

    assert (reward, terminated, info["illegal"]) == (-1.0, False, True)


def test_the_info_holds_masks_and_metrics():
    env = start()
    _, info = env.reset(options={"instance": np.array([1, 2])})

    assert info == {
        "illegal": False,
        "metrics/placed": 0.0,
        "metrics/illegal": 0.0,
        "slot_mask": pytest.approx([1, 1, 1]),
    }

    *_, info = env.step([1, 0])
    assert info["slot_mask"].tolist() == [1, 0, 1]
    assert info["metrics/placed"] == 1.0


def test_the_placement_mask_is_exact_and_can_be_sampled_from():
    env = start()
    env.reset(options={"instance": np.array([1, 2])})
    env.step([1, 0])

    assert env.placement_mask(0).tolist() == [0, 1]
    assert env.placement_mask(1).tolist() == [0, 0]
    assert gymnasium.spaces.Discrete(2).sample(mask=env.placement_mask(0)) == 1


def test_action_masks_join_the_slots_and_every_placement():
    env = start()
    env.step([1, 0])

    assert env.action_masks().tolist() == [True, False, True, True, True]


def test_render_returns_text_an_image_or_nothing():
    assert start(render_mode="ansi").render() == "[-1, -1, -1]"
    assert start(render_mode="rgb_array").render().shape == (20, 20, 3)
    assert start(render_mode=None).render() is None


def test_an_unknown_render_mode_is_refused():
    with pytest.raises(ValueError, match="one of ansi, rgb_array, human, got 'svg'"):
        AllocEnv(Toy(), render_mode="svg")


def test_a_problem_without_drawings_of_its_own_shows_its_metrics_and_bins():
    class Undrawn(Toy):
        render_text = Problem.render_text
        render_figure = Problem.render_figure

    env = AllocEnv(Undrawn(), render_mode="ansi")
    env.reset(seed=0)
    assert env.render() == "placed 0, illegal 0"

    env = AllocEnv(Undrawn(), render_mode="rgb_array")
    env.reset(seed=0)
    assert env.render().ndim == 3


def test_in_human_mode_every_step_is_printed(capsys):
    env = AllocEnv(Toy(), render_mode="human")
    env.reset(seed=0)

    assert capsys.readouterr().out == "\n[-1, -1, -1]\n"

    env.step(env.action_space.sample())
    assert capsys.readouterr().out.startswith("\n[")
    assert env.render() is None


def test_parameters_for_a_problem_object_are_refused():
    with pytest.raises(ValueError, match="only with a problem name, got steps"):
        AllocEnv(Toy(), steps=3)
