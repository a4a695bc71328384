"""A problem's own comparison runs every method with every seed, in any number of processes, and can be resumed."""

from dataclasses import replace

import pytest

from allocenv.core.reporting.comparison import Comparison, MethodResult
from allocenv.core.reporting.rows import Column
from allocenv.evaluation.running.collecting import compare
from allocenv.evaluation.tables.text import markdown_table
from allocenv.utils.processes.task_cache import ResultCache

COST_AT_SEED_0 = {"good": 1.0, "bad": 3.0}


def run_method(name, seed, progress):
    progress(1.0)
    cost = COST_AT_SEED_0[name] + seed
    return MethodResult(
        objective=cost, decisions=5, metrics={"cost": cost, "share": cost / 10}, curves={"costs": [cost, cost]}
    )


COMPARISON = Comparison(
    problem="toy",
    data="a trace",
    origin="synthetic data",
    fingerprints={"trace": "ab12"},
    objective="cost",
    kinds={"good": "rule", "bad": "naive"},
    naive="bad",
    rule="good",
    columns=(Column("cost", "cost", digits=1), Column("share %", "share", digits=0, scale=100, interval=False)),
    note="Cheap is good.",
    details={},
    run=run_method,
)


@pytest.mark.parametrize("processes", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_every_method_runs_with_every_seed_and_only_the_first_keeps_its_curves(processes):
    rows = compare(COMPARISON, seed=3, seeds=2, processes=processes).rows

    assert [(row.method, row.seed, row.objective) for row in rows] == [
        ("good", 3, 4.0),
        ("good", 4, 5.0),
        ("bad", 3, 6.0),
        ("bad", 4, 7.0),
    ]
    assert [row.curves for row in rows] == [{"costs": [4.0, 4.0]}, {}, {"costs": [6.0, 6.0]}, {}]


def test_the_table_has_the_problems_columns_and_the_best_method_first():
    results = compare(COMPARISON, seeds=2)
    results = replace(results, provenance={"command": "allocenv evaluate toy", "machine": "a machine"})

    header, _, good, bad, _, footer = markdown_table(results).splitlines()

    # Both seeds have the same difference. That is a single measurement, which gets no verdict.
    assert header.endswith("| difference to good | time (s) | cost | share % |")
    assert good.startswith("| good | heuristic |")
    assert good.endswith("| 1.5 ± 6.4 | 15 |")  # 12.706 / 2, by Student's t with one degree of freedom
    assert bad.endswith("| 3.5 ± 6.4 | 35 |")
    assert footer.startswith(
        "`allocenv evaluate toy`; a trace; 1 instance, 2 seeds; cost, lower is better; synthetic data; a machine."
    )
    assert footer.endswith("Cheap is good.")


def test_an_interrupted_comparison_repeats_only_the_unfinished_run(tmp_path):
    started = []

    def interrupt_the_second_run(name, seed, progress):
        started.append(name)
        if len(started) == 2:
            raise KeyboardInterrupt
        return run_method(name, seed, progress)

    comparison = replace(COMPARISON, run=interrupt_the_second_run)
    cache = ResultCache(tmp_path, "key", lambda message: None)

    with pytest.raises(KeyboardInterrupt):
        compare(comparison, cache=cache)
    results = compare(comparison, cache=cache)

    assert len(results.rows) == 2
    assert started == ["good", "bad", "bad"]
