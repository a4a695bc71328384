"""`data generate --instances` writes a set that `evaluate` reads back."""

from pathlib import Path

import pytest

import allocenv
from allocenv.problems.score_scale import scale_methods
from tests.support.training import SMALL_PARAMS

GENERATE = ("data", "generate", "vm", "--instances", "test", "--set", "n_pms=4", "--out", "stored")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "set_name", "params"),
    [
        *((name, "test", params) for name, params in SMALL_PARAMS.items()),
        ("vm", "pending", {}),
        ("task", "test", {"preset": "material", "n_tasks": 3}),
        ("missions", "test", {"preset": "technicians"}),
    ],
)
def test_a_stored_set_gives_the_same_objectives(succeeds, name, set_name, params):
    assignments = [f"--set={key}={value}" for key, value in params.items()]
    succeeds("data", "generate", name, "--instances", set_name, "--limit", 2, *assignments, "--out", "stored")
    _, rules = scale_methods(allocenv.make_problem(name, **params))
    against = ["random", *rules] if set_name == "test" else ["random"]

    original = allocenv.evaluate(name, against=against, instances=set_name, limit=2, params=params)
    stored = allocenv.evaluate(name, against=against, instances="stored")

    assert stored.fingerprints == original.fingerprints
    assert [row.objective for row in stored.rows] == [row.objective for row in original.rows]


def test_a_smaller_set_replaces_the_earlier_one_and_nothing_else(succeeds):
    succeeds(*GENERATE, "--limit", 3)
    Path("stored/notes.txt").touch()

    succeeds(*GENERATE, "--limit", 1)

    assert {file.name for file in Path("stored").iterdir()} == {"instance-0000.json", "instance_set.json", "notes.txt"}


def test_an_edited_file_and_another_problem_are_refused(succeeds, fails):
    succeeds(*GENERATE, "--limit", 1)
    file = Path("stored/instance-0000.json")
    file.write_text(file.read_text().replace("true", "false"))

    assert "damaged or was edited" in fails("evaluate", "vm", "--instances", "stored")
    assert "found those of vm" in fails("evaluate", "voting", "--instances", "stored")


def test_options_without_an_effect_are_refused(fails):
    assert "--machines has no effect" in fails(*GENERATE, "--machines", 7)
    assert "need --instances" in fails("data", "generate", "vm", "--out", "one.json", "--limit", 3)
