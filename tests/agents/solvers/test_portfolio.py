"""The pretrained VM agent on clusters that it has not seen, and as a starting point for the planner."""

import json

import numpy as np
import pytest
from typer.testing import CliRunner

import allocenv
from allocenv.agents.solvers.portfolio import default_portfolio, portfolio_with
from allocenv.cli.app import app
from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import SolverOptions
from allocenv.evaluation.tables.sentences import cautions
from allocenv.planner import run_portfolio
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.readers.bytedance import write_bytedance


def first_problem(set_name, **params):
    _, cluster = next(VMRescheduling().instance_set(set_name))
    return VMRescheduling.on(cluster, **params), cluster


@pytest.mark.slow
@pytest.mark.parametrize("set_name", ["odd", "pods"])
def test_the_pretrained_agent_gains_nearly_as_much_on_greedy_as_the_best_rule(set_name):
    results = allocenv.evaluate("vm", instances=set_name, against="two_stage,look_ahead,greedy", limit=8)
    objectives = results.to_pandas().objective
    gains = objectives["greedy"] - objectives

    assert max(objectives["two_stage"], objectives["look_ahead"]) < 0.4 * objectives["greedy"]
    assert gains["two_stage"] > 0.9 * gains["look_ahead"]


@pytest.mark.slow
def test_the_planner_is_no_worse_than_its_starts_where_the_exact_model_is_too_large():
    problem, cluster = first_problem("pods", objective="cpu:4")
    portfolio = default_portfolio(problem)
    options = SolverOptions(0.5, np.random.default_rng(0))

    with counted():
        alone = {
            name: portfolio[name].solver(problem, cluster, options) for name in portfolio if name != "ruin_recreate"
        }
        result = run_portfolio(problem, cluster, portfolio, seconds=0.5)

    assert result.solution.objective <= min(alone["vmr2l"].objective, alone["look_ahead"].objective)
    assert result.solution.objective < 0.5 * alone["greedy"].objective
    assert alone["exact"].bound == -np.inf
    assert result.seconds > 0.45  # the time that the exact solver left went to the search


def test_a_quick_proof_makes_the_starts_unnecessary():
    problem, cluster = first_problem("test")
    with counted():
        result = run_portfolio(problem, cluster, default_portfolio(problem), seconds=5.0)

    assert result.proven
    assert [name for _, name, _ in result.history] == ["greedy", "exact"]


@pytest.mark.parametrize("objective", ["empty", "balance", "cpu:32x2"])
def test_the_planner_leaves_out_the_agent_on_objectives_that_it_does_not_cover(objective):
    assert not any(spec.learned for spec in default_portfolio(VMRescheduling(objective=objective)).values())


@pytest.mark.slow
@pytest.mark.parametrize(("objective", "is_covered"), [("cpu:8", True), ("empty", False)])
def test_an_evaluation_says_when_an_agent_was_trained_for_another_objective(objective, is_covered):
    results = allocenv.evaluate(
        "vm", {"mine": "vm_vmr2l"}, against="vmr2l", limit=1, seconds=0.01, n_pms=6, objective=objective
    )
    notes = [note for note in cautions(results) if "another objective (fragment rate)" in note.text]
    assert [note.text.partition(" was ")[0] for note in notes] == ([] if is_covered else ["mine", "vmr2l"])


@pytest.mark.slow
def test_that_caution_calls_a_gain_by_its_name():
    class Taxed(allocenv.PROBLEMS["task"]):
        def added_cost(self, s):
            return 0.0

    results = allocenv.evaluate(Taxed(), against="pretrained", limit=1)
    assert any("another objective (net value earned)" in note.text for note in cautions(results))


def test_an_evaluation_counts_the_price_of_moves():
    free, priced = (
        allocenv.evaluate("vm", against="random", limit=2, n_pms=6, max_moves=3, move_price=price) for price in (0, 0.4)
    )

    assert "price of moves" in str(priced)
    assert (priced.to_pandas()["objective"] > free.to_pandas()["objective"]).all()


@pytest.mark.slow
def test_an_agent_that_cannot_finish_in_time_leaves_time_for_the_rules():
    problem, cluster = first_problem("pods", objective="cpu:4")
    portfolio = portfolio_with(allocenv.load("vm_two_stage"), problem)
    by_rule = portfolio["look_ahead"].solver(problem, cluster, SolverOptions(np.inf, np.random.default_rng(0)))

    result = run_portfolio(problem, cluster, portfolio, seconds=0.15)

    assert result.solution.objective <= by_rule.objective


def test_an_agent_that_does_not_fit_is_reported_and_left_out(caplog):
    assert (
        portfolio_with(allocenv.load("task_two_stage"), VMRescheduling()).keys()
        == default_portfolio(VMRescheduling()).keys()
    )
    assert "Planning without the agent. task_two_stage" in caplog.text


@pytest.mark.slow
def test_plan_vm_starts_from_the_given_agent(tmp_path, monkeypatch):
    _, cluster = first_problem("test")
    snapshot = tmp_path / "cluster.json"
    snapshot.write_text(write_bytedance(cluster))
    arguments = f"plan vm --input {snapshot} --out {tmp_path} --max-moves 20 --seconds 0.3 --agent vm_two_stage"

    # Without other solvers, any plan is the agent's.
    monkeypatch.setattr("allocenv.agents.solvers.portfolio._default_solvers", lambda problem: {})
    with counted():
        outcome = CliRunner().invoke(app, arguments.split())

    assert outcome.exit_code == 0, outcome.output
    assert json.loads((tmp_path / "plan.json").read_text())["found_by"] == "vm_two_stage"
