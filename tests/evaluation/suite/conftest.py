"""The benchmark's tests run in an empty folder, and most of them on a few instances."""

from dataclasses import replace

import pytest

from allocenv.evaluation.suite import tasks
from allocenv.evaluation.suite.anchors import stored_anchors
from allocenv.evaluation.suite.scoring import aggregates
from allocenv.evaluation.suite.task import SYNTHETIC

N_INSTANCES = 4


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)


@pytest.fixture
def small_test_sets(monkeypatch):
    """Test on a few instances, with few resamples. Scores then differ from the benchmark's, but are quick."""
    monkeypatch.setattr(aggregates, "N_RESAMPLES", aggregates.RESAMPLES_PER_BLOCK)

    small_tasks = [
        replace(task, test_sets={SYNTHETIC: replace(task.test_sets[SYNTHETIC], size=N_INSTANCES)})
        for task in tasks.TASKS
    ]
    monkeypatch.setattr(tasks, "TASKS", small_tasks)

    for anchors_by_track in stored_anchors().values():
        anchors = anchors_by_track[SYNTHETIC]
        small_anchors = replace(
            anchors,
            naive_objectives=anchors.naive_objectives[:N_INSTANCES],
            rule_objectives=anchors.rule_objectives[:N_INSTANCES],
        )
        monkeypatch.setitem(anchors_by_track, SYNTHETIC, small_anchors)
