"""The baselines of a training run: the best rule and the exact solver, which are the same in every run."""

import numpy as np
import pytest

from allocenv import ProblemSpec, register
from allocenv.agents.training.baselines import BOUND, start_baselines
from allocenv.agents.training.validation import Validation
from allocenv.core.solving.solver import Solution, SolverSpec
from allocenv.problems.registry import make_problem
from tests.support.toy_problem import Toy
from tests.support.training import SMALL_PARAMS


def solution_with(objective, bound=-np.inf):
    """Return a solution whose actions differ from those of any solution with another objective."""
    return Solution(np.full((1, 2), int(100 * abs(objective)), np.int32), objective, bound)


def reaching(objective):
    """Return a solver that reaches this objective, unless its warm start is at least as good."""

    def solve(problem, instance, options):
        if options.start is not None and options.start.objective <= objective:
            return options.start
        return solution_with(objective)

    return solve


def improving_by(gain, bound=-np.inf):
    """Return a solver that lowers the objective of its warm start by `gain`."""
    return lambda problem, instance, options: solution_with(options.start.objective - gain, bound)


def final_baselines(validation, cache_folder=None):
    """Wait for the baselines, and return their objectives by name."""
    *while_waiting, baselines = start_baselines(validation, cache_folder)
    assert not any(waiting.metrics for waiting in while_waiting)
    return {name: metrics["objective"] for name, metrics in baselines.metrics.items()}


def baselines_with(solvers, cache_folder=None):
    class ToyWithSolvers(Toy):
        pass

    register(ProblemSpec(ToyWithSolvers, solvers=lambda problem: solvers))
    baselines = final_baselines(Validation(ToyWithSolvers(), 3), cache_folder)
    baselines.pop("random", None)  # the naive method
    return baselines


RULE = SolverSpec(reaching(-6.0), "quick")


def test_the_best_solver_of_each_kind_but_searches_becomes_a_baseline():
    solvers = {
        "weak": SolverSpec(reaching(-5.0), "quick"),
        "strong": RULE,
        "trained": SolverSpec(reaching(-5.5), "quick", learned=True),
        "search": SolverSpec(improving_by(1.0), "anytime"),
        "exact": SolverSpec(improving_by(3.0, bound=-9.0), "exact"),
        "without_a_role": SolverSpec(reaching(-99.0), "none"),
    }

    assert baselines_with(solvers) == {"strong": -6.0, "trained": -5.5, "exact": -9.0}


def test_a_quick_solver_that_stands_for_the_search_becomes_a_baseline():
    validation = Validation(make_problem("voting"), 2)

    assert set(final_baselines(validation)) == {"self_consistency", "index", "gittins"}


def test_an_exact_solver_is_shown_if_it_has_a_proof_and_otherwise_its_bound():
    with_a_gap = baselines_with({"rule": RULE, "exact": SolverSpec(improving_by(1.0, bound=-8.0), "exact")})
    without_a_gap = baselines_with({"rule": RULE, "exact": SolverSpec(improving_by(1.0, bound=-7.0), "exact")})

    assert with_a_gap == {"rule": -6.0, BOUND: -8.0}
    assert without_a_gap == {"rule": -6.0, "exact": -7.0}


def test_a_users_solver_runs_again_although_there_is_a_cache(tmp_path):
    file = tmp_path / "objective"
    solvers = {"rule": SolverSpec(lambda *arguments: solution_with(float(file.read_text())), "quick")}

    file.write_text("-6")
    assert baselines_with(solvers, tmp_path / "cache") == {"rule": -6.0}

    file.write_text("-7")
    assert baselines_with(solvers, tmp_path / "cache") == {"rule": -7.0}


@pytest.mark.slow
@pytest.mark.parametrize("name", SMALL_PARAMS)
def test_every_problem_has_reproducible_baselines(name):
    validation = Validation(make_problem(name, **SMALL_PARAMS[name]), 1)

    baselines = final_baselines(validation)

    assert baselines
    assert np.isfinite(list(baselines.values())).all()
    assert final_baselines(validation) == baselines


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "params", "naive", "rule"),
    [
        ("vm", {"n_pms": 10, "max_moves": 4}, "greedy", "look_ahead"),
        ("storage", {"mode": "placement", "source": "like_rsrch_0"}, "slow_only", "frequency"),  # a rival wins here
    ],
)
def test_the_naive_method_and_only_the_strongest_rule_are_baselines(name, params, naive, rule):
    baselines = final_baselines(Validation(make_problem(name, **params), 3))

    assert list(baselines)[:2] == [naive, rule]
    assert baselines.keys().isdisjoint({"filter_score", "lru_p05"})


def test_the_naive_method_scores_0_and_the_best_rule_1():
    validation = Validation(make_problem("budget", **SMALL_PARAMS["budget"]), 20)
    *_, baselines = start_baselines(validation)

    assert baselines.metrics["equal_8"]["score"] == 0
    assert baselines.metrics["value_per_token"]["score"] == 1
