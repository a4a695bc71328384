"""The online example packs as the plain rules do, and reproduces the published baselines."""

import runpy

import numpy as np
import pytest

import allocenv
from allocenv.examples.bin_packing import BinPacking


def plain_packing(sizes, capacity, choose):
    """Return the number of bins that a rule uses. It chooses among the free rooms, of which the last is a new bin's."""
    rooms = []
    for size in sizes:
        fitting = [index for index, room in enumerate([*rooms, capacity]) if room >= size]
        chosen = choose(fitting, [*rooms, capacity], size)
        rooms += [capacity] * (chosen == len(rooms))
        rooms[chosen] -= size
    return len(rooms)


def squares_after(index, rooms, size):
    after = [room - size * (other == index) for other, room in enumerate(rooms)]
    return sum(after.count(room) ** 2 for room in set(after) if 0 < room < rooms[-1]), rooms[index]


PLAIN_RULES = {
    "first_fit": lambda fitting, rooms, size: fitting[0],
    "best_fit": lambda fitting, rooms, size: min(fitting, key=rooms.__getitem__),
    "sum_of_squares": lambda fitting, rooms, size: min(fitting, key=lambda index: squares_after(index, rooms, size)),
}


@pytest.mark.long
@pytest.mark.parametrize("distribution", ["uniform", "weibull"])
def test_the_rules_use_as_many_bins_as_with_a_place_for_each_bin(distribution):
    problem = BinPacking(n_items=60, distribution=distribution)
    results = allocenv.evaluate(problem, limit=6)

    assert results.warnings == {}
    assert allocenv.check_problem(problem, episodes=2) == []
    for name, rule in PLAIN_RULES.items():
        objectives = {row.instance: row.objective for row in results.rows if row.method == name}
        assert objectives == {label: plain_packing(*pair, rule) for label, pair in results.instance_by_label.items()}


@pytest.mark.slow
@pytest.mark.data
def test_first_fit_and_best_fit_have_the_published_excess_on_or3():
    results = allocenv.evaluate(
        BinPacking(), against="first_fit,best_fit", instances=allocenv.data_file("bin_packing/or3.txt")
    )

    assert (100 * results.to_pandas().excess).round(2).to_dict() == {"best_fit": 5.37, "first_fit": 5.74}


@pytest.mark.parametrize(
    "text", ["1 a 10 2 1 4", "1 a 10 2 1 4 11", "1 a 10 2 1 4 5 6", "2 a 10 2 1 4 5", "1 a 10 1 1 0.5"]
)
def test_a_file_that_is_cut_or_too_long_or_has_an_impossible_size_is_refused(text, tmp_path):
    (tmp_path / "items.txt").write_text(text)

    with pytest.raises(allocenv.UserError, match=r"items\.txt: "):
        allocenv.evaluate(BinPacking(), instances=tmp_path)


def test_a_view_that_does_not_know_the_end_is_the_same_in_a_longer_stream():
    problem = BinPacking(knows_the_end=False)
    short, long = (problem.view(problem.start((np.full(n_items, 30), 100))) for n_items in (5, 50))

    np.testing.assert_equal(vars(short), vars(long))


@pytest.mark.long
def test_the_serving_loop_packs_as_the_agent_does(tmp_path, monkeypatch, succeeds):
    pytest.importorskip("onnxruntime")
    monkeypatch.chdir(tmp_path)
    settings = {"n_items": 30, "train.total_steps": 1, "train.n_eval_episodes": 2, "train.figures": False}
    run = allocenv.train("allocenv.examples.bin_packing:BinPacking/cma_es", overrides=settings, progress=False)
    succeeds("export", "onnx", run, "--out", "packing.onnx")

    succeeds("export", "example", "serve_packing")
    script = runpy.run_path("serve_packing.py")
    sizes = np.random.default_rng(0).integers(20, 101, 500)

    results = allocenv.evaluate(BinPacking(), run, against=[], instances=[(sizes, script["CAPACITY"])])
    assert script["pack"](sizes, "packing.onnx") == results.rows[0].objective
