"""The rule `linear`: where it is the best rule, and what the planner gains from it."""

import pytest

from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.evaluation.suite.anchors import baseline_objectives
from allocenv.evaluation.suite.task import TestSet
from allocenv.planner import run_portfolio
from allocenv.problems.registry import solvers_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.vm.problem import VMRescheduling


@pytest.mark.slow
@pytest.mark.parametrize(
    ("params", "best_rule"),
    [
        ({"source": "varied", "n_pms": 40, "max_moves": 10}, "linear"),
        ({"source": "pods", "objective": "cpu:4", "n_pms": 24, "max_moves": 12}, "linear"),
        ({"source": "gridlocked", "objective": "gpu:1", "n_pms": 60, "max_moves": 16}, "linear"),
        ({"n_pms": 40, "max_moves": 20}, "look_ahead"),
        ({"source": "pods", "n_pms": 20, "max_moves": 20}, "look_ahead"),
    ],
)
def test_the_rule_that_scores_one_is_the_better_one(params, best_rule):
    problem = VMRescheduling(**params)
    parts = TestSet(20, params, "validation").load("vm")

    means = {rule: baseline_objectives(parts, rule).mean() for rule in ("look_ahead", "linear")}

    assert min(means, key=means.get) == best_rule
    assert scale_methods(problem, with_rivals=False) == ("greedy", [best_rule])


@pytest.mark.parametrize("params", [{"observation": "plain"}, {"objective": "empty"}])
def test_there_is_no_such_rule_without_a_graph(params):
    assert "linear" not in solvers_of(VMRescheduling(source="varied", **params))


@pytest.mark.slow
def test_the_planner_frees_more_gpus_with_the_rule():
    problem = VMRescheduling(source="gridlocked", objective="gpu:1", n_pms=40, max_moves=20)
    portfolio = default_portfolio(problem)
    without_rule = {name: spec for name, spec in portfolio.items() if name != "linear"}

    def total_objective(solvers):
        results = [run_portfolio(problem, cluster, solvers, 0.09) for cluster in problem.validation_instances(16)]
        return sum(result.solution.objective for result in results)

    assert total_objective(portfolio) < total_objective(without_rule)
