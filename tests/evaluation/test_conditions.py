"""A result belongs to the rules that made it: after any change, no command shows what a fresh evaluation would not."""

import importlib
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.evaluation.files.result_files import read_results, write_results
from allocenv.playing.shards import SIZE_VARIABLE
from allocenv.problems import dependencies
from tests.support.training import SHORT_TRAINING, SMALL_PARAMS

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli", "result_cache")]

MODULE = """
from dataclasses import dataclass
from pathlib import Path

import allocenv

@dataclass(frozen=True)
class Priced(allocenv.PROBLEMS["{problem}"]):
    weight: float = 1.0

    def added_cost(self, s):
        return {factor} * self.weight * float(Path("price.txt").read_text())
"""

PINNED = """
class Pinned(allocenv.PROBLEMS["vm"]):
    def forbidden(self, s):
        return (s.vm_cores >= 8)[:, None]
"""

#: For each problem, another value of a parameter that changes its results.
OTHER_PARAMS = {
    "vm": {"n_pms": 5},
    "storage": {"max_requests": 300},
    "task": {"n_tasks": 4},
    "missions": {"n_tasks": 5},
    "budget": {"passes": 1.0},
    "budget/rounds": {"updates": 2},
    "voting": {"budget": 3},
}
WITH_RULES = ["vm", "storage", "task", "budget"]


@pytest.fixture(autouse=True)
def _own_modules(monkeypatch, tmp_path):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)  # edits within a second would go unnoticed
    monkeypatch.setattr(dependencies, "is_edited_since_import", lambda: False)
    yield
    sys.modules.pop("priced", None)


def write_rules(problem="vm", factor=1.0, price=1.0, ending=""):
    """Write the user's files, and return their class as a new process would import it."""
    Path("priced.py").write_text(MODULE.format(problem=problem, factor=factor) + ending)
    Path("price.txt").write_text(str(price))
    sys.modules.pop("priced", None)
    importlib.invalidate_caches()
    return importlib.import_module("priced").Priced


def evaluate(problem, *agents, **options):
    return allocenv.evaluate(problem, *agents, **{"against": "naive", "limit": 2, "progress": False} | options)


def figures(results):
    return {(row.method, row.instance): row.objective for row in results.rows}


def train(problem, params):
    overrides = SHORT_TRAINING | params
    return allocenv.train(f"{problem}/maskable_ppo", overrides=overrides, progress=False).best.folder


@pytest.mark.parametrize("is_object", [False, True])
@pytest.mark.parametrize("problem", allocenv.PROBLEMS)
def test_after_another_parameter_nothing_is_reused_or_joined(problem, is_object, monkeypatch):
    def evaluation(params):
        return evaluate(allocenv.make_problem(problem, **params)) if is_object else evaluate(problem, params=params)

    before, after = map(evaluation, [SMALL_PARAMS[problem], SMALL_PARAMS[problem] | OTHER_PARAMS[problem]])
    monkeypatch.setenv(SIZE_VARIABLE, "0")

    assert figures(after) == figures(evaluation(SMALL_PARAMS[problem] | OTHER_PARAMS[problem])) != figures(before)
    assert len(allocenv.compare([before, after]).evaluations) == 2


@pytest.mark.parametrize("change", ["factor", "price"])
@pytest.mark.parametrize("problem", WITH_RULES)
def test_after_an_edit_to_a_hook_or_its_file_the_runs_show_only_todays_figures(problem, change):
    write_rules(problem)
    train("priced:Priced", SMALL_PARAMS[problem])
    before = evaluate("runs", limit=3, save=True)

    write_rules(problem, **{change: np.random.default_rng(0).uniform(2, 3)})
    after = evaluate("runs", against=[], save=True)  # smaller, and without a baseline that would show the edit

    (shown,) = allocenv.compare("runs").evaluations
    assert figures(shown.results) == figures(after) == figures(evaluate("runs", against=[]))
    assert not figures(after).items() & figures(before).items()


@pytest.mark.parametrize("is_object", [False, True])
@pytest.mark.parametrize("change", ["factor", "price"])
@pytest.mark.parametrize("problem", WITH_RULES)
def test_evaluations_under_other_rules_share_no_table(problem, change, is_object):
    def evaluation(rules, params, **options):
        if is_object:
            return evaluate(rules(**SMALL_PARAMS[problem] | params), **options)
        return evaluate("priced:Priced", params=SMALL_PARAMS[problem] | params, **options)

    (parameter,) = OTHER_PARAMS[problem]
    rules = write_rules(problem)
    first, unedited = evaluation(rules, {}, out="1"), evaluation(rules, OTHER_PARAMS[problem])
    rules = write_rules(problem, **{change: 2.0})
    second, edited = evaluation(rules, {}, against="heuristic", out="2"), evaluation(rules, OTHER_PARAMS[problem])

    assert first.problem.endswith("Priced")
    assert [each.results.problem for each in allocenv.compare(["1", "2"]).evaluations] == [
        f"{first.problem} [earlier rules]",
        second.problem,
    ]
    assert len(allocenv.compare([first, unedited], by=parameter).series.evaluations) == 2
    with pytest.raises(allocenv.UserError, match="also differ in the rules"):
        allocenv.compare([first, edited], by=parameter)


def test_a_comment_or_a_further_class_in_the_file_changes_no_rules():
    write_rules()
    first = evaluate("priced:Priced", params=SMALL_PARAMS["vm"])
    write_rules(ending="# a variant\nclass Variant(Priced):\n    pass\n")

    second = evaluate("priced:Priced", params=SMALL_PARAMS["vm"], against="heuristic")

    assert len(allocenv.compare([first, second]).evaluations) == 1


def column(n_pms, **options):
    return evaluate("vm", **{"against": "greedy,annealing", "seconds": 0.001, "n_pms": n_pms, "max_moves": 2} | options)


@pytest.mark.parametrize(
    ("options", "difference"),
    [
        ({"seconds": 0.002}, r"the time limit \(0.001 s and 0.002 s\)"),
        ({"instances": "validation"}, r"instances \(test-v\d+ and validation-v\d+\)"),
        ({"max_moves": 3}, r"max_moves \(2 and 3\).* --by n_pms,max_moves"),
    ],
)
def test_columns_differ_only_in_their_parameter_unless_an_earlier_version_has_stored_them(options, difference):
    columns = [column(4), column(5, **options)]

    with pytest.raises(allocenv.UserError, match=f"also differ in {difference}"):
        allocenv.compare(columns, by="n_pms")
    assert allocenv.compare([replace(each, identity=None) for each in columns], by="n_pms").series is not None


def test_a_second_parameter_may_vary_on_request():
    comparison = allocenv.compare([column(4), column(5, max_moves=3)], by="n_pms,max_moves")

    assert "max_moves differs too: it is 2 and 3." in repr(comparison)


def test_the_parameters_of_an_instance_set_follow_from_it():
    sets = [evaluate("vm", instances=name, limit=1) for name in ("odd", "pods")]

    assert sets[0].params != sets[1].params
    assert len(allocenv.compare(sets, by="instances").series.evaluations) == 2


def test_time_limits_are_told_apart_by_their_titles_and_a_table_without_one_joins_any():
    evaluations = [column(4), column(4, seconds=0.002), column(4, against="look_ahead", seconds=5)]

    first, second = (each.results for each in allocenv.compare(evaluations).evaluations)

    assert (first.problem, second.problem) == ("vm [0.001 s]", "vm [0.002 s]")
    assert "look_ahead" in first.methods


def test_the_identity_is_stored():
    results = evaluate(write_rules()(**SMALL_PARAMS["vm"]))

    write_results(results, Path("saved"))

    assert len(results.identity.probes) == 3
    assert read_results(Path("saved")).identity == results.identity


@pytest.fixture
def run_with_rules(succeeds):
    write_rules(ending=PINNED)
    succeeds("data", "generate", "vm", "--machines", 6, "--out", "cluster.json")
    return train("priced:Pinned", SMALL_PARAMS["vm"])


def test_whatever_would_ignore_a_runs_rules_refuses_it(run_with_rules, succeeds, fails, cli):
    succeeds("export", "weights", run_with_rules, "--name", "mine", "--out", "weights")

    for agent in (run_with_rules, "weights/mine.safetensors"):
        for command in ("plan vm --input cluster.json --agent", "watch vm --set n_pms=4 --agent", "train vm --init"):
            assert "under the rules of priced:Pinned" in fails(*command.split(), agent)

    (record,) = allocenv.benchmark(agents={"mine": run_with_rules}, tasks="vm-chunks", quick=True).records
    assert not record.scores
    assert "under the rules of priced:Pinned" in str(record.errors)
    assert "under the rules of priced:Pinned" in " ".join(repr(evaluate("vm", run_with_rules, n_pms=4)).split())


def test_a_class_with_rules_takes_the_run(run_with_rules, succeeds):
    succeeds("watch", run_with_rules)
    settings = SHORT_TRAINING | SMALL_PARAMS["vm"]

    tuned = allocenv.train("priced:Pinned/maskable_ppo", init=run_with_rules, overrides=settings, progress=False)

    assert tuned.best.config.init is not None
