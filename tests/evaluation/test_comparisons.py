"""A problem's own comparison: every method with every seed, in any number of processes, after any interruption."""

import pytest

from allocenv.core.comparison import Comparison, Run
from allocenv.core.rows import Column
from allocenv.evaluation.comparisons import compare
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables import markdown_table
from allocenv.utils.task_cache import ResultCache

RESULTS = Results(
    "toy",
    "a trace",
    "cost",
    (),
    {"good": "rule", "bad": "rule"},
    fingerprints={"trace": "ab12"},
    provenance={"command": "allocenv evaluate toy", "machine": "a machine"},
    columns=(Column("cost", "cost", 1), Column("share %", "share", 0, scale=100, interval=False)),
    note="Cheap is good.",
)


def run(name, seed, progress):
    progress(1.0)
    cost = {"good": 1.0, "bad": 3.0}[name] + seed
    return Run(cost, 5, {"cost": cost, "share": 0.5}, {"costs": [cost, cost]})


@pytest.mark.parametrize("processes", [1, 2])
def test_all_run_with_all_seeds_and_curves_are_kept_once(processes):
    rows = compare(Comparison(RESULTS, run), seed=3, seeds=2, processes=processes).rows
    assert [(row.method, row.seed, row.objective) for row in rows] == [
        ("good", 3, 4.0),
        ("good", 4, 5.0),
        ("bad", 3, 6.0),
        ("bad", 4, 7.0),
    ]
    assert [row.curves for row in rows] == [{"costs": [4.0, 4.0]}, {}, {"costs": [6.0, 6.0]}, {}]


def test_the_table_has_the_problems_columns_and_the_best_first():
    table = markdown_table(compare(Comparison(RESULTS, run), seeds=2))
    assert table.splitlines() == [
        "| method | cost | share % |",
        "| --- | ---: | ---: |",
        "| good | 1.5 ± 6.4 | 50 |",  # 12.706 / 2, by Student's t with one degree of freedom
        "| bad | 3.5 ± 6.4 | 50 |",
        "",
        "`allocenv evaluate toy`; a trace; 2 seeds, ± is half the 95 % interval; a machine. Cheap is good.",
    ]


def test_a_comparison_resumes_where_it_was_killed(tmp_path):
    begun = []

    def killed(name, seed, progress):
        begun.append(name)
        if len(begun) == 2:
            raise KeyboardInterrupt
        return run(name, seed, progress)

    cache = ResultCache(tmp_path, "key", lambda text: None)
    with pytest.raises(KeyboardInterrupt):
        compare(Comparison(RESULTS, killed), cache=cache)
    assert len(compare(Comparison(RESULTS, killed), cache=cache).rows) == 2
    assert begun == ["good", "bad", "bad"]
