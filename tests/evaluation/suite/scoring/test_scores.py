"""The ranking and its intervals, on records that are made up."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.evaluation.suite.anchors import Anchors
from allocenv.evaluation.suite.records import Record
from allocenv.evaluation.suite.scoring.results import BenchmarkResults
from allocenv.evaluation.suite.scoring.tables import objectives_grid
from allocenv.evaluation.suite.task import REAL, SYNTHETIC
from allocenv.evaluation.suite.tasks import TASKS

N_INSTANCES = 200


def draw_anchor_objectives(rng):
    """Return the naive method's and the rule's objectives. Instances differ far more than the two methods do."""
    naive = rng.normal(100, 20, N_INSTANCES)
    return naive, naive - rng.normal(1, 0.7, N_INSTANCES)


NAIVE, RULE = draw_anchor_objectives(np.random.default_rng(0))
ANCHORS = replace(Anchors.of(NAIVE, RULE), search=2.0)


def record_of(algorithm, task, seed, objectives):
    mean = float(objectives.mean())
    results = {SYNTHETIC: ANCHORS.score(mean)}, {SYNTHETIC: mean}, {SYNTHETIC: objectives.tolist()}
    return Record(algorithm, task.name, seed, None, task.key, *results, decisions=1, cpu_seconds=1.0)


def with_score(score):
    """Return objectives that have this score on every instance."""
    return NAIVE - score * (NAIVE - RULE)


def results_of(records):
    tasks = [task for task in TASKS if any(record.task == task.name for record in records)]
    return BenchmarkResults(tasks, records, anchors={task.name: {SYNTHETIC: ANCHORS, REAL: ANCHORS} for task in tasks})


def test_the_ranking_sees_the_best_and_the_worst_task_but_cuts_a_collapse_off():
    scores = {"level": [1.1, 1.1, 1.1, 1.1], "collapsed": [-30, 1.2, 1.2, 1.2], "ahead_on_one": [1, 1, 1, 2]}
    results = results_of(
        [
            record_of(algorithm, task, 0, with_score(score))
            for algorithm, row in scores.items()
            for task, score in zip(TASKS, row, strict=False)
        ]
    )

    assert list(results.scores()) == ["ahead_on_one", "level", "collapsed"]
    assert [results.mean_score(algorithm).mean for algorithm in scores] == pytest.approx([1.1, 0.9, 1.25])
    assert [results.iqm(algorithm).mean for algorithm in scores] == pytest.approx([1.1, 1.2, 1.0])


def test_the_interval_of_equal_seeds_is_the_spread_of_the_score_over_new_test_sets():
    rng = np.random.default_rng(1)

    def draw_agent_objectives(naive):
        return naive - rng.normal(1.5, 0.5, N_INSTANCES)

    scores = []
    for _ in range(2_000):
        naive, rule = draw_anchor_objectives(rng)
        scores.append((naive - draw_agent_objectives(naive)).mean() / (naive - rule).mean())

    objectives = draw_agent_objectives(NAIVE)
    interval = results_of([record_of("agent", TASKS[0], seed, objectives) for seed in range(5)]).mean_score("agent")

    assert interval.margin == pytest.approx(1.96 * np.std(scores), rel=0.15)


def test_the_rule_scores_1_on_every_draw_of_the_instances():
    results = results_of([record_of("rule", TASKS[0], 0, RULE)])

    assert results.mean_score("rule") == pytest.approx((1, 1, 1), abs=1e-4)


def test_the_interval_covers_the_seeds():
    results = results_of([record_of("agent", TASKS[0], seed, with_score(score)) for seed, score in enumerate([1, 2])])

    assert results.mean_score("agent") == pytest.approx(
        (1.5, 0, 1.5 + 12.706 * 0.5), rel=0.02
    )  # by Student's t, cut at 0


def test_algorithms_are_compared_on_the_same_draws_of_the_instances():
    objectives = RULE + np.random.default_rng(2).normal(0, 3, N_INSTANCES)
    records = [record_of("agent", TASKS[0], 0, objectives), record_of("better", TASKS[0], 0, objectives - 0.01)]

    results = results_of(records)

    assert (results.sample("better").on_resampled_instances > results.sample("agent").on_resampled_instances).all()


def test_the_real_track_has_a_ranking_of_its_own():
    record = record_of("agent", TASKS[0], 0, RULE)
    objectives = with_score(0.42)
    with_real_score = replace(
        record,
        objectives=record.objectives | {REAL: objectives.mean()},
        instance_objectives=record.instance_objectives | {REAL: objectives.tolist()},
    ).scored({SYNTHETIC: ANCHORS, REAL: ANCHORS})
    with_real_error = replace(record, algorithm="unfit", errors={REAL: "too many bins"})

    results = results_of([with_real_score, with_real_error])

    assert list(results.scores()) == ["agent", "unfit"]
    assert list(results.scores(REAL)) == ["agent"]
    assert results.mean_score("agent").mean == pytest.approx(1)
    assert results.mean_score("agent", REAL) == pytest.approx((0.42, 0.42, 0.42), abs=1e-4)
    assert "IQM " in str(results).split("public test data")[1]


def test_parts_of_one_recording_count_as_one_instance():
    objectives = RULE + np.random.default_rng(3).normal(0, 1, N_INSTANCES)
    sources = tuple(f"{index:03}" for index in range(N_INSTANCES))
    in_parts = replace(Anchors.of(np.tile(NAIVE, 3), np.tile(RULE, 3)), sources=3 * sources)

    assert in_parts.score_deviations(np.tile(objectives, 3)) == pytest.approx(ANCHORS.score_deviations(objectives))


def test_a_stored_record_is_scored_with_each_recording_once():
    sources = ("long",) * (N_INSTANCES - 1) + ("short",)
    objectives = np.where(np.arange(N_INSTANCES) < N_INSTANCES - 1, 1.0, 3.0)

    record = record_of("agent", TASKS[0], 0, objectives).scored({SYNTHETIC: replace(ANCHORS, sources=sources)})

    assert record.scores[SYNTHETIC] == pytest.approx(ANCHORS.score(2.0))


def test_the_table_of_objectives_has_the_best_algorithms_mean_and_its_difference_to_the_heuristic():
    task = TASKS[0]
    anchors = replace(Anchors.of(np.array([9.0, 11.0]), np.array([5.0, 7.0])), handwritten=0.5, search=2.0)
    scores = [("weak", 0, 0.1), ("strong", 0, 1.0), ("strong", 1, 1.5)]
    records = [Record(name, task.name, seed, None, task.key, {SYNTHETIC: score}) for name, seed, score in scores]

    headers, rows = objectives_grid(BenchmarkResults([task], records, anchors={task.name: {SYNTHETIC: anchors}}))

    assert "strong" in headers
    assert rows == [[f"{task.name} ↓", "10.00", "6.000", "5.000", "16.7% better", "2.000"]]


@pytest.mark.slow
def test_the_seeds_of_an_algorithm_share_a_curve_over_the_stretch_that_all_have():
    curves = [[(1000, 0.0), (2000, 0.4), (4000, 0.8)], [(1000, 0.2), (3000, 1.0)]]
    records = [replace(record_of("ppo", TASKS[0], seed, RULE), curve=curve) for seed, curve in enumerate(curves)]

    (axes,) = results_of(records).curves_figure().axes
    mean_line, _rule_line = axes.lines
    (band,) = axes.collections

    np.testing.assert_allclose(mean_line.get_xydata(), [(1, 0.1), (2, 0.5), (3, 0.8)])
    assert np.ptp(band.get_paths()[0].vertices[:, 1]) == pytest.approx(1.0)
