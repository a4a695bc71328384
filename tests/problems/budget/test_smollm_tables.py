"""The page shows the stored runs of benchmarks/smollm, with paired differences."""

import pytest

from benchmarks.pages.marks import page_of
from benchmarks.smollm import forecast, report
from benchmarks.smollm.runs import DELETED_METHODS, LOW_RATE, MAIN_RATE, METHODS_BY_RATE, Outcome, Run
from benchmarks.smollm.samplers import METHODS


def test_the_page_shows_the_stored_runs():
    for name, table in (report.tables() | {forecast.TABLE_NAME: forecast.table()}).items():
        assert table in page_of(name).read_text(encoding="utf-8")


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


def test_differences_are_paired_over_the_seeds_that_all_methods_have():
    outcomes = {
        Run(method, LOW_RATE, seed): Outcome([seed / 10 + index * (10 + seed) / 1000], [0.0], 0.0, 0.0, 0.0)
        for seed in range(4)
        for index, method in enumerate(METHODS_BY_RATE[LOW_RATE])
    }
    del outcomes[Run("allocator", LOW_RATE, 3)]
    comparison = report.Comparison(outcomes, LOW_RATE)

    assert comparison.seeds == [0, 1, 2]
    assert comparison.difference("equal_8", "equal_3", report.ACCURACIES["final greedy"]) == "9.9% ± 2.2 worse"
