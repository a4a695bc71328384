"""The stored runs of benchmarks/smollm, their simulation, and their paired differences."""

import numpy as np
import pytest

import allocenv
from allocenv.core.reporting.statistics import difference_interval
from benchmarks.smollm import forecast, report, trials
from benchmarks.smollm.runs import (
    DELETED_METHODS,
    LOW_RATE,
    MAIN_RATE,
    METHODS_BY_RATE,
    STORED_RUNS,
    Outcome,
    Run,
    read_runs,
)
from benchmarks.smollm.samplers import METHODS
from tests.support.own_sampler import write_page_sampler


def test_every_method_that_can_run_has_stored_runs_and_only_the_deleted_ones_cannot():
    assert set(METHODS_BY_RATE[MAIN_RATE]) == {*METHODS, *DELETED_METHODS}


def test_the_simulation_ranks_the_methods_as_real_training_does():
    gains = forecast.stored_gains()

    assert set(gains) == set(METHODS)
    assert forecast.rank_correlation(gains) >= 0.8


@pytest.mark.slow
def test_the_stored_simulation_can_be_repeated():
    first_objectives = {method: objectives[:1] for method, objectives in forecast.stored_simulation().items()}

    assert forecast.simulate(n_instances=1) == first_objectives


@pytest.mark.slow
def test_the_pages_example_loses_heavily_in_the_simulation_and_on_the_real_model(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    write_page_sampler()
    name = "my_method:SkipSolved"

    rows = allocenv.evaluate("budget/rounds", {name: name}, against=[], limit=forecast.N_INSTANCES).rows
    objectives = np.array([-row.objective for row in rows])
    simulated = difference_interval(objectives - forecast.stored_simulation()[report.REFERENCE])
    real = report.Comparison(read_runs(STORED_RUNS), MAIN_RATE, (name, report.REFERENCE)).gain(name)

    assert max(simulated.high, real.high) < -5


DIFFERS = pytest.mark.xfail(raises=AssertionError, strict=True, reason="forecast as -0.2, but simulates as -0.4")
SAMPLERS = [pytest.param(each, marks=DIFFERS) if each is trials.RestSolved else each for each in trials.FORECASTS]


@pytest.mark.slow
@pytest.mark.parametrize("sampler", SAMPLERS, ids=lambda sampler: sampler.__name__)
def test_the_simulation_still_gives_each_forecast(sampler):
    limit = trials.N_FORECAST_INSTANCES
    rows = allocenv.evaluate("budget/rounds", {"trial": sampler}, against=[], limit=limit).rows
    usual = forecast.stored_simulation()[report.REFERENCE][:limit]

    gain = difference_interval(-np.array([row.objective for row in rows]) - usual)

    # Seven of the forecasts were made on as many other runs, so the errors of two samples add up.
    assert gain.mean == pytest.approx(trials.FORECASTS[sampler].points, abs=np.sqrt(2) * gain.margin)


def test_differences_are_paired_over_the_seeds_that_all_methods_have():
    outcomes = {
        Run(method, LOW_RATE, seed): Outcome([seed / 10 + index * (10 + seed) / 1000], [0.0], 0.0, 0.0, 0.0)
        for seed in range(4)
        for index, method in enumerate(METHODS_BY_RATE[LOW_RATE])
    }
    del outcomes[Run("value_per_token", LOW_RATE, 3)]
    comparison = report.Comparison(outcomes, LOW_RATE)

    assert comparison.seeds == [0, 1, 2]
    assert comparison.difference("equal_8", "equal_3", report.ACCURACIES["final greedy"]) == "9.9% ± 2.2 worse"
