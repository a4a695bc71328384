"""Our 95% intervals hold the truth that often, and advice is wrong as rarely, in seeded simulations."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.stats import norm

from allocenv.core.instances import origin
from allocenv.core.reporting.rows import Row
from allocenv.evaluation.analysis.metrics import measure
from allocenv.evaluation.analysis.recommendation import recommend
from allocenv.evaluation.analysis.summary import best_rule, summarize
from allocenv.evaluation.results import Results
from allocenv.evaluation.suite.scoring import aggregates
from allocenv.evaluation.tables.sentences import describe_coverage

MIN_COVERAGE = 0.93
UNEQUAL_SIZES = [30, 1, 1, 1, 1]


def results_of(costs_by_method, sizes=None):
    rows = [
        Row(method, f"i{index}", 200.0, float(cost), -np.inf, 1, True, 0.1, 0.1, metrics={"watts": 2 * cost})
        for method, costs in costs_by_method.items()
        for index, cost in enumerate(costs)
    ]
    kinds = {
        name: "yours" if "mine" in name else "naive" if name == "naive" else "heuristic" for name in costs_by_method
    }
    rules = tuple(name for name in kinds if kinds[name] == "heuristic")
    results = Results("vm", "test", "cost", rows, kinds, naive="naive", rules=rules, origin=origin.SUPPLIED)
    if sizes is None:
        return results
    sources = np.repeat(np.arange(len(sizes)), sizes)
    return replace(results, sources={f"i{index}": f"day {source}" for index, source in enumerate(sources)})


def covers(interval, truth):
    return interval.low <= truth <= interval.high


@pytest.mark.slow
@pytest.mark.parametrize("sizes", [UNEQUAL_SIZES, [1, 1, 4, 4]])
def test_intervals_keep_their_level_with_sources_of_unequal_size(sizes):
    rng = np.random.default_rng(0)

    def noise():
        return np.repeat(rng.normal(size=len(sizes)), sizes) + 0.3 * rng.normal(size=sum(sizes))

    hits = []
    for _ in range(1_500):
        rule = 100 + noise()
        results = results_of({"naive": rule + 50 + 0.1 * noise(), "rule": rule, "mine": rule - 5 + noise()}, sizes)
        mine = next(summary for summary in summarize(results) if summary.method == "mine")
        watts = measure(results, "mine", "watts", "rule")
        estimates = [(mine.objective, 95), (mine.difference, -5), (mine.score, 1.1), (watts.difference, -10)]
        hits.append([covers(*estimate) for estimate in estimates])

    assert np.mean(hits, axis=0).min() >= MIN_COVERAGE, np.mean(hits, axis=0)


def test_copies_of_an_instance_change_no_figure():
    days = {
        "naive": np.array([150.0, 160, 170, 180, 190]),
        "rule": np.array([100.0, 110, 120, 130, 140]),
        "other_rule": np.array([95.0, 114, 124, 134, 144]),  # ahead only on the day that is copied
        "mine": np.array([90.0, 113, 124, 135, 146]),
    }
    once = results_of(days)
    copied = results_of({name: np.repeat(costs, UNEQUAL_SIZES) for name, costs in days.items()}, UNEQUAL_SIZES)

    assert best_rule(copied) == "rule"
    for summary, expected in zip(summarize(copied), summarize(once), strict=True):
        assert (summary.method, summary.tally, summary.verdict) == (expected.method, expected.tally, expected.verdict)
        for name in ("objective", "difference", "score", "win_rate", "gap", "gap_iqm", "best_fraction"):
            assert getattr(summary, name) == pytest.approx(getattr(expected, name)), name


@pytest.mark.slow
def test_the_best_of_ten_agents_that_equal_the_heuristic_is_rarely_recommended():
    rng = np.random.default_rng(0)
    names = ["rule", *(f"mine{index}" for index in range(10))]

    choices = [
        recommend(results_of({name: 100 + 9 * rng.normal(size=12) for name in names})).method for _ in range(400)
    ]

    assert np.mean([choice is not None and choice.kind == "yours" for choice in choices]) <= 0.04


def draw_sample(rng, over_seeds, over_instances, n_instances):
    """Return the scores of three seeds on tasks whose true score is 1, given the spreads on each task."""
    luck = rng.normal(size=(len(over_seeds), n_instances)) * over_instances * np.sqrt(n_instances)
    scores = 1 + rng.normal(size=(3, len(over_seeds))) * over_seeds + luck.mean(axis=1)
    draws = aggregates.resampled_means(luck - luck.mean(axis=1, keepdims=True), seed=0)
    return aggregates.ScoreSample(scores, scores + draws[:, None, :])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("over_seeds", "over_instances", "n_instances"),
    [
        ([0.05], 0.0, 20),
        ([0.05], 0.03, 20),
        ([0.005], 0.05, 4),
        ([0.05, 0.025], 0.0, 20),
        ([0.1, 0.06, *[0.02] * 10], 0.01, 20),
    ],
)
def test_the_benchmark_keeps_its_level_with_three_seeds(monkeypatch, over_seeds, over_instances, n_instances):
    monkeypatch.setattr(aggregates, "N_RESAMPLES", 250)
    rng = np.random.default_rng(0)

    samples = (draw_sample(rng, np.array(over_seeds), over_instances, n_instances) for _ in range(1_000))
    hits = [
        [covers(aggregates.mean_of_cut_scores(each), 1), covers(aggregates.iqm_of_scores(each), 1)] for each in samples
    ]

    assert np.mean(hits, axis=0).min() >= MIN_COVERAGE, np.mean(hits, axis=0)


@pytest.mark.slow
@pytest.mark.parametrize("n_tasks", [1, 12])
@pytest.mark.parametrize("lead", [0.0, 1.0, 3.0])
def test_the_probability_of_improvement_keeps_its_level_with_three_seeds(monkeypatch, n_tasks, lead):
    monkeypatch.setattr(aggregates, "N_RESAMPLES", 1)
    rng = np.random.default_rng(0)

    def sample(mean):
        scores = mean + rng.normal(size=(3, n_tasks))
        return aggregates.ScoreSample(scores, scores[None])

    intervals = [aggregates.probability_of_higher_score(sample(lead), sample(0)) for _ in range(1_000)]

    assert np.mean([covers(interval, norm.cdf(lead / np.sqrt(2))) for interval in intervals]) >= MIN_COVERAGE


def test_an_interval_over_the_seeds_of_one_instance_says_so():
    results = results_of({"rule": [3.0], "naive": [4.0]})
    results = replace(results, rows=[replace(row, seed=seed) for row in results.rows for seed in (0, 1)])

    assert describe_coverage([results]).endswith("over the seeds of a single instance.")
