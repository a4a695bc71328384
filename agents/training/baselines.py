"""Training baselines: the objectives that other methods achieve on the validation instances.

They appear as horizontal lines in TensorBoard. There is at most one of each kind: the naive method and the best rule,
which make the scale of the score, and then a learned policy, a ceiling and a proven optimum. The solvers run
under the counted clock, so the baselines are the same in every run, on any machine and under any load. Searches are
left to `evaluate`: in the time that a training can spare, they would look weaker than they are.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import wait
from dataclasses import replace
from itertools import starmap
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.agents.training.validation import INVALID, OBJECTIVE, RETURN, SCORE, Metrics, Validation
from allocenv.checker.leakage import describe_warning, heuristic_warnings
from allocenv.core import Problem
from allocenv.core.problem.interface import with_interface
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import Scale
from allocenv.core.reporting.statistics import means_by_name
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import BOUND_TOLERANCE, ORACLE, Solution, SolverOptions, SolverSpec
from allocenv.heuristics import GENERAL_SOLVERS, ORACLE_GREEDY
from allocenv.playing.runner import Method, MethodRunner
from allocenv.playing.store import RowStore
from allocenv.problems.registry import registrations, solvers_of, spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.variants import control_class, control_of
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.workers import Workers

#: The kinds of solvers, in the order in which they run. The first two make the scale.
KINDS = ("naive", "rule", "learned", "ceiling", "exact")
EXACT_SECONDS = 1.0  # for all instances together; the other solvers finish their episodes
LITTLE_ROOM = 0.01

BOUND = "bound"  # the baseline that is not a solver
POLL_SECONDS = 0.01  # how long training waits for the baselines after each iteration

type _SolversByKind = Mapping[str, Mapping[str, SolverSpec]]


class BaselineResults(NamedTuple):
    """The results of other methods on the validation instances.

    Args:
        metrics: each baseline's objective and, if there is a scale, its score. Empty while they are not known.
        naive: the name of the naive method; None unless it has a valid plan for every instance.
        rule: the name of the best rule, likewise.
        scale: the scale that these two make; None if one is missing or they are too close.
        left_out: why each of the user's rules that fails the check for leakage is no baseline, in whole sentences.
        room: by how much of its cost the best rule can be beaten at most, if that is proven.
        behaviour: the best rule's means of the other metrics that a validation reports.
    """

    metrics: Mapping[str, Metrics] = {}
    naive: str | None = None
    rule: str | None = None
    scale: Scale | None = None
    left_out: Sequence[str] = ()
    room: float = np.inf
    behaviour: Mapping[str, float] = {}

    @property
    def is_rule_nearly_optimal(self) -> bool:
        """Whether no training can gain more than a fraction of a per cent on the best rule."""
        return self.room < LITTLE_ROOM


def start_baselines(
    validation: Validation, cache_folder: Path | None = None, in_worker: bool = False
) -> Iterator[BaselineResults]:
    """Compute the baselines, from the iterator's first item on.

    Args:
        validation: the validation instances.
        cache_folder: an optional folder in which the results for a built-in problem are kept between calls.
        in_worker: whether another process computes them, if the problem can be sent there. It ends with the iterator.

    Returns:
        An iterator that yields empty baselines while a worker runs, and finally the real ones. It propagates errors.
    """
    if not in_worker:
        yield _compute_baselines(validation, cache_folder)
        return

    with Workers(_compute_baselines, 1) as worker:
        try:
            future = worker.submit(validation, cache_folder, registrations(type(validation.given_problem)))
        except UnpicklableError:
            baselines = _compute_baselines(validation, cache_folder)
        else:
            while not wait([future], POLL_SECONDS).done:
                yield BaselineResults()
            baselines = future.result()
    yield baselines


def play_rule(validation: Validation, name: str) -> tuple[Problem, Solution]:
    """Return the problem in whose actions a rule plays, and its solution of the first validation instance."""
    problem = control_of(validation.problem)
    spec = _solvers_by_kind(control_of(validation.given_problem))["rule"][name]

    options = SolverOptions(np.inf, np.random.default_rng([0, 0]))
    with counted():
        solution = spec.solver(with_interface(problem, spec.interface), validation.instances[0], options)
    return with_interface(validation.problem, spec.interface), solution


def _compute_baselines(
    validation: Validation, cache_folder: Path | None, registrations: Sequence[Callable[[], object]] = ()
) -> BaselineResults:
    for register in registrations:
        register()

    warnings = heuristic_warnings(validation.problem, validation.instances)
    solvers_by_kind = {
        kind: {name: spec for name, spec in solvers.items() if name not in warnings}
        for kind, solvers in _solvers_by_kind(control_of(validation.given_problem)).items()
    }

    baselines = _choose_baselines(validation, _play_all(validation, solvers_by_kind, cache_folder), solvers_by_kind)
    return baselines._replace(left_out=tuple(starmap(describe_warning, warnings.items())))


def _play_all(validation: Validation, solvers_by_kind: _SolversByKind, cache_folder: Path | None) -> list[Row]:
    """Play the solvers as `evaluate` does, on instances labelled by their index. An exact one gets the best start."""
    problem = control_of(validation.problem)
    instances = [(str(index), instance) for index, instance in enumerate(validation.instances)]

    def play(specs: Mapping[str, SolverSpec], limit: float, starts: Mapping[str, Solution]) -> list[Row]:
        methods = {name: replace(Method.of(name, spec, problem, limit), starts=starts) for name, spec in specs.items()}
        identities = {name: (name, [start.actions for start in starts.values()]) for name in methods}
        runner = MethodRunner(problem, instances, [methods], catches_errors=False)
        return RowStore(runner, range(1), identities, cache_folder).play_here()

    rows = play({name: spec for kind in KINDS[:-1] for name, spec in solvers_by_kind[kind].items()}, np.inf, {})

    starts: dict[str, Solution] = {}
    for row in sorted(rows, key=lambda row: row.objective):
        if row.instance not in starts and row.legal and (plan := row.plan) is not None:
            starts[row.instance] = Solution(plan, row.objective, found_by=row.method)
    return rows + play(solvers_by_kind["exact"], EXACT_SECONDS / len(instances), starts)


def _solvers_by_kind(problem: Problem) -> _SolversByKind:
    """Return the candidates for each kind of baseline by name."""
    specs = solvers_of(problem)
    naive, rules = scale_methods(problem)

    solvers: dict[str, dict[str, SolverSpec]] = {kind: {} for kind in KINDS}
    solvers["naive"][naive] = specs[naive] if naive in specs else GENERAL_SOLVERS[naive]
    solvers["rule"] = {name: specs[name] for name in rules}

    specs = {name: spec for name, spec in specs.items() if name not in (naive, *rules)}
    for name, spec in specs.items():
        kind = _kind_of(spec)
        if kind is not None:
            solvers[kind][name] = spec

    if not solvers["exact"]:  # then another method shows the room for improvement
        solvers["ceiling"] = _ceilings(problem, specs)
    return solvers


def _kind_of(spec: SolverSpec) -> str | None:
    """Return the kind of baseline that a solver is a candidate for, if any, given that it is not on the scale."""
    if spec.role in ("quick", "start") and spec.learned:
        return "learned"
    if spec.role == "exact":
        return "exact"
    return None


def _ceilings(problem: Problem, specs: Mapping[str, SolverSpec]) -> dict[str, SolverSpec]:
    """Return the oracle or the quick solver that the main baselines name in place of a search; or else all oracles."""
    oracles = {name: spec for name, spec in specs.items() if name.startswith(ORACLE) and name != ORACLE_GREEDY}
    baselines_for = spec_of(problem).report.baselines
    if baselines_for is None:
        return oracles

    name = baselines_for(problem).search
    if name is None or name not in specs:
        return {}
    return {name: specs[name]} if name in oracles or specs[name].role == "quick" else {}


def _behaviour(validation: Validation, row: Row, spec: SolverSpec) -> dict[str, float]:
    """Return the metrics of a rule's row besides its objective, as a validation reports them for an agent."""
    metrics = row.metrics
    is_variant = control_class(type(validation.problem)) is not type(validation.problem)
    if is_variant and row.plan is not None:  # it may have metrics that its control lacks
        problem = with_interface(validation.problem, spec.interface)
        metrics = replay(problem, validation.instances[int(row.instance)], row.plan).metrics

    returns = {} if np.isnan(row.total_reward) else {RETURN: row.total_reward}
    return {name: float(value) for name, value in metrics.items() if name != OBJECTIVE} | returns | {INVALID: 0.0}


def _choose_baselines(validation: Validation, rows: Sequence[Row], solvers_by_kind: _SolversByKind) -> BaselineResults:
    """Return the best solver of each kind, and the mean bound if it is below all of them."""
    name_by_kind = {}
    objectives = {}
    for kind, solvers in solvers_by_kind.items():
        candidates = _qualifying_objectives(rows, solvers, needs_proof=kind == "exact")
        if candidates:
            best_name = min(candidates, key=lambda name: candidates[name])
            name_by_kind[kind] = best_name
            objectives[best_name] = candidates[best_name]

    mean_bound = _mean_bound(validation, rows)
    if mean_bound is not None and all(mean_bound < objective - BOUND_TOLERANCE for objective in objectives.values()):
        objectives[BOUND] = mean_bound

    naive = name_by_kind.get("naive")
    rule = name_by_kind.get("rule")
    scale = Scale.between(_costs(rows, naive), _costs(rows, rule)) if naive and rule else None

    metrics = {name: {OBJECTIVE: objective} for name, objective in objectives.items()}
    if scale is not None:
        for name, objective in objectives.items():
            metrics[name][SCORE] = scale.score(objective)

    optimum = objectives[name_by_kind["exact"]] if "exact" in name_by_kind else mean_bound
    room = _room(objectives, rule, optimum)
    behaviour = means_by_name(
        _behaviour(validation, row, solvers_by_kind["rule"][rule]) for row in rows if row.method == rule
    )
    return BaselineResults(metrics, naive, rule, scale, room=room, behaviour=behaviour)


def _room(objectives: Mapping[str, float], rule: str | None, optimum: float | None) -> float:
    """Return the rule's distance to the optimum or to a bound on it, as a share of its cost; inf if it is unknown."""
    if rule is None or optimum is None or optimum > min(objectives.values()) + BOUND_TOLERANCE:
        return np.inf

    distance = objectives[rule] - optimum
    return distance / max(abs(objectives[rule]), distance) if distance > 0 else 0.0


def _costs(rows: Sequence[Row], name: str) -> list[float]:
    return [row.objective for row in rows if row.method == name]


def _qualifying_objectives(rows: Sequence[Row], names: Iterable[str], needs_proof: bool) -> dict[str, float]:
    """Return the mean objective of each solver that has a valid plan for every instance.

    A line called `exact` is read as the optimum, so without a proof only that solver's bound is used.
    """
    failed = {row.method for row in rows if not (row.legal and np.isfinite(row.objective))}
    failed |= {row.method for row in rows if needs_proof and not row.proven}
    return {name: float(np.mean(_costs(rows, name))) for name in names if name not in failed}


def _mean_bound(validation: Validation, rows: Sequence[Row]) -> float | None:
    """Return the mean of the highest lower bounds, or None if an instance has no bound."""
    problem = control_of(validation.problem)
    lower_bound = spec_of(problem).lower_bound
    bounds = [lower_bound(problem, instance) if lower_bound else -np.inf for instance in validation.instances]
    for row in rows:
        bounds[int(row.instance)] = max(bounds[int(row.instance)], row.bound)
    return float(np.mean(bounds)) if np.isfinite(bounds).all() else None
