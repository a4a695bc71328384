"""Every Gymnasium id works with third-party tools: copying, checkers, vector environments, learners and wrappers."""

import copy
import pickle
from contextlib import closing
from itertools import product
from typing import NamedTuple

import gymnasium
import numpy as np
import pytest
import torch
from gymnasium import wrappers
from gymnasium.utils.env_checker import check_env
from gymnasium.vector import AutoresetMode, SyncVectorEnv
from sb3_contrib import MaskablePPO
from sb3_contrib.common.maskable.utils import get_action_masks
from stable_baselines3.common import env_checker
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.vec_env import VecNormalize

from allocenv.problems.registry import REGISTRY, make_problem
from allocenv.wrappers.conversion import copy_row
from allocenv.wrappers.rendering import RENDER_MODES

# Parameters that keep episodes short. The other environments run with their defaults.
SMALL_PARAMS = {
    "VMRescheduling": {"n_pms": 4, "max_moves": 12},
    "HybridStorage": {"episode": 60, "warm": 50},
    "StorageMigration": {"episode": 30, "warm": 50},
    "Voting": {"questions": 6, "budget": 3},
}
N_ENVS = 3


class Case(NamedTuple):
    """A Gymnasium id, with the parameters to make it with."""

    env_id: str
    params: dict

    def make(self, **options):
        return gymnasium.make(self.env_id, **self.params, **options)

    def make_vec(self, **options):
        return gymnasium.make_vec(self.env_id, num_envs=N_ENVS, **self.params, **options)


def small_case(env_name, **params):
    name_without_version, _, _ = env_name.partition("-")
    return Case(f"allocenv/{env_name}", SMALL_PARAMS.get(name_without_version, {}) | params)


MASKED_CASES = {name: small_case(name) for entry in REGISTRY.values() for name in entry.environments}
PAIR_CASES = {
    f"{entry.env_name} with pairs": small_case(entry.env_name, two_step=False)
    for name, entry in REGISTRY.items()
    if make_problem(name).sizes.slots > 1
}
CASES = MASKED_CASES | PAIR_CASES
VM_CASE = CASES[REGISTRY["vm"].env_name]

every_case = pytest.mark.parametrize("case", CASES.values(), ids=CASES)
every_masked_case = pytest.mark.parametrize("case", MASKED_CASES.values(), ids=MASKED_CASES)


def play(env, n_steps):
    """Yield the results of random steps. A single environment is reset when it ends, and that result is yielded too."""
    env.action_space.seed(0)
    for _ in range(n_steps):
        result = env.step(env.action_space.sample())
        yield result

        _, _, terminated, truncated, _ = result
        if not isinstance(env, gymnasium.vector.VectorEnv) and (terminated or truncated):
            yield env.reset()


def assert_same(actual, expected):
    """Assert that two nested structures of arrays are equal."""
    if isinstance(actual, dict):
        assert actual.keys() == expected.keys()
        for key in actual:
            assert_same(actual[key], expected[key])
    elif isinstance(actual, list | tuple) or np.asarray(actual).dtype.hasobject:
        for item, expected_item in zip(actual, expected, strict=True):
            assert_same(item, expected_item)
    else:
        np.testing.assert_array_equal(actual, expected)


@pytest.mark.slow
@every_case
@pytest.mark.parametrize("make", [Case.make, Case.make_vec])
@pytest.mark.parametrize("clone", [copy.deepcopy, lambda env: pickle.loads(pickle.dumps(env))], ids=["copy", "pickle"])
def test_a_copy_continues_like_the_original_but_independently(case, make, clone):
    env = make(case)
    env.reset(seed=1)
    list(play(env, 7))

    copies = [clone(env), clone(env)]
    expected_results = [copy.deepcopy(result) for result in play(env, 100)]

    for copied_env in copies:  # playing the first must not affect the second
        for result, expected in zip(play(copied_env, 100), expected_results, strict=True):
            assert_same(result, expected)


@pytest.mark.slow
@every_case
def test_the_checkers_of_gymnasium_and_sb3_pass(case):
    """Warnings count as errors. Gymnasium's checker also renders in every declared mode."""
    check_env(case.make().unwrapped)
    env_checker.check_env(case.make(), warn=False)


@every_case
def test_infos_are_flat_numpy_values_that_keep_their_keys_and_types(case):
    def layout(info):
        return {key: (value.dtype, value.shape) for key, value in info.items()}

    env = case.make()
    _, first_info = env.reset(seed=0)

    assert "metrics/objective" in first_info
    assert not any(value.dtype.hasobject for value in first_info.values())
    for *_, info in play(env, 30):
        assert layout(info) == layout(first_info)


@pytest.mark.slow
@every_case
def test_gymnasiums_vector_environment_stacks_every_info_into_an_array(case):
    envs = SyncVectorEnv([case.make] * 2)
    envs.reset(seed=0)

    *_, infos = envs.step(envs.action_space.sample())

    assert not any(value.dtype.hasobject for value in infos.values())


@pytest.mark.slow
@every_case
@pytest.mark.parametrize("mode", [AutoresetMode.NEXT_STEP, AutoresetMode.SAME_STEP])
def test_the_native_vector_environment_matches_gymnasiums(case, mode):
    native = case.make_vec(autoreset_mode=mode)
    reference = SyncVectorEnv([case.make] * N_ENVS, autoreset_mode=mode)

    obs, _ = native.reset(seed=[3, 4, 5])
    expected_obs, _ = reference.reset(seed=[3, 4, 5])
    assert_same(obs, expected_obs)

    for result, expected in zip(play(native, 80), play(reference, 80), strict=True):
        assert_same(result[:-1], expected[:-1])  # all but the infos


def test_worker_processes_find_an_id_that_names_its_module():
    envs = gymnasium.make_vec(f"allocenv:{VM_CASE.env_id}", num_envs=2, vectorization_mode="async", **VM_CASE.params)

    with closing(envs):
        obs, _ = envs.reset(seed=0)
        *_, infos = envs.step(envs.action_space.sample())

    assert envs.observation_space.contains(obs)
    assert infos["action_mask"].shape == (2, envs.single_action_space.n)


@pytest.mark.slow
@every_case
def test_every_form_of_seed_repeats_its_episodes(case):
    single_obs, _ = case.make().reset(seed=5)
    envs = case.make_vec()

    for seed in (5, np.int64(5), [5, 6, 7], (5, None, 7), np.array([5, 6, 7])):
        first_obs, _ = envs.reset(seed=seed)
        second_obs, _ = envs.reset(seed=seed)

        assert_same(copy_row(first_obs, 0), single_obs)
        for row in (0, 2):  # row 1 is not always seeded
            assert_same(copy_row(first_obs, row), copy_row(second_obs, row))


@every_case
def test_invalid_seeds_are_refused(case):
    for env, seed in product((case.make(), case.make_vec()), (-1, 0.5, "a")):
        with pytest.raises(ValueError, match="non-negative integer"):
            env.unwrapped.reset(seed=seed)


@pytest.mark.slow
@every_case
@pytest.mark.parametrize("mode", RENDER_MODES)
def test_every_declared_render_mode_works(case, mode, capsys):
    env = case.make(render_mode=mode)
    env.reset(seed=0)
    env.step(env.action_space.sample())

    frame = env.render()

    if mode == "human":
        assert capsys.readouterr().out
    elif mode == "ansi":
        assert isinstance(frame, str)
    else:
        assert frame.dtype == np.uint8
        assert frame.std() > 0


@pytest.mark.slow
@every_masked_case
def test_maskable_ppo_takes_no_illegal_action(case):
    """The policy is almost untrained, so only the masks keep its actions legal."""
    envs = make_vec_env(case.env_id, n_envs=20, seed=0, env_kwargs=case.params)
    model = MaskablePPO("MultiInputPolicy", envs, n_steps=4, batch_size=80, n_epochs=1, seed=0)
    model.learn(80)

    obs = envs.reset()
    for _ in range(500 if case is VM_CASE else 50):
        actions, _ = model.predict(obs, action_masks=get_action_masks(envs))
        obs, _, _, infos = envs.step(actions)
        assert not any(info["illegal"] for info in infos)


@pytest.mark.slow
@every_masked_case
def test_a_q_learning_loop_in_the_style_of_cleanrl_runs(case):
    """It flattens the observations, takes the masks from the infos, and the returns from Gymnasium's wrapper."""

    def make_env():
        return wrappers.RecordEpisodeStatistics(wrappers.FlattenObservation(case.make()))

    envs = SyncVectorEnv([make_env] * 2, autoreset_mode=AutoresetMode.SAME_STEP)
    q_network = torch.nn.Linear(envs.single_observation_space.shape[0], int(envs.single_action_space.n))
    optimizer = torch.optim.Adam(q_network.parameters())

    obs, infos = envs.reset(seed=1)
    n_steps = 0
    returns = []
    while n_steps < 150 or not returns:
        assert n_steps < max(150, 2 * envs.envs[0].unwrapped.problem.max_steps)
        n_steps += 1

        is_legal = torch.as_tensor(infos["action_mask"], dtype=torch.bool)
        q_values = q_network(torch.as_tensor(obs, dtype=torch.float32))
        actions = q_values.masked_fill(~is_legal, -torch.inf).argmax(dim=1)

        obs, rewards, terminations, _, infos = envs.step(actions.numpy())
        assert not infos["illegal"].any()
        if "final_info" in infos:
            returns += infos["final_info"]["episode"]["r"][infos["_final_info"]].tolist()

        with torch.no_grad():
            next_values = q_network(torch.as_tensor(obs, dtype=torch.float32)).max(dim=1).values
        targets = torch.as_tensor(rewards, dtype=torch.float32) + 0.99 * next_values * torch.as_tensor(~terminations)
        loss = torch.nn.functional.mse_loss(targets, q_values.gather(1, actions[:, None])[:, 0])

        optimizer.zero_grad()
        loss.backward()
        optimizer.step()

    assert np.isfinite(returns).all()


@every_case
def test_gymnasiums_usual_wrappers_work(case):
    env = wrappers.FlattenObservation(case.make())
    env = wrappers.RecordEpisodeStatistics(wrappers.NormalizeObservation(env))
    env.reset(seed=0)

    for obs, *_ in play(env, 20):
        assert np.isfinite(obs).all()


@pytest.mark.slow
@every_case
def test_sb3s_vec_normalize_works(case):
    envs = make_vec_env(case.env_id, n_envs=2, env_kwargs=case.params)
    feature_keys = [key for key, space in envs.observation_space.items() if space.dtype == np.float32]
    envs = VecNormalize(envs, norm_obs_keys=feature_keys)  # it can normalise only Box spaces
    envs.reset()

    _, rewards, *_ = envs.step(np.array([envs.action_space.sample() for _ in range(2)]))

    assert np.isfinite(rewards).all()


@every_case
def test_torchrls_checker_passes(case):
    torchrl_envs = pytest.importorskip("torchrl.envs")
    env = torchrl_envs.GymWrapper(case.make())
    env.auto_register_info_dict()

    torchrl_envs.check_env_specs(env)

    assert "metrics/objective" in env.rollout(3)["next"].keys()  # noqa: SIM118  a TensorDict is not a dict
