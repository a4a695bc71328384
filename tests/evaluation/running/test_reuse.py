"""An evaluation reuses the baselines' earlier results, but never those of other instances, settings or code."""

import os
import sys
from pathlib import Path

import pytest

import allocenv
from allocenv.evaluation.running import reuse
from allocenv.utils.task_cache import ResultCache, trim_caches
from tests.support.processes import needs_fork

SHOP = """
import os
from dataclasses import dataclass
import allocenv
from tests.support.toy_problem import Toy

@dataclass(frozen=True)
class Shop(Toy):
    tax: float = 0.0

def search(problem, instance, options):
    with open("calls.txt", "a") as file:
        print(os.getpid(), file=file)
    with open("price.txt") as file:
        return allocenv.Solution.without_actions(float(file.read()) + options.rng.random(), "first")

solvers = {"search": allocenv.SolverSpec(search, "none")}
allocenv.register(allocenv.ProblemSpec(Shop, solvers=lambda problem: solvers))
"""


@pytest.fixture(autouse=True)
def _shop(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.delenv(reuse.SIZE_VARIABLE)
    monkeypatch.setattr(reuse, "user_cache_path", lambda *_, **__: tmp_path / "cache")

    Path("price.txt").write_text("1")
    Path("shop.py").write_text(SHOP)
    yield
    sys.modules.pop("shop", None)


def evaluate(**options):
    sys.modules.pop("shop", None)  # as in a new process
    Path("calls.txt").write_text("")
    return allocenv.evaluate("shop:Shop", **{"against": "search", "limit": 4} | options)


def callers():
    return Path("calls.txt").read_text().split()


def test_another_table_reuses_a_baseline_and_says_so():
    first = evaluate()
    n_calls = len(callers())

    second = evaluate(against="search,first_fit")

    assert len(callers()) == n_calls - 3  # one instance is checked
    assert [row.wall for row in second.rows if row.method == "search"] == [row.wall for row in first.rows]
    assert second.details["reused"] == ["search"]
    assert "reused" in str(second)


@pytest.mark.parametrize("change", [{"tax": 0.1}, {"seconds": 2.0}, {"seed": 1}, {"instances": "validation"}])
def test_other_settings_are_computed_again(change):
    evaluate()

    assert evaluate(**change).details["reused"] == []


@pytest.mark.parametrize(
    ("file", "text", "reused"),
    [
        ("shop.py", "# A comment." + SHOP, ["search"]),
        ("shop.py", SHOP.replace("first", "second"), []),
        ("price.txt", "2", []),
    ],
    ids=["comment", "code", "data"],
)
def test_an_edit_is_noticed(file, text, reused):
    evaluate()
    Path(file).write_text(text)

    assert evaluate().details["reused"] == reused


def test_more_instances_give_the_rows_of_a_fresh_evaluation(monkeypatch):
    def outcomes(limit):
        results = allocenv.evaluate("voting", against="index,random", limit=limit, questions=4)
        return [(row.method, row.instance, row.objective) for row in results.rows], results.details["reused"]

    outcomes(limit=3)
    rows, reused = outcomes(limit=6)
    monkeypatch.setenv(reuse.SIZE_VARIABLE, "0")

    assert reused == ["index", "random"]
    assert outcomes(limit=6) == (rows, [])


def test_a_cache_that_cannot_be_written_does_no_harm():
    Path("cache").write_text("a file in its place")

    assert len(evaluate().rows) == 4


def test_the_least_recently_used_results_make_room(tmp_path):
    caches = [ResultCache(tmp_path / "cache", digit * 16, print) for digit in "012"]
    for age, cache in enumerate(caches):
        cache.write({"task": "x" * 1000})
        os.utime(cache.folder, (1e9 - 10 * age,) * 2)
    caches[2].touch()

    trim_caches(tmp_path / "cache", max_bytes=2500)

    assert [bool(cache.read()) for cache in caches] == [True, False, True]


@needs_fork
def test_a_long_evaluation_uses_more_cores_unasked_but_a_users_object_stays_here(monkeypatch):
    monkeypatch.setattr("allocenv.utils.pool.usable_cores", lambda: 2)
    monkeypatch.setattr("allocenv.utils.pool.FORK_PATIENCE_SECONDS", 1e-12)
    own_pid = os.getpid()

    def agent(obs):
        assert os.getpid() == own_pid
        return obs["action_mask"].argmax()

    results = evaluate(agents=agent)

    assert len(set(callers())) > 1
    assert not any(row.traceback for row in results.rows)
