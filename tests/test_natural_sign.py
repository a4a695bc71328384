"""A gain is positive wherever it leaves the library, and a cost again when it is read back."""

import csv
import json
import math

import pytest

import allocenv
from allocenv.agents.loading.export import export_run
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.run_dir import read_baselines, read_evaluations, read_setting
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.files.result_files import read_results, write_results
from allocenv.evaluation.results import Results
from tests.support.training import SMALL_PARAMS

PARAMS = SMALL_PARAMS["budget"]


def test_a_vector_environment_reports_a_gain():
    env = allocenv.make_vec("budget", 1, **PARAMS)
    obs, infos = env.reset(seed=0)
    while "metrics/objective" not in infos:
        obs, *_, infos = env.step(allocenv.load("value_per_token").predict(obs)[0])

    assert infos["metrics/objective"][0] == -env.batch.costs()[0] > 0


def test_an_sb3_environment_reports_a_gain():
    env = allocenv.make_sb3("budget", 1, **PARAMS)
    obs = env.reset()
    info = {}
    while "episode" not in info:
        obs, _, _, (info,) = env.step(allocenv.load("value_per_token").predict(obs)[0])

    assert info["metrics/objective"] == info["episode"]["objective"] > 0


@pytest.mark.parametrize("bound", [-8.0, -math.inf])
def test_the_files_of_an_evaluation_hold_gains(tmp_path, bound):
    row = Row("rule", "i", -1.0, -7.0, bound, 3, True, 0.1, 0.1, peak_mb=1.0, metrics={"objective": -7.0, "cost": 2.0})
    write_results(Results("task", "test", "value", [row], {}, higher_is_better=True, bounds={"i": -9.0}), tmp_path)

    document = json.loads((tmp_path / "results.json").read_text())
    (line,) = csv.DictReader((tmp_path / "rows.csv").read_text().splitlines())

    assert (document["rows"][0]["objective"], document["bounds"]) == (7, {"i": 9})
    assert [float(line[name]) for name in ("start", "objective", "bound")] == [1, 7, -bound]
    assert [float(line[name]) for name in ("metric_objective", "metric_cost")] == [7, 2]
    assert list(read_results(tmp_path).rows) == [row]
    assert read_results(tmp_path).bounds == {"i": -9}


@pytest.mark.slow
def test_the_files_of_a_run_and_its_card_hold_gains(tmp_path):
    settings = {"train.total_steps": 64, "train.n_eval_episodes": 4, "train.figures": False}
    run = allocenv.train("budget", overrides=PARAMS | settings, out=tmp_path, progress=False).best.folder

    results = json.loads((run / "results.json").read_text())
    card = json.loads(export_run(run, "last", "mine", tmp_path).with_suffix(".json").read_text())

    assert results["evaluations"][-1]["objective"] == -read_evaluations(run)[-1]["objective"] > 0
    assert results["baselines"]["value_per_token"]["objective"] == -read_baselines(run)["value_per_token"] > 0
    assert card["validation"] == results["evaluations"][-1]
    assert sum(card["reproduce"]) > 0
    assert read_scalars(run, f"rollout/{read_setting(run)}/{results['objective']}")[-1].value > 0
