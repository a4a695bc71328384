"""The place to tune: scores on validation instances, with anchors of their own."""

from dataclasses import replace
from pathlib import Path

import pytest

import allocenv
from allocenv.evaluation.suite import anchors
from allocenv.evaluation.suite.meter import instance_fingerprint
from allocenv.evaluation.suite.records import record_files
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.playing.runner import MethodRunner

N_COMPARED = 3


@pytest.mark.parametrize("task", TASKS, ids=lambda task: task.name)
def test_the_validation_instances_are_other_instances_of_the_same_problem(task):
    validation_task = task.for_validation()
    test_set, validation_set = task.test_sets[SYNTHETIC], validation_task.test_sets[SYNTHETIC]

    (test_part,) = replace(test_set, size=N_COMPARED).load(task.problem)
    (validation_part,) = replace(validation_set, size=N_COMPARED).load(task.problem)

    assert len(set(map(instance_fingerprint, test_part.instances + validation_part.instances))) == 2 * N_COMPARED
    assert (validation_set.size, validation_set.params) == (test_set.size, test_set.params)
    assert validation_task.is_for_validation
    assert not task.is_for_validation
    assert validation_task.key != task.key


def test_a_named_test_set_is_replaced_by_its_twin():
    task = next(task for task in TASKS if task.problem == "storage")
    test_set = replace(task.test_sets[SYNTHETIC], instances="workstations")

    validation_task = replace(task, test_sets={SYNTHETIC: test_set}).for_validation()

    assert validation_task.test_sets[SYNTHETIC].instances == "workstations_validation"


@pytest.mark.slow
@pytest.mark.usefixtures("small_test_sets", "result_cache")
def test_the_rule_scores_1_on_anchors_that_are_measured_once(cli, monkeypatch):
    status, out, _ = cli("benchmark", "--agent", "value_per_token", "--tasks", "budget", "--validation")

    assert status == 0
    assert "validation" in out.partition("budget")[0]
    assert not record_files(Path("benchmark"))

    monkeypatch.delattr(MethodRunner, "run_task")
    results = allocenv.benchmark(agents={"again": "value_per_token"}, tasks="budget", validation=True)

    assert [record.scores[SYNTHETIC] for record in results.records] == pytest.approx([1, 1], abs=1e-3)
    assert results.anchors["budget"][SYNTHETIC].rule != anchors.stored_anchors()["budget"][SYNTHETIC].rule
