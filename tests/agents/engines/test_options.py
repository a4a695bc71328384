"""Which engine a command gets, and one line where it cannot be had. None of these needs Ray."""

import importlib.util

import pytest

from allocenv.utils.imports import EngineOptions

ADDRESS = ("--engine", "ray", "--address", "127.0.0.1:1")
COMMANDS = [("evaluate", "vm"), ("evaluate", "storage")]


@pytest.fixture
def without_ray(monkeypatch):
    """As if Ray were not installed."""
    found = importlib.util.find_spec
    for module in ("importlib.util", "allocenv.agents.engines.options"):
        monkeypatch.setattr(f"{module}.find_spec", lambda name, *more: None if name == "ray" else found(name, *more))


@pytest.mark.parametrize("command", COMMANDS)
def test_without_ray_a_line_says_what_to_install(fails, without_ray, command):
    assert "`ray` needs the package ray. In a clone of allocenv: pip install '.[ray]'" in fails(
        *command, "--engine", "ray"
    )


@pytest.mark.parametrize("command", COMMANDS)
def test_an_unknown_engine_is_refused(fails, command):
    assert "--engine: expected local or ray, got 'spark'" in fails(*command, "--engine", "spark")


def test_options_of_a_cluster_belong_to_ray(fails):
    assert "--address: requires --engine ray" in fails("evaluate", "vm", "--address", "127.0.0.1:1")
    pytest.importorskip("ray")
    assert "--processes: cannot be combined with --address" in fails("evaluate", "vm", *ADDRESS, "--processes", 2)


class Doubling:
    """A job that notes how often it is prepared."""

    prepared = 0

    def prepare(self):
        Doubling.prepared += 1
        return lambda task: 2 * task


def test_the_local_engine_prepares_once_or_takes_what_is_ready():
    Doubling.prepared = 0
    with EngineOptions().pool(Doubling()) as pool:
        assert pool.submit(["a"]).result().results == ["aa"]
        assert pool.n_workers == 1
    with EngineOptions(processes=2).pool(Doubling(), lambda: lambda task: task) as pool:
        assert pool.submit(["a"]).result().results == ["a"]
        assert pool.n_workers == 2
    assert Doubling.prepared == 1
