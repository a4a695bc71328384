"""The SB3 VecEnv over a batch."""

import copy
import pickle

import numpy as np
import pytest
from sb3_contrib.common.maskable.utils import get_action_masks, is_masking_supported
from stable_baselines3.common.evaluation import evaluate_policy
from stable_baselines3.common.monitor import Monitor

from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem
from allocenv.wrappers.conversion import as_dict, copy_row
from allocenv.wrappers.sb3 import AllocVecEnv, make_sb3
from tests.support.toy_problem import Toy

N_ENVS = 3
MAX_MOVES = 4


@pytest.fixture(scope="module")
def problem():
    return make_problem("vm", n_pms=3, max_moves=MAX_MOVES)


@pytest.fixture
def env(problem):
    """A VecEnv whose actions are pairs, after its reset."""
    env = AllocVecEnv(problem, N_ENVS)
    env.reset()
    return env


def legal_pairs(batch):
    """Return the first legal action of each row. The stop slot comes last, so it is chosen only if nothing else is."""
    slots = batch.observe().slot_mask.argmax(axis=1)
    return np.stack([slots, batch.placement_mask(slots).argmax(axis=1)], axis=1)


def test_rows_step_like_those_of_a_batch_with_the_same_seed(problem, env):
    batch = Batch(problem, N_ENVS)
    batch.reset(5)
    env.seed(5)
    np.testing.assert_equal(env.reset(), as_dict(batch.observe()))

    for _ in range(2 * MAX_MOVES):
        actions = legal_pairs(batch)
        obs, rewards, dones, _ = env.step(actions)
        outcome = batch.step(actions)
        assert np.array_equal(rewards, outcome.rewards)
        assert np.array_equal(dones, outcome.terminated | outcome.truncated)

        batch.restart(np.flatnonzero(dones))
        np.testing.assert_equal(obs, as_dict(batch.observe()))


def test_a_finished_row_reports_its_episode_and_restarts(problem, env):
    env.seed(1)
    env.reset()
    batch = Batch(problem, N_ENVS)  # follows the environment, but does not restart
    batch.load_state_dict(env.batch.state_dict())

    returns = np.zeros(N_ENVS)
    for _ in range(MAX_MOVES):
        actions = legal_pairs(env.batch)
        outcome = batch.step(actions)
        obs, rewards, dones, infos = env.step(actions)
        returns += rewards
        if dones.any():
            break

    row = int(np.flatnonzero(dones)[0])
    info = infos[row]
    np.testing.assert_equal(info["terminal_observation"], copy_row(as_dict(batch.observe()), row))
    assert not np.array_equal(obs["context"][row], info["terminal_observation"]["context"])
    assert info["TimeLimit.truncated"] == bool(outcome.truncated[row] and not outcome.terminated[row])

    assert info["episode"]["r"] == pytest.approx(returns[row])
    assert info["episode"]["l"] == MAX_MOVES
    for name, value in problem.metrics(batch.state, row).items():
        assert info[f"metrics/{name}"] == info["episode"][name] == value


def test_the_next_step_does_not_overwrite_the_returned_rewards(env):
    _, rewards, _, _ = env.step(legal_pairs(env.batch))
    original_rewards = rewards.copy()

    env.step(legal_pairs(env.batch))

    assert np.array_equal(rewards, original_rewards)


def test_an_illegal_action_is_reported_and_does_not_raise(env):
    _, rewards, _, infos = env.step(np.full((N_ENVS, 2), 10_000))

    assert (rewards < 0).all()
    assert all(info["illegal"] for info in infos)


@pytest.mark.parametrize("two_step", [False, True])
def test_resuming_from_a_saved_state_repeats_the_episodes(problem, two_step):
    def play(env, n_steps):
        """Take legal actions. Return the last observation and rewards, and the returns of the rows that end last."""
        rng = np.random.default_rng(0)
        for _ in range(n_steps):
            if two_step:
                actions = np.array([rng.choice(np.flatnonzero(mask)) for mask in get_action_masks(env)])
            else:
                actions = legal_pairs(env.batch)
            obs, rewards, _, infos = env.step(actions)
        return obs, rewards, [info.get("episode", {}).get("r") for info in infos]

    original = make_sb3(problem, N_ENVS, two_step=two_step)
    original.seed(2)
    original.reset()
    play(original, 3)  # with two steps, this stops between a slot and its placement
    saved = original.state_dict()
    expected = play(original, 9)

    resumed = make_sb3(problem, N_ENVS, two_step=two_step)
    resumed.reset()
    resumed.load_state_dict(saved)

    np.testing.assert_equal(play(resumed, 9), expected)


@pytest.mark.slow
@pytest.mark.parametrize("two_step", [False, True])
@pytest.mark.parametrize("clone", [copy.deepcopy, lambda env: pickle.loads(pickle.dumps(env))], ids=["copy", "pickle"])
def test_a_copy_continues_like_the_original_but_independently(problem, two_step, clone):
    env = make_sb3(problem, N_ENVS, two_step=two_step, threads=2)
    env.reset()
    steps = [np.array([env.action_space.sample() for _ in range(N_ENVS)]) for _ in range(100)]
    env.step(steps[0])

    copied_env = clone(env)
    expected_results = [env.step(actions) for actions in steps]

    for actions, expected in zip(steps, expected_results, strict=True):
        np.testing.assert_equal(copied_env.step(actions)[:-1], expected[:-1])  # the infos hold the elapsed time


def test_two_step_masks_are_exact_at_both_stages(problem):
    sizes = problem.sizes
    env = make_sb3(problem, N_ENVS)
    env.reset()
    assert is_masking_supported(env)

    slot_masks = get_action_masks(env)
    assert np.array_equal(slot_masks[:, : sizes.slots], env.batch.observe().slot_mask)

    slots = slot_masks.argmax(axis=1)
    env.step(slots)
    placement_masks = get_action_masks(env)
    assert np.array_equal(placement_masks[:, : sizes.placements], env.batch.placement_mask(slots))
    assert not placement_masks[:, sizes.placements :].any()


def test_masks_of_pairs_are_exact_for_slots_and_allow_every_placement(problem):
    env = make_sb3("vm", N_ENVS, two_step=False, n_pms=3, max_moves=MAX_MOVES)
    env.reset()

    masks = get_action_masks(env)

    assert np.array_equal(masks[:, : problem.sizes.slots], env.batch.observe().slot_mask)
    assert masks[:, problem.sizes.slots :].all()


def test_masks_of_selected_rows_come_in_the_requested_order(env):
    assert np.array_equal(env.env_method("action_masks", indices=[2, 0]), env.action_masks()[[2, 0]])


def test_evaluate_policy_treats_the_environment_as_monitored(problem, env):
    class StopAtOnce:
        def predict(self, observation, **_):
            return np.tile(problem.noop_action, (N_ENVS, 1)), None

    mean_return, _ = evaluate_policy(StopAtOnce(), env, n_eval_episodes=N_ENVS, warn=True)

    assert env.env_is_wrapped(Monitor) == [True] * N_ENVS
    assert mean_return == 0


def test_attributes_are_those_of_the_whole_batch(problem, env):
    assert env.get_attr("problem", [1]) == [problem]
    assert not env.has_attr("nothing")


def test_rows_have_no_methods_or_attributes_of_their_own(env):
    with pytest.raises(AttributeError, match="action_masks"):
        env.env_method("render")
    with pytest.raises(AttributeError):
        env.set_attr("x", 1)


@pytest.mark.parametrize("two_step", [False, True])
def test_the_image_shows_all_rows(two_step):
    env = make_sb3(Toy(), 2, two_step=two_step, render_mode="rgb_array")
    env.reset()

    np.testing.assert_array_equal(env.render(), np.vstack(env.get_images()))


@pytest.mark.parametrize("two_step", [False, True])
def test_the_text_shows_the_first_row(two_step):
    env = make_sb3(Toy(), 2, two_step=two_step, render_mode="ansi")
    env.reset()

    assert env.render() == Toy().render_text(env.batch.state, 0)


def test_an_unknown_render_mode_is_refused():
    with pytest.raises(ValueError, match="got 'video'"):
        make_sb3(Toy(), render_mode="video")
