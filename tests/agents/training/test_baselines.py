"""The baselines of a training run: the best rule and the exact solver, which are the same in every run."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv import ProblemSpec, register
from allocenv.agents.training.baselines import BOUND, start_baselines
from allocenv.agents.training.validation import Validation
from allocenv.core.solving.solver import Solution, SolverSpec
from allocenv.heuristics import GENERAL_SOLVERS
from allocenv.problems.registry import make_problem
from tests.support.toy_problem import Toy
from tests.support.training import SMALL_PARAMS


class Priced(Toy):
    """The objective is minus the sum of the placed items' values, 1, 2 and 4. So a plan can reach any from 0 to -7."""

    def sample_instance(self, rng):
        return np.array([3, rng.integers(1, 1000)])

    def cost(self, state, row):
        return -float((state.bin_of[row] >= 0) @ [1, 2, 4])


def solution_with(objective, bound=-np.inf):
    return Solution([(item, 0) for item in range(3) if int(-objective) >> item & 1], objective, bound)


def reaching(objective):
    return lambda problem, instance, options: solution_with(objective)


def improving_by(gain, bound=-np.inf):
    """Return a solver that lowers the objective of its warm start by `gain`."""
    return lambda problem, instance, options: solution_with(options.start.objective - gain, bound)


def final_baselines(validation, cache_folder=None):
    """Wait for the baselines, and return their objectives by name."""
    *while_waiting, baselines = start_baselines(validation, cache_folder)
    assert not any(waiting.metrics for waiting in while_waiting)
    return {name: metrics["objective"] for name, metrics in baselines.metrics.items()}


def baselines_with(solvers, cache_folder=None):
    class WithSolvers(Priced):
        pass

    general = dict.fromkeys(GENERAL_SOLVERS, SolverSpec(reaching(-1.0), "none"))  # they would all find the optimum
    register(ProblemSpec(WithSolvers, solvers=lambda problem: general | solvers))
    baselines = final_baselines(Validation(WithSolvers(), 3), cache_folder)
    baselines.pop("random")  # the naive method
    return baselines


RULE = SolverSpec(reaching(-4.0), "quick")


def test_the_best_solver_of_each_kind_but_searches_becomes_a_baseline():
    solvers = {
        "weak": SolverSpec(reaching(-2.0), "quick"),
        "strong": RULE,
        "trained": SolverSpec(reaching(-3.0), "quick", learned=True),
        "search": SolverSpec(improving_by(1.0), "anytime"),
        "exact": SolverSpec(improving_by(2.0, bound=-6.0), "exact"),
        "without_a_role": SolverSpec(reaching(-7.0), "none"),
    }

    assert baselines_with(solvers) == {"strong": -4.0, "trained": -3.0, "exact": -6.0}


def test_a_baseline_is_what_its_plan_earns_and_an_illegal_plan_gives_none():
    boasting = SolverSpec(lambda *arguments: replace(solution_with(-2.0), objective=-7.0), "quick")
    illegal = SolverSpec(lambda *arguments: Solution([(2, 0), (2, 0)], -8.0), "quick")

    assert baselines_with({"boasting": boasting, "illegal": illegal}) == {"boasting": -2.0}


def test_a_quick_solver_that_stands_for_the_search_becomes_a_baseline():
    validation = Validation(make_problem("voting"), 2)

    assert set(final_baselines(validation)) == {"self_consistency", "index", "gittins"}


def test_an_exact_solver_is_shown_if_it_has_a_proof_and_otherwise_its_bound():
    with_a_gap = baselines_with({"rule": RULE, "exact": SolverSpec(improving_by(1.0, bound=-6.0), "exact")})
    without_a_gap = baselines_with({"rule": RULE, "exact": SolverSpec(improving_by(1.0, bound=-5.0), "exact")})

    assert with_a_gap == {"rule": -4.0, BOUND: -6.0}
    assert without_a_gap == {"rule": -4.0, "exact": -5.0}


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
