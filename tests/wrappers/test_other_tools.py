"""Other people's tools on every Gymnasium id: copies, checkers, vector environments, learners and their wrappers."""

import copy
import pickle

import gymnasium
import numpy as np
import pytest
from gymnasium import wrappers
from gymnasium.utils.env_checker import check_env
from gymnasium.vector import AutoresetMode, SyncVectorEnv
from sb3_contrib import MaskablePPO
from sb3_contrib.common.maskable.utils import get_action_masks
from stable_baselines3.common import env_checker
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.vec_env import VecNormalize

from allocenv.problems.registry import REGISTRY
from allocenv.wrappers.rendering import RENDER_MODES

SMALL = {  # parameters that keep episodes short and kernels few
    "VMRescheduling": {"n_pms": 4, "max_moves": 12},
    "HybridStorage": {"episode": 60, "warm": 50},
    "StorageMigration": {"episode": 60, "stride": 2},
    "StorageJoint": {"episode": 60},
    "TaskAllocation": {"n_entities": 5, "n_slots": 3, "n_tasks": 4, "step_limit": 60},
    "RolloutBudget": {"prompts": 20, "batch": 4, "updates": 3, "warm": 4},
    "Voting": {"questions": 6, "budget": 3},
}
IDS = sorted(name for name in gymnasium.registry if name.startswith("allocenv/"))
TWO_STEP = [f"allocenv/{line.two_step_env_name}" for line in REGISTRY.values() if line.two_step]
MASKED = [*TWO_STEP, "allocenv/HybridStorage-v1", "allocenv/Voting-v1"]
every = pytest.mark.parametrize("name", IDS)


def small(name):
    return SMALL.get(name.removeprefix("allocenv/").partition("-")[0], {})


def make(name, **options):
    return gymnasium.make(name, **small(name), **options)


def make_vec(name, n=3, **options):
    return gymnasium.make_vec(name, num_envs=n, **small(name), **options)


def play(env, steps, seed=0):
    """What random actions bring, step by step; a single environment is reset at the end of an episode."""
    env.action_space.seed(seed)
    for _ in range(steps):
        result = env.step(env.action_space.sample())
        yield result
        if np.ndim(result[2]) == 0 and (result[2] or result[3]):
            yield env.reset()


def assert_same(one, other):
    if isinstance(one, dict):
        assert one.keys() == other.keys()
        one, other = list(one.values()), [other[key] for key in one]
    if isinstance(one, (list, tuple)) or np.asarray(one).dtype.hasobject:
        assert len(one) == len(other)
        for a, b in zip(one, other, strict=True):
            assert_same(a, b)
    else:
        np.testing.assert_array_equal(one, other)


@every
@pytest.mark.parametrize("form", [make, make_vec])
@pytest.mark.parametrize("copied", [copy.deepcopy, lambda env: pickle.loads(pickle.dumps(env))])
def test_a_copy_continues_like_the_original_but_independently(name, form, copied):
    env = form(name)
    env.reset(seed=1)
    list(play(env, 7))
    one, other = copied(env), copied(env)
    expected = [copy.deepcopy(result) for result in play(env, 100)]
    for twin in (one, other):  # the first has not moved the second
        for result, wanted in zip(play(twin, 100), expected, strict=True):
            assert_same(result, wanted)


@every
def test_it_passes_both_environment_checkers(name):
    """Without a warning: pytest makes errors of them. Gymnasium's draws in every declared mode."""
    check_env(make(name).unwrapped)
    env_checker.check_env(make(name), warn=False)


@every
def test_infos_are_flat_numpy_values_that_keep_their_keys_and_types(name):
    def kinds(info):
        return {key: (value.dtype, value.shape) for key, value in info.items()}

    env = make(name)
    first = kinds(env.reset(seed=0)[1])
    assert "metrics/objective" in first
    assert not any(dtype.hasobject for dtype, _ in first.values())
    for result in play(env, 30):
        assert kinds(result[-1]) == first


@every
def test_gymnasiums_own_vector_environment_makes_arrays_of_every_info(name):
    envs = SyncVectorEnv([lambda: make(name)] * 2)
    envs.reset(seed=0)
    *_, infos = envs.step(envs.action_space.sample())
    assert not any(value.dtype.hasobject for value in infos.values())


@every
@pytest.mark.parametrize("mode", [AutoresetMode.NEXT_STEP, AutoresetMode.SAME_STEP])
def test_the_native_vector_environment_matches_gymnasiums(name, mode):
    ours = make_vec(name, autoreset_mode=mode)
    theirs = SyncVectorEnv([lambda: make(name)] * 3, autoreset_mode=mode)
    assert_same(ours.reset(seed=[3, 4, 5])[0], theirs.reset(seed=[3, 4, 5])[0])
    for one, other in zip(play(ours, 80), play(theirs, 80), strict=True):
        for a, b in zip(one[:4], other[:4], strict=True):
            assert_same(a, b)


def test_worker_processes_find_the_ids():
    name = f"allocenv:{TWO_STEP[0]}"
    envs = gymnasium.make_vec(name, num_envs=2, vectorization_mode="async", **small(TWO_STEP[0]))
    try:
        obs, _ = envs.reset(seed=0)
        assert envs.observation_space.contains(obs)
        *_, infos = envs.step(envs.action_space.sample())
        assert infos["action_mask"].shape == (2, envs.single_action_space.n)
    finally:
        envs.close()


@every
def test_every_form_of_seed_repeats(name):
    def row(obs, b):
        return {key: x[b] for key, x in obs.items()} if isinstance(obs, dict) else obs[b]

    env, envs = make(name), make_vec(name)
    alone, _ = env.reset(seed=5)
    for seed in (5, np.int64(5), [5, 6, 7], (5, None, 7), np.array([5, 6, 7])):
        first, again = envs.reset(seed=seed)[0], envs.reset(seed=seed)[0]
        for b in (0, 2):  # row 1 goes on drawing where it has no seed
            assert_same(row(first, b), row(again, b))
        assert_same(row(first, 0), alone)
    for seed in (-1, 0.5, "a"):
        for each in (env, envs):
            with pytest.raises(ValueError, match="non-negative integer"):
                each.unwrapped.reset(seed=seed)


@every
@pytest.mark.parametrize("mode", RENDER_MODES)
def test_every_declared_mode_draws(name, mode, capsys):
    env = make(name, render_mode=mode)
    env.reset(seed=0)
    env.step(env.action_space.sample())
    frame = env.render()
    if mode == "human":
        assert capsys.readouterr().out
    else:
        assert isinstance(frame, str) if mode == "ansi" else (frame.dtype == np.uint8 and frame.std() > 0)


@pytest.mark.parametrize("name", MASKED)
def test_maskable_ppo_takes_no_illegal_action(name):
    """10,000 actions (1,000 but for the first id) of a policy that has learned next to nothing: the masks do it."""
    envs = make_vec_env(name, n_envs=20, seed=0, env_kwargs=small(name))
    model = MaskablePPO("MultiInputPolicy", envs, n_steps=4, batch_size=80, n_epochs=1, seed=0)
    model.learn(80)
    obs = envs.reset()
    for _ in range(500 if name == MASKED[0] else 50):
        actions, _ = model.predict(obs, action_masks=get_action_masks(envs))
        obs, _, _, infos = envs.step(actions)
        assert not any(info["illegal"] for info in infos)


@pytest.mark.parametrize("name", TWO_STEP)
def test_a_q_learning_loop_as_cleanrls_runs(name):
    """Flat observations, one Discrete action, masked by the info; episode statistics from Gymnasium's wrapper."""
    import torch

    def thunk():
        return wrappers.RecordEpisodeStatistics(wrappers.FlattenObservation(make(name)))

    envs = SyncVectorEnv([thunk] * 2, autoreset_mode=AutoresetMode.SAME_STEP)
    q_network = torch.nn.Linear(envs.single_observation_space.shape[0], int(envs.single_action_space.n))
    optimizer = torch.optim.Adam(q_network.parameters())
    obs, infos = envs.reset(seed=1)
    returns = []
    for _ in range(150):
        legal = torch.as_tensor(infos["action_mask"], dtype=torch.bool)
        q_values = q_network(torch.as_tensor(obs, dtype=torch.float32))
        actions = q_values.masked_fill(~legal, -torch.inf).argmax(dim=1)
        next_obs, rewards, terminations, _, infos = envs.step(actions.numpy())
        assert not infos["illegal"].any()
        if "final_info" in infos:
            returns += infos["final_info"]["episode"]["r"][infos["_final_info"]].tolist()
        with torch.no_grad():
            best = q_network(torch.as_tensor(next_obs, dtype=torch.float32)).max(dim=1).values
        target = torch.as_tensor(rewards, dtype=torch.float32) + 0.99 * best * torch.as_tensor(~terminations)
        loss = torch.nn.functional.mse_loss(target, q_values.gather(1, actions[:, None])[:, 0])
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        obs = next_obs
    assert returns
    assert np.isfinite(returns).all()


@every
def test_the_usual_wrappers_take_it(name):
    env = wrappers.FlattenObservation(make(name))
    env = wrappers.RecordEpisodeStatistics(wrappers.NormalizeObservation(env))
    env.reset(seed=0)
    for result in play(env, 20):
        assert np.isfinite(result[0]).all()
    envs = make_vec_env(name, n_envs=2, env_kwargs=small(name))
    features = None
    if isinstance(envs.observation_space, gymnasium.spaces.Dict):  # VecNormalize takes Box spaces alone
        features = [key for key, space in envs.observation_space.items() if space.dtype == np.float32]
    envs = VecNormalize(envs, norm_obs_keys=features)
    envs.reset()
    _, rewards, *_ = envs.step(np.array([envs.action_space.sample() for _ in range(2)]))
    assert np.isfinite(rewards).all()


@every
def test_torchrls_specs_hold(name):
    envs = pytest.importorskip("torchrl.envs")
    env = envs.GymWrapper(make(name))
    env.auto_register_info_dict()
    envs.check_env_specs(env)
    assert "metrics/objective" in env.rollout(3)["next"].keys()  # noqa: SIM118  a TensorDict is no dict
