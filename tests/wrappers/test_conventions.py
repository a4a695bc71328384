"""What Gymnasium's `make`, `make_vec` and `SyncVectorEnv` let users expect of any environment."""

from copy import deepcopy

import gymnasium
import numpy as np
import pytest
from gymnasium.vector import AutoresetMode

import allocenv
from allocenv.utils.errors import UserError

SMALL = {"n_pms": 6, "max_moves": 3}
ID = next(name for name in gymnasium.registry if name.startswith("allocenv/VM"))


@pytest.mark.parametrize(
    ("mode", "kind"), [("ansi", str), pytest.param("rgb_array", np.ndarray, marks=pytest.mark.slow)]
)
def test_a_list_mode_collects_the_frames(mode, kind):
    env = gymnasium.make(ID, render_mode=f"{mode}_list", **SMALL)
    obs, _ = env.reset(seed=0)
    env.step(obs["action_mask"].argmax())

    assert [type(frame) for frame in env.render()] == [kind, kind]


@pytest.mark.parametrize("n_envs", [None, 3])
def test_an_assigned_generator_decides_the_episodes(n_envs):
    def starts(earlier_seed, seed):
        env = allocenv.make_vec("vm", n_envs, **SMALL) if n_envs else allocenv.make("vm", **SMALL)
        if earlier_seed is not None:
            env.reset(seed=earlier_seed)
        env.np_random = np.random.default_rng(seed)
        return [env.reset()[0]["bins"].tolist() for _ in range(2)]

    first, second = starts(None, 3)
    assert starts(1, 3) == [first, second]
    assert starts(1, 4)[0] != first != second


def test_a_saved_generator_repeats_the_next_episode():
    env = allocenv.make("vm", **SMALL)
    env.reset(seed=0)
    saved = deepcopy(env.np_random)
    expected, _ = env.reset()

    env.np_random = saved

    np.testing.assert_equal(env.reset()[0], expected)


@pytest.mark.parametrize("mode", list(AutoresetMode))
@pytest.mark.parametrize("limit", [3, 4, 100])
def test_a_time_limit_acts_as_in_a_sync_vector_env(mode, limit):
    native = gymnasium.make_vec(ID, 2, max_episode_steps=limit, autoreset_mode=mode, **SMALL)
    sync = gymnasium.make_vec(ID, 2, "sync", {"autoreset_mode": mode}, max_episode_steps=limit, **SMALL)
    obs, _ = native.reset(seed=[1, 2])
    sync.reset(seed=[1, 2])

    for _ in range(16):
        actions = obs["action_mask"].argmax(axis=1)
        obs, rewards, terminated, truncated, _ = native.step(actions)
        np.testing.assert_equal((obs, rewards, terminated, truncated), sync.step(actions)[:4])

        if mode == AutoresetMode.DISABLED and (dones := terminated | truncated).any():
            obs, _ = native.reset(options={"reset_mask": dones})
            sync.reset(options={"reset_mask": dones})


@pytest.mark.parametrize("limit", [0, 2.5])
def test_a_time_limit_is_a_positive_integer(limit):
    with pytest.raises(UserError, match="max_episode_steps"):
        allocenv.make_vec("vm", 2, max_episode_steps=limit, **SMALL)


@pytest.mark.parametrize("vectorization_mode", ["sync", "vector_entry_point"])
def test_the_spec_of_a_vector_environment_suits_other_modes(vectorization_mode):
    original = allocenv.make_vec("vm", 2, threads=2, max_episode_steps=1, **SMALL)

    copy = gymnasium.make_vec(original.spec, vectorization_mode=vectorization_mode)

    obs, _ = copy.reset(seed=[1, 2])
    np.testing.assert_equal(obs, original.reset(seed=[1, 2])[0])
    assert copy.step(obs["action_mask"].argmax(axis=1))[3].all()


def test_a_sync_copy_does_not_drop_the_autoreset_mode():
    spec = allocenv.make_vec("vm", 2, AutoresetMode.SAME_STEP, **SMALL).spec

    with pytest.raises(UserError, match="vector_kwargs"):
        gymnasium.make_vec(spec, vectorization_mode="sync")


def test_after_a_partial_reset_only_those_rows_have_infos():
    env = allocenv.make_vec("vm", 3, AutoresetMode.DISABLED, **SMALL)
    env.reset(seed=0)

    _, infos = env.reset(options={"reset_mask": np.array([False, True, False])})

    assert infos["_illegal"].tolist() == infos["_action_mask"].tolist() == [False, True, False]
