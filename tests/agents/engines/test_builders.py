"""Engine options that `train` cannot use are refused in one line, before anything is written."""

import pytest


def test_an_unknown_engine_is_refused(tiny_file, fails):
    assert "--engine: expected local or ray, got 'spark'" in fails("train", tiny_file(), "--engine", "spark")


def test_an_address_requires_ray(tiny_file, fails):
    assert "--address: requires --engine ray" in fails("train", tiny_file(), "--address", "there:6379")


@pytest.mark.parametrize(
    ("agent", "options", "message"),
    [
        (
            "stable_baselines3:DQN",
            (),
            "two_stage, ppo, maskable_ppo, got 'stable_baselines3:DQN', which trains with --engine local",
        ),
        ("ppo", ("--env-runners", 3), "--env-runners: expected a divisor of train.n_envs, 2, got 3"),
        ("ppo", ("--learners", 3), "--learners: expected a divisor of n_steps * n_envs, 16, got 3"),
    ],
)
def test_work_that_a_cluster_cannot_share_is_refused(tiny_file, fails, agent, options, message):
    pytest.importorskip("ray")
    assert message in fails("train", tiny_file(agent), "--engine", "ray", *options)


def test_an_address_without_a_cluster_is_refused(tiny_file, fails):
    pytest.importorskip("ray")
    message = fails("train", tiny_file(), "--engine", "ray", "--address", "127.0.0.1:1")
    assert "--address: no Ray cluster answers at 127.0.0.1:1" in message
