"""`train storage/migration --input` tunes `heat` first, and the run keeps those settings."""

from pathlib import Path

import pytest

import allocenv
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.engines.fine_tuning import adapt
from allocenv.evaluation.analysis.summary import values_by_run
from allocenv.evaluation.tables.sentences import cautions
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.readers.write import write_trace
from allocenv.tools.registry import planners_params
from tests.support.notes import words
from tests.support.own_inputs import BRIEF, write

pytestmark = [pytest.mark.usefixtures("cli"), pytest.mark.slow]

MIGRATION = "storage/migration"
DEVICES = {"devices": "H,L_SSD"}
N_REQUESTS = 2_000


def write_workstation(path="trace.csv", seed=0, n_requests=N_REQUESTS):
    write_trace(find_trace("workstation", seed).head(n_requests), Path(path), "msr")
    return path


def planned(problem, data, **overrides):
    return adapt(ConfigLayers.read(problem, DEVICES | overrides), data, planners_params)


def planned_settings(data, **overrides):
    return planned(MIGRATION, data, **overrides).config.params.get("heat_settings")


def objective(results, method):
    return values_by_run(results, method).mean()


def test_the_settings_depend_only_on_the_training_half():
    lines = Path(write_workstation()).read_text().splitlines()
    first_half, second_half = lines[: N_REQUESTS // 2], lines[N_REQUESTS // 2 :]
    write("other_test.csv", [*first_half, *(line.replace("Read", "Write") for line in second_half)])
    write("other_training.csv", [*(line.replace("Read", "Write") for line in first_half), *second_half])

    settings = planned_settings("trace.csv")

    assert settings
    assert planned_settings("other_test.csv") == settings
    assert planned_settings("other_training.csv") != settings


def test_nothing_is_tuned_in_placement_on_a_short_trace_or_against_the_users_settings():
    data = write_workstation()

    assert "heat" not in " ".join(planned("storage", data).notes)
    assert planned_settings(write_workstation("short.csv", n_requests=1_000)) is None
    assert planned_settings(data, heat_settings="bias=-1") == "bias=-1"
    assert planned_settings(data, heat_settings="") == ""


def test_a_run_keeps_its_settings_and_other_agents_do_not_get_them(succeeds):
    data = write_workstation()
    run = allocenv.train(MIGRATION, input=data, overrides=BRIEF | DEVICES, progress=False)
    (results,) = run.evaluations.values()
    settings = run.best.config.params["heat_settings"]

    assert objective(results, "tuned_heat") != objective(results, "heat")
    assert allocenv.load(run).make_env().unwrapped.problem.heat_settings == settings
    assert "tuned_heat" in allocenv.evaluate(run, instances=write_workstation("new.csv", seed=1)).rules

    untuned = allocenv.evaluate(MIGRATION, {"mine": run}, instances=data, against="heat,pretrained", **DEVICES)
    assert objective(untuned, "mine") == objective(results, run.best.config.name)
    assert objective(untuned, "heat") == objective(results, "heat")
    assert objective(untuned, "pretrained") == objective(results, "pretrained")
    assert "mine has its own heat_settings" in words(cautions(untuned))
    assert "has its own" not in words(cautions(results))

    succeeds("export", "weights", run.best.folder, "--name", "mine", "--out", ".")
    for init in (str(run.best.folder), "mine.safetensors"):
        assert planned_settings(None, init=init) == settings
        assert planned_settings("new.csv", init=init) not in (settings, planned_settings("new.csv"))
