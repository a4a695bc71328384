"""No command overwrites its own input, and those that write files to edit keep the edits."""

from pathlib import Path

import pytest

from allocenv.utils.files.folders import list_data
from allocenv.utils.files.ownership import keeping_earlier

GENERATE = {
    "missions": ["--tasks", 2],
    "task": ["--tasks", 2, "--entities", 2],
    "vm": ["--machines", 2],
    "storage": ["--requests", 100],
    "budget": ["--prompts", 2],
    "voting": ["--questions", 2],
}


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def names(folder="."):
    return sorted(file.name for file in Path(folder).iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("problem", GENERATE)
def test_generate_can_be_repeated_and_keeps_an_edited_file(succeeds, problem):
    command = ["data", "generate", problem, *GENERATE[problem], "--out", "days/mine"]
    succeeds(*command)
    succeeds(*command)
    assert names("days") == ["mine"]

    Path("days/mine").write_text("my edit")
    assert "mine.kept-1" in succeeds(*command)
    assert Path("days/mine.kept-1").read_text() == "my edit"
    assert list_data(["days"]) == [str(Path("days/mine"))]


@pytest.mark.slow
def test_a_set_keeps_an_edited_instance(succeeds):
    command = ["data", "generate", "voting", "--instances", "test", "--out", "set", "--limit"]
    succeeds(*command, 3)
    Path("set/instance-0002.json").write_text("my edit")

    succeeds(*command, 1)

    assert names("set") == ["instance-0000.json", "instance-0002.json.kept-1", "instance_set.json"]


def test_a_failure_leaves_the_earlier_file_under_its_name():
    Path("mine").write_text("my edit")

    with pytest.raises(KeyboardInterrupt), keeping_earlier(Path("mine"), print):
        raise KeyboardInterrupt

    assert names() == ["mine"]


@pytest.mark.slow
def test_convert_keeps_its_input_and_any_other_file(succeeds, fails):
    succeeds("data", "generate", "storage", "--requests", 100, "--out", "trace/a.csv")
    Path("notes.csv").write_text("mine")

    assert "is an input" in fails("data", "convert", "trace/a.csv", "trace/../trace/a.csv", "--to", "table")
    assert "another folder" in fails("data", "convert", "trace", "trace/a.csv", "--to", "table")
    for _ in range(2):
        succeeds("data", "convert", "trace/a.csv", "notes.csv", "--to", "table")
    assert names() == ["notes.csv", "notes.csv.kept-1", "trace"]


def test_a_device_is_not_written_onto_its_measurements(fails):
    Path("device.json").write_text("{}")

    assert "is an input" in fails("data", "fit-device", "device.json", "--out", "device.json")


@pytest.mark.slow
def test_a_plan_is_not_written_onto_the_one_that_it_is_made_from(succeeds, fails):
    succeeds("data", "generate", "missions", "--tasks", 2, "--out", "day.json")
    replan = ["plan", "missions", "--input", "day.json", "--seconds", 0.05, "--out", "day"]
    succeeds(*replan)
    assert "is an input" in fails(*replan, "--current", "day/plan.json", "--now", 1)

    succeeds("data", "generate", "vm", "--machines", 4, "--out", "cluster.json")
    succeeds("plan", "vm", "--input", "cluster.json", "--seconds", 0.05, "--out", "moves")
    assert "is an input" in fails("check", "vm", "--plan", "moves", "--input", "cluster.json", "--out", "moves")
