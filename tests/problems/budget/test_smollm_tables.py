"""The page shows the stored runs of benchmarks/smollm, with paired differences."""

from benchmarks.pages.marks import page_of
from benchmarks.smollm import report
from benchmarks.smollm.runs import LOW_RATE, METHODS_BY_RATE, Outcome, Run


def test_the_page_shows_the_stored_runs():
    for name, table in report.tables().items():
        assert table in page_of(name).read_text(encoding="utf-8")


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
