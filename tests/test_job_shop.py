"""The worked example makes valid schedules, and its heuristics keep their results."""

import itertools

import numpy as np
import pytest

import allocenv
from allocenv.examples.job_shop import RULES, JobShop
from tests.support.notes import words


def checked_makespan(times, ends):
    """Return the makespan of a schedule, in which each operation must run once, in order, and alone on its machine."""
    scheduled = np.argwhere(ends)
    assert scheduled[:, :2].tolist() == np.argwhere(times.any(axis=2)).tolist()

    spans = [(job, machine, ends[job, op, machine], times[job, op, machine]) for job, op, machine in scheduled]
    assert all(0 < time <= end for _, _, end, time in spans)
    for (job, machine, end, time), (job_2, machine_2, end_2, time_2) in itertools.combinations(spans, 2):
        assert job != job_2 or end <= end_2 - time_2
        assert machine != machine_2 or end <= end_2 - time_2 or end_2 <= end - time
    return ends.max()


@pytest.mark.slow
def test_the_cost_is_the_makespan_of_a_valid_schedule():
    rng = np.random.default_rng(0)
    shops = {str(size): JobShop(*size).sample_instance(rng) for size in [(1, 1), (2, 7), (12, 2), (10, 5)]}

    results = allocenv.evaluate(JobShop(), instances=shops)

    assert allocenv.check_problem(JobShop(4, 3), episodes=4) == []
    for row in results.final().rows:
        shop = results.final_state(row.method, row.instance)
        assert row.objective == checked_makespan(shops[row.instance], shop.ends)


def test_a_file_is_read(tmp_path):
    (tmp_path / "shop.fjs").write_text("2\t2\t1.3\n 2  1 2 7  2 1 3 2 4 \n1 1 1 5\n\n")

    assert JobShop().read_instance(tmp_path / "shop.fjs").tolist() == [[[0, 7], [3, 4]], [[5, 0], [0, 0]]]


def test_a_folder_with_both_kinds_of_file_is_evaluated_and_its_other_files_are_named(tmp_path):
    (tmp_path / "a.fjs").write_text("1 2 1\n1 1 2 7\n")
    (tmp_path / "b.txt").write_text("1 2\n1 5 0 3\n")
    (tmp_path / "solve.sh").write_text("")

    results = allocenv.evaluate(JobShop(), instances=tmp_path, against="random", progress=False)

    assert [row.objective for row in results.rows] == [7, 8]
    assert "Not read as data: solve.sh." in words(results.notes)


@pytest.mark.slow
@pytest.mark.data
def test_the_heuristics_have_their_known_makespans_on_brandimarte():
    table = allocenv.evaluate(JobShop(), instances=allocenv.data_file("job_shop/brandimarte")).to_pandas()

    textbook = {"shortest_time": 239.6, "fifo": 201.8, "most_operations": 199.3, "most_work": 196.5}
    assert table.objective[list(RULES)].round(1).to_dict() == textbook | {"four_terms": 182.0, "may_wait": 181.0}
    assert round(100 * table.gap["may_wait"], 1) == 9.7


def test_a_classical_shop_is_read_in_the_layout_of_the_or_library(tmp_path):
    (tmp_path / "shop.txt").write_text("# a comment\n2 2\n1 7 0 3\n0 5 1 4\n")

    assert JobShop().read_instance(tmp_path / "shop.txt").tolist() == [[[0, 7], [3, 0]], [[5, 0], [0, 4]]]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        *((f"1 2 1\n{line}", "job 1") for line in ["1 1 0 5", "1 1 3 5", "2 1 1 0 1 2 5", "2 1 1 5", "1 1 1"]),
        ("1 2 1\n2 0 1 2 5", "job 1"),
        ("1 2 1\n1 1 1 5 9", r"job 1: expected 1 operations, and then found \[9\]"),
        ("2 2 1\n1 1 1 5", "expected a line for each of 2 jobs, found 1"),
        ("Nb of jobs, Nb of Machines\n1 2", "expected the numbers of jobs and machines"),
        ("", "expected the numbers of jobs and machines"),
    ],
)
def test_a_file_that_is_no_whole_shop_is_refused_by_its_name(text, message, tmp_path):
    (tmp_path / "shop.fjs").write_text(text)

    with pytest.raises(allocenv.UserError, match=rf"shop\.fjs: {message}"):
        allocenv.evaluate(JobShop(), instances=tmp_path)


def test_a_machine_may_wait_for_a_job():
    problem = JobShop()
    shop = problem.start(np.array([[[1, 0], [0, 1]], [[0, 9], [0, 0]]]))
    problem.decide(shop, 0, 0)

    view = problem.view(shop)

    assert view.legal[:, 1].all()
    assert view.pairs["delay"][:, 1].tolist() == [1 / 9, 0]
