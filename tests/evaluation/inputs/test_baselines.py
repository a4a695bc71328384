"""Which baselines an evaluation shows, and of which kind they are."""

from dataclasses import dataclass

import pytest

import allocenv
from allocenv.core.reporting.report import Baselines, Report
from allocenv.evaluation import kinds
from allocenv.heuristics import GENERAL_SOLVERS
from tests.support.toy_problem import Toy

SOLVER = GENERAL_SOLVERS["first_fit"].solver
SOLVERS = {
    "best_rule": allocenv.SolverSpec(SOLVER, "quick"),
    "local_search": allocenv.SolverSpec(SOLVER, "anytime"),
    "oracle_peek": allocenv.SolverSpec(SOLVER, "none"),
}
MAIN_BASELINES = Baselines(naive="first_fit", rule="best_rule", search="local_search", pretrained="not_available")


@dataclass(frozen=True)
class ToyWithBaselines(Toy):
    """The toy problem with solvers, some of which are its main baselines."""

    fully_observable = True


allocenv.register(
    allocenv.ProblemSpec(
        ToyWithBaselines, solvers=lambda problem: SOLVERS, report=Report(baselines=lambda problem: MAIN_BASELINES)
    )
)


def evaluate(problem, agents=None, **options):
    return allocenv.evaluate(problem, agents, limit=1, seconds=0.01, **options)


def test_by_default_only_the_available_main_baselines_are_shown():
    results = evaluate(ToyWithBaselines())
    assert results.kinds == {"first_fit": kinds.NAIVE, "best_rule": kinds.HEURISTIC, "local_search": kinds.SEARCH}


def test_main_can_be_combined_with_other_names():
    results = evaluate(ToyWithBaselines(), against="main, oracle_peek, best_rule")

    assert list(results.kinds) == ["first_fit", "best_rule", "local_search", "oracle_peek"]
    assert results.kinds["oracle_peek"] == kinds.ORACLE


def test_all_shows_every_baseline():
    results = evaluate(ToyWithBaselines(), against="all")
    assert set(results.methods) == {*GENERAL_SOLVERS, *SOLVERS, "planner"}


def test_a_problem_that_names_no_main_baselines_shows_all_but_the_general_oracles():
    known_toy = type("Known", (Toy,), {"fully_observable": True})()

    assert set(evaluate(known_toy).methods) == {*GENERAL_SOLVERS, "planner"}
    assert set(evaluate(Toy()).methods) == {"random", "first_fit"}


def test_an_agent_with_the_name_of_a_baseline_keeps_it():
    results = evaluate(ToyWithBaselines(), {"best_rule": lambda obs: obs["action_mask"].argmax()}, against="best_rule")
    assert results.kinds == {"best_rule": kinds.YOURS, "built-in best_rule": kinds.HEURISTIC}


def test_a_misspelt_baseline_gets_a_suggestion():
    with pytest.raises(ValueError, match=r"got 'best_rul'.*did you mean `best_rule`"):
        evaluate(ToyWithBaselines(), against="best_rul")


def test_a_baseline_that_needs_other_problem_parameters_names_them():
    with pytest.raises(ValueError, match="no_prefetch cannot play where loop is closed, but it can where loop is open"):
        evaluate("storage", against="no_prefetch", max_requests=400)
    with pytest.raises(ValueError, match=r'linear works only if you set .*observation="full"'):
        evaluate("vm", against="linear", observation="plain", n_pms=4)


SMALL_CLUSTER = {"n_pms": 30, "max_moves": 10, "limit": 1}


def test_a_one_pass_rule_finishes_whatever_the_time_limit():
    hurried, unhurried = (
        allocenv.evaluate("vm", against="look_ahead", seconds=seconds, **SMALL_CLUSTER) for seconds in (1e-4, 10.0)
    )

    assert hurried.rows[0].objective == unhurried.rows[0].objective
    assert not hurried.to_pandas().out_of_time.any()


@pytest.mark.parametrize(("seconds", "is_cut_off"), [(1e-4, True), (10.0, False)])
def test_a_baseline_that_its_limit_stops_is_marked(seconds, is_cut_off):
    results = allocenv.evaluate("vm", against="filter_score,vector_packing", seconds=seconds, **SMALL_CLUSTER)
    assert results.to_pandas().out_of_time.tolist() == [is_cut_off] * 2


def test_a_tuned_linear_rule_is_a_rule():
    assert evaluate("missions", against="linear").kinds == {"linear": kinds.HEURISTIC}
