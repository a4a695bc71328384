"""Every kind of environment warns once of a policy that keeps ignoring the mask."""

import numpy as np
import pytest

import allocenv
from allocenv.utils.display.log import warn_once
from allocenv.wrappers.ignored_mask import MAX_ILLEGAL_ACTIONS, WARNING
from tests.support.training import SMALL_PARAMS

N_STEPS = 4 * MAX_ILLEGAL_ACTIONS
PARAMS = SMALL_PARAMS["vm"]


def play_single(choose):
    env = allocenv.make("vm", **PARAMS)
    obs, _ = env.reset(seed=0)
    for _ in range(N_STEPS):
        obs, _, terminated, truncated, _ = env.step(choose(obs["action_mask"]))
        if terminated or truncated:
            obs, _ = env.reset()


def play_vector(choose):
    envs = allocenv.make_vec("vm", 2, **PARAMS)
    obs, _ = envs.reset(seed=0)
    for _ in range(N_STEPS):
        obs, *_ = envs.step(choose(obs["action_mask"], axis=1))


def play_pairs(choose):
    """After each episode, this environment ignores one action by making it illegal. That must not count."""
    envs = allocenv.make_vec("vm", 2, two_step=False, **PARAMS)
    obs, _ = envs.reset(seed=0)
    for _ in range(N_STEPS):
        slots = choose(obs["slot_mask"], axis=1)
        obs, *_ = envs.step(np.column_stack([slots, choose(envs.placement_mask(slots), axis=1)]))


def play_sb3(choose):
    envs = allocenv.make_sb3("vm", 2, **PARAMS)
    obs = envs.reset()
    for _ in range(N_STEPS):
        obs, *_ = envs.step(choose(obs["action_mask"], axis=1))


@pytest.fixture(autouse=True)
def _forget_earlier_warnings():
    warn_once.cache_clear()


@pytest.mark.parametrize("play", [play_single, play_vector, play_pairs, play_sb3])
def test_only_a_policy_that_ignores_the_mask_gets_the_warning(play, caplog):
    play(np.argmax)
    assert WARNING not in caplog.messages

    play(np.argmin)
    assert caplog.messages.count(WARNING) == 1


@pytest.mark.slow
def test_the_warning_comes_within_a_long_episode_and_names_the_remedy(caplog):
    env = allocenv.make("storage", mode="migration", max_requests=400)
    obs, _ = env.reset(seed=0)
    for _ in range(2 * MAX_ILLEGAL_ACTIONS):
        obs, *_ = env.step(int(obs["action_mask"].argmin()))

    assert "action_mask" in caplog.text
    assert "allocenv.SetPolicy" in caplog.text
