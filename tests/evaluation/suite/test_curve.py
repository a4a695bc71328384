"""A run's learning curve is kept and drawn, and changes nothing else."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.training.event_file import read_scalars
from allocenv.evaluation.suite import curve, tasks
from tests.support.benchmark_entries import FixedChoice, play

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("small_test_sets")]

RUN_FOLDER = Path("benchmark/entry/budget/seed0")


def set_budgets(monkeypatch, decisions):
    monkeypatch.setattr(tasks, "TASKS", [replace(task, decisions=decisions) for task in tasks.TASKS])


def test_a_function_gets_a_point_for_each_tenth_and_an_empty_folder(monkeypatch):
    set_budgets(monkeypatch, 100)
    rule = allocenv.load("value_per_token")

    def train(task, seed):
        assert not list(task.folder.iterdir())
        (task.folder / "weights.txt").write_text("mine")

        while task.decisions_taken < task.decisions:
            play(task.make(), 4)
            task.report(rule if task.decisions_taken >= 50 else FixedChoice())
        return rule

    RUN_FOLDER.mkdir(parents=True)
    (RUN_FOLDER / "weights.txt").write_text("of an earlier attempt")
    (record,) = allocenv.benchmark({"entry": train}, tasks="budget", seeds=1).records

    decisions, scores = np.array(record.curve).T
    assert decisions.tolist() == list(range(10, 101, 10))
    assert scores[:4].max() < 0.9
    assert scores[4:] == pytest.approx(1, abs=1e-3)
    assert record.decisions == 100

    events = read_scalars(RUN_FOLDER / "curve", "eval/budget/score")
    np.testing.assert_allclose([(event.step, event.value) for event in events], record.curve, rtol=1e-6)
    assert (RUN_FOLDER / "weights.txt").read_text() == "mine"
    assert Path("benchmark/curves.png").read_bytes().startswith(b"\x89PNG")


def test_a_config_learns_the_same_with_and_without_its_curve(monkeypatch):
    set_budgets(monkeypatch, 384)
    overrides = {"train.n_envs": 8, "agent_params.n_steps": 16, "agent_params.batch_size": 64}
    options = {"tasks": "budget", "seeds": 1, "overrides": overrides, "resume": False}

    (with_curve,) = allocenv.benchmark("two_stage", **options).records
    monkeypatch.setattr(curve.CurveRecorder, "add", lambda *arguments: None)
    (without_curve,) = allocenv.benchmark("two_stage", **options).records

    assert len({score for _, score in with_curve.curve}) > 1
    assert with_curve.curve[-1][0] == with_curve.decisions == without_curve.decisions
    assert with_curve.instance_objectives == without_curve.instance_objectives
