"""A run on `--input` has the shortest name that no run on other data has."""

import json
from dataclasses import asdict
from pathlib import Path

import pytest

from allocenv.agents.config import RunConfig
from allocenv.agents.data.run_names import name_after_input
from allocenv.agents.data.training_data import RunData, place_of_data
from tests.support.own_inputs import write, write_log

pytestmark = pytest.mark.usefixtures("cli")


def name_for(log):
    return name_after_input(RunConfig.load("budget", {"input": write_log(log)}), Path("runs"))


def write_run(name, log):
    write(f"runs/budget/two_stage/{name}/config.toml", [])
    data = RunData(place=place_of_data([log]))
    write(f"runs/budget/two_stage/{name}/run.json", [json.dumps({"data": asdict(data)})])


def test_the_folder_is_added_only_if_any_seed_of_the_short_name_has_other_data():
    assert name_for("north/log.csv") == "two_stage-log-seed0"

    write_run("two_stage-log-seed0", "north/log.csv")
    assert name_for("north/log.csv") == "two_stage-log-seed0"
    assert name_for("south/log.csv") == "two_stage-south-log-seed0"

    write_run("two_stage-log-seed1", "south/log.csv")
    assert name_for("south/log.csv") == "two_stage-south-log-seed0"
