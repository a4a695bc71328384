"""Engine options that `train` cannot use are refused in one line, before anything is written."""

import pytest


def test_an_unknown_engine_is_refused(tiny_file, fails):
    assert "--engine: expected local or ray, got 'spark'" in fails("train", tiny_file(), "--engine", "spark")


def test_an_address_requires_ray(tiny_file, fails):
    assert "--address: requires --engine ray" in fails("train", tiny_file(), "--address", "there:6379")


def test_a_training_that_a_cluster_cannot_share_is_refused(tiny_file, fails):
    pytest.importorskip("ray")
    assert "give a PPO several shards with --widen" in fails("train", tiny_file(), "--engine", "ray")


def test_an_address_without_a_cluster_is_refused(tiny_file, fails):
    pytest.importorskip("ray")
    message = fails("train", tiny_file(shards=2), "--engine", "ray", "--address", "127.0.0.1:1")
    assert "--address: no Ray cluster answers at 127.0.0.1:1" in message
