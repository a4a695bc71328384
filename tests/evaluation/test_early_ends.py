"""A solver that ends before its time limit, by a proof or for lack of moves, has its results saved like any other."""

import pytest

import allocenv
from allocenv.evaluation.files.result_files import read_results


@pytest.mark.slow
@pytest.mark.parametrize(
    "params",
    [
        {"objective": "cpu:16"},
        {"objective": "empty"},
        {"objective": "empty", "goal": 0.9},
        {"objective": "balance"},
        {"objective": "pending"},
    ],
    ids=str,
)
def test_the_results_of_every_solver_of_a_tiny_cluster_are_saved(params, tmp_path, monkeypatch):
    monkeypatch.setattr("allocenv.evaluation.running.run.draw_pictures", lambda *arguments: [])  # saves time
    options = {"against": "all", "limit": 2, "seconds": 0.05, "n_pms": 4, "max_moves": 4}

    results = allocenv.evaluate("vm", out=tmp_path, progress=False, **options, **params)

    saved = read_results(tmp_path)
    assert "planner" in {row.method for row in saved.rows}
    assert [row.out_of_time for row in saved.rows] == [row.out_of_time for row in results.rows]
    assert not all(row.out_of_time for row in saved.rows)
