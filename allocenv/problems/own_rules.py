"""The spec of a subclass with rules or metrics of its own, which is derived from that of its base.

Under changed rules, only the heuristics that obey the masks play. Searches, exact solvers, bounds and published results
all assume the built-in rules. With only metrics, all methods stay.
"""

import copy
from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from typing import Any

import numpy as np

from allocenv.core import Instance, IntArray, State
from allocenv.core.batch import Batch
from allocenv.core.problem.subclasses import changes_only_interface
from allocenv.core.reporting.decimals import decimals_for
from allocenv.core.reporting.report import Baselines, Clock, OwnTable
from allocenv.core.reporting.rows import Column, Row
from allocenv.core.reporting.statistics import means_by_name
from allocenv.core.rules.wrappers import BUILT_IN_OBJECTIVE, is_forbidden
from allocenv.core.solving.rollout import MakePolicy, Policy, PolicySolver, SimulatedPolicy
from allocenv.core.solving.solver import BatchSolver, Solution, Solver, SolverOptions, SolverSpec
from allocenv.core.spec import ProblemSpec
from allocenv.heuristics import GENERAL_SOLVERS, GREEDY_UNDER_RULES
from allocenv.utils.notes import Note, Weight

RANDOM = "random"
GREEDY = "greedy"
LEFT_OUT = "under the built-in rules, which you have changed"  # follows "works only"
MIN_DISCOUNT = 0.5  # below this, an agent learns only from the reward of the decision itself


def rules_author(problem_class: Any) -> Any:
    """Return the class that has fixed a subclass's rules. Its own subclasses may only change how agents learn."""
    bases = [base for base in problem_class.__bases__ if getattr(base, "has_rule_hooks", False)]
    if len(bases) == 1 and changes_only_interface(problem_class, bases[0]):
        return rules_author(bases[0])
    return problem_class


def spec_with_rules(base: ProblemSpec, problem_class: Any) -> ProblemSpec:
    """Return the spec of a class that defines a hook for rules, given the spec of its base."""
    report = base.report._replace(table=partial(_table, base))
    spec = replace(base, problem=problem_class, report=report, online_learners={}, method_classes={})
    if not problem_class.changes_rules:
        return replace(spec, solvers=partial(_all_solvers, base), step_policies=partial(_all_step_policies, base))

    report = report._replace(
        baselines=partial(_baselines, base),
        notes=partial(_notes, base),
        published=lambda instance: {},
        best_known={},
        draw=None,
        missing_power=lambda problem, method: "",
    )
    if problem_class.changes_objective:
        report = report._replace(clock=Clock(report.clock.unit, partial(_read_clock, report.clock)), advice_caveat="")

    kept = problem_class.rule_support.obedient_solvers(problem_class.rule_base()())
    descriptions = {name: text for name, text in base.solver_descriptions.items() if name in kept}
    left_out = {name: LEFT_OUT for name in (*base.solver_descriptions, "planner") if name not in kept}
    return replace(
        spec,
        report=report,
        solvers=partial(_obedient_solvers, base),
        step_policies=partial(_obedient_step_policies, base),
        solver_descriptions=descriptions,
        solver_requirements={**base.solver_requirements, **left_out},
        training_advice=partial(_training_advice, base),
        lower_bound=None,
        adapt_portfolio=None,
    )


# The methods under changed rules


def _obedient_solvers(base: ProblemSpec, problem: Any) -> dict[str, SolverSpec]:
    """Return the heuristics that obey the rules. None has a role, since the planner would search among them."""
    usual = base.solvers(problem) if base.solvers else {}
    kept = {name: usual[name] for name in problem.rule_support.obedient_solvers(problem) if name in usual}

    solvers = {name: spec for name, spec in kept.items() if not _is_simulated(spec.solver, problem)}
    for name, spec in solvers.items():
        if not isinstance(spec.solver, PolicySolver):  # it may cut its plan by the rewards, which the class may shape
            solvers[name] = spec._replace(solver=partial(_solve_unshaped, spec.solver))

    solvers |= _stepwise_solvers(base, problem)
    if problem.fully_observable and (problem.changes_objective or not solvers):  # else a trial would show the future
        solvers[GREEDY] = SolverSpec(GREEDY_UNDER_RULES, "none")

    return {name: spec._replace(role="none") for name, spec in ({RANDOM: GENERAL_SOLVERS[RANDOM]} | solvers).items()}


def _stepwise_solvers(base: ProblemSpec, problem: Any) -> dict[str, SolverSpec]:
    """Return the obedient heuristics that would run inside the simulator, which calls no hook, as ordinary policies."""
    usual = base.solvers(problem) if base.solvers else {}
    policies = base.step_policies(problem) if base.step_policies else {}
    return {
        name: usual[name]._replace(solver=PolicySolver(partial(_waiting_if_forbidden, policies[name]), name))
        for name in problem.rule_support.obedient_solvers(problem)
        if name in usual and name in policies and _is_simulated(usual[name].solver, problem)
    }


def _obedient_step_policies(base: ProblemSpec, problem: Any) -> dict[str, MakePolicy]:
    """Return the policies for `baseline_policy`. The base's own make plans under the built-in rules."""
    rules: Mapping[str, Any] = base.observation_rules
    return {name: partial(_constant, rules[name]) for name in _obedient_solvers(base, problem) if name in rules}


def _solve_unshaped(solver: Solver, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
    return solver(problem.without_shaping(), instance, options)


def _constant(policy: Policy, problem: Any, rng: np.random.Generator) -> Policy:
    return policy


def _is_simulated(solver: Solver, problem: Any) -> bool:
    return isinstance(solver, PolicySolver) and isinstance(
        solver.make(problem, np.random.default_rng(0)), SimulatedPolicy
    )


def _waiting_if_forbidden(make_policy: MakePolicy, problem: Any, rng: np.random.Generator) -> Policy:
    policy = make_policy(problem, rng)

    def choose(batch: Batch) -> IntArray:
        actions = policy(batch)
        for row, (slot, placement) in enumerate(actions.tolist()):
            if is_forbidden(problem, batch.state, row, slot, placement):
                actions[row] = problem.noop_action
        return actions

    return choose


# The methods under the built-in rules. They solve the built-in problem, and a replay gives the user's metrics.


def _all_solvers(base: ProblemSpec, problem: Any) -> dict[str, SolverSpec]:
    def on_built_in(spec: SolverSpec) -> SolverSpec:
        solver = spec.solver
        wrapped = _PolicyOnBuiltIn(solver) if isinstance(solver, PolicySolver) else partial(_solve_built_in, solver)
        batch_solver = partial(_solve_built_in_batch, spec.batch_solver) if spec.batch_solver else None
        return spec._replace(solver=wrapped, batch_solver=batch_solver)

    usual = base.solvers(_without_hooks(problem)) if base.solvers else {}
    return {name: on_built_in(spec) for name, spec in usual.items()} | _stepwise_solvers(base, problem)


def _all_step_policies(base: ProblemSpec, problem: Any) -> dict[str, MakePolicy]:
    usual = base.step_policies(_without_hooks(problem)) if base.step_policies else {}
    return {name: partial(_make_on_built_in, make_policy) for name, make_policy in usual.items()}


def _without_hooks(problem: Any) -> Any:
    """Return the built-in problem with the same parameters."""
    built_in_class = problem.rule_base()
    return built_in_class(**{field.name: getattr(problem, field.name) for field in fields(built_in_class)})


def _solve_built_in(solver: Solver, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
    return replace(solver(_without_hooks(problem), instance, options), played=None)


def _solve_built_in_batch(solver: BatchSolver, problem: Any, instances: Sequence[Instance]) -> list[Solution]:
    return [replace(solution, played=None) for solution in solver(_without_hooks(problem), instances)]


def _make_on_built_in(make_policy: MakePolicy, problem: Any, rng: np.random.Generator) -> Policy:
    built_in = _without_hooks(problem)
    policy = make_policy(built_in, rng)
    if isinstance(policy, SimulatedPolicy):
        return policy

    def choose(batch: Batch) -> IntArray:
        built_in_batch = copy.copy(batch)
        built_in_batch.problem, built_in_batch.state = built_in, batch.state.built_in
        return policy(built_in_batch)

    return choose


class _PolicyOnBuiltIn(PolicySolver):
    """Still a `PolicySolver`, by which evaluations and `baseline_policy` know that it takes one pass."""

    def __init__(self, solver: PolicySolver) -> None:
        super().__init__(partial(_make_on_built_in, solver.make), solver.name)
        self._solver = solver

    def __call__(self, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
        return _solve_built_in(self._solver, problem, instance, options)


# The report


def _baselines(base: ProblemSpec, problem: Any) -> Baselines:
    usual = base.report.baselines(problem) if base.report.baselines else Baselines(RANDOM, RANDOM)
    solvers = _obedient_solvers(base, problem)
    heuristics = [name for name in solvers if name != RANDOM]

    is_general = GREEDY in solvers and GREEDY not in problem.rule_support.obedient_solvers(problem)
    first = GREEDY if is_general else usual.rule
    return Baselines(
        naive=RANDOM,
        rule=first if first in heuristics else next(iter(heuristics), RANDOM),
        pretrained=usual.pretrained,
        rivals=tuple(heuristics),  # none of them was tuned for these rules
    )


def _notes(base: ProblemSpec, problem: Any, instances: Sequence[Instance]) -> list[Note]:
    text = "Searches, bounds and the other heuristics assume the built-in rules, and are left out."
    if _obedient_solvers(base, problem).get(GREEDY) and problem.fully_observable:
        text += " greedy looks only one move ahead, and is a weak reference."
    return [*base.report.notes(problem, instances), Note(text, Weight.SETTING)]


def _table(base: ProblemSpec, problem: Any, instances: Mapping[str, Instance], rows: Sequence[Row]) -> OwnTable:
    """Return the user's metrics, and the base's columns unless these may refer to bounds or to its objective."""
    table = OwnTable(rows, (), "", ())
    if base.report.table is not None and not problem.changes_rules:
        table = base.report.table(_without_hooks(problem), instances, rows)

    instance = next(iter(instances.values()))
    batch = Batch(problem.for_instances([instance]), 1)
    batch.load([instance])
    usual_names = problem.rule_base().metrics(batch.problem, batch.state, 0).keys()

    means = means_by_name(row.metrics for row in rows)
    columns = [
        Column(name, name, decimals_for([means[name]]), is_main=name != BUILT_IN_OBJECTIVE, is_absolute=True)
        for name in means
        if name not in usual_names
    ]
    return table._replace(columns=(*columns, *table.columns))


def _read_clock(clock: Clock, problem: Any, state: State, n_decisions: int) -> tuple[float, float] | None:
    reading = clock.read(problem, state, n_decisions)
    return reading and (reading[0], problem.cost(state, 0))


def _training_advice(base: ProblemSpec, problem: Any, agent: str, discount: float) -> str:
    if problem.has_own_objective and discount < MIN_DISCOUNT:
        return (
            f"gamma={discount:g} suits the built-in reward, which includes a decision's later effects. That of "
            "`own_objective` does not. Use `added_cost`, or set agent_params.gamma=0.99."
        )
    return base.training_advice(problem, agent, discount) if base.training_advice else ""
