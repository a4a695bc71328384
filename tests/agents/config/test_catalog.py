"""The built-in configs are found by name from any folder."""

import re

import pytest

from allocenv.agents.config import CONFIG_FOLDER, RunConfig, config_names, configs_for_problem, find_config
from allocenv.problems.registry import REGISTRY
from allocenv.utils.errors import InputError


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("problem", REGISTRY)
def test_every_built_in_config_loads_by_its_name(problem):
    for name, agent in configs_for_problem(problem).items():
        config = RunConfig.load(name)

        assert (config.problem, config.agent) == (problem, agent)
        assert config.recipe == RunConfig.load(CONFIG_FOLDER / f"{name}.toml").recipe


@pytest.mark.parametrize("problem", REGISTRY)
def test_the_commented_parameters_of_a_config_are_valid(problem, tmp_path):
    text = find_config(problem if "/" in problem else f"{problem}/two_stage").read_text("utf-8")
    (tmp_path / "mine.toml").write_text(re.sub(r"(?m)^# (\[params\]|\w+ = )", r"\1", text), "utf-8")

    config = RunConfig.load("mine.toml")

    assert len(config.params) >= 2
    assert config.make_validation_problem().sizes


def test_a_file_takes_precedence_over_a_built_in_config(tmp_path):
    name = config_names()[0]
    assert find_config(name) == CONFIG_FOLDER / f"{name}.toml"

    (tmp_path / name).parent.mkdir()
    (tmp_path / name).touch()
    assert find_config(name).resolve() == tmp_path / name


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("vm/two_stag", "nearest: vm/two_stage, "),
        ("storag", "nearest: storage, "),
        ("vm,budget", "with spaces, as in: vm budget"),
        ("task/DQN", "nearest: task/dqn, "),
        ("two_stage", "nearest: .*task/two_stage"),
        ("configs/vm/vmr2l.toml", r"nearest: vm/vmr2l\)"),
        ("task-allocation", "nearest: .*task/two_stage"),
        ("nothing_like_it", "`allocenv list` names them"),
    ],
)
def test_an_unknown_name_gets_suggestions(name, hint):
    with pytest.raises(InputError, match=hint):
        find_config(name)
