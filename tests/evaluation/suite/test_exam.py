"""An exam plays every instance once for each variation of its test set."""

from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.suite.anchors import Anchors, baseline_objectives
from allocenv.evaluation.suite.exam import Exam
from allocenv.evaluation.suite.meter import metering
from allocenv.evaluation.suite.task import TestSet
from allocenv.problems.registry import PROBLEMS

CLUSTERS = TestSet(3, {"n_pms": 10, "max_moves": 4})
VARIATIONS = ({"objective": "cpu:8"}, {"objective": "cpu:32"})


def play(test_set):
    exam = Exam("vm", test_set, Anchors.of(np.ones(1), np.zeros(1)))
    with metering(PROBLEMS["vm"]) as meter:
        return exam.objectives(allocenv.load("look_ahead"), meter), meter.decisions


@pytest.mark.slow
def test_variations_are_played_in_turn_by_agents_and_baselines_alike():
    test_set = replace(CLUSTERS, variations=VARIATIONS)
    small_chunks, large_chunks = (
        play(replace(CLUSTERS, params={**CLUSTERS.params, **variation}))[0] for variation in VARIATIONS
    )

    objectives, counted_decisions = play(test_set)

    assert (small_chunks < large_chunks).all()
    assert objectives.tolist() == [*small_chunks, *large_chunks]
    assert objectives == pytest.approx(baseline_objectives(test_set.load("vm"), "look_ahead"))
    assert counted_decisions == 0
