"""A path in a config file starts from the working folder, and is refused if it may have meant another file."""

import re
from pathlib import Path

import pytest

from allocenv.agents.config import ConfigError, RunConfig
from tests.support.own_inputs import write, write_log

pytestmark = pytest.mark.usefixtures("cli")


def write_config(path="log.csv", table="params"):
    return write("trial/mine.toml", ['problem = "budget"', 'agent = "two_stage"', f"[{table}]", f"source = '{path}'"])


@pytest.mark.parametrize("table", ["params", "train_params"])
def test_a_missing_file_is_named_with_the_place_where_it_was_looked_for(table):
    with pytest.raises(ConfigError, match=re.escape(f"{Path('log.csv').absolute()}: there is no such file")):
        RunConfig.load(write_config(table=table))


@pytest.mark.parametrize("logs", [["trial/log.csv"], ["trial/log.csv", "log.csv"]])
def test_a_file_beside_the_config_is_never_passed_over_and_the_remedy_works(logs):
    for log in logs:
        write_log(log)

    with pytest.raises(ConfigError, match="beside the config") as refusal:
        RunConfig.load(write_config())

    remedy = str(refusal.value).split()[-1].removesuffix(".")
    assert RunConfig.load(write_config(remedy)).source_paths == [Path("trial/log.csv")]


def test_a_path_is_accepted_from_the_folder_of_the_config_or_if_set_replaces_it(monkeypatch):
    write_log("trial/log.csv")

    assert RunConfig.load(write_config(), {"source": "trial/log.csv"}).source_paths

    monkeypatch.chdir("trial")
    assert RunConfig.load("mine.toml").source_paths


def test_a_file_with_an_unknown_problem_or_agent_is_told_so():
    for problem, agent, message in (("mv", "two_stage", "problem: found 'mv'"), ("vm", "sac", "no algorithm sac")):
        with pytest.raises(ConfigError, match=rf"^mine\.toml: .*{message}"):
            RunConfig.load(write("mine.toml", [f'problem = "{problem}"', f'agent = "{agent}"']))
