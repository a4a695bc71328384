"""Training baselines: the objectives that other methods achieve on the validation instances.

They appear as horizontal lines in TensorBoard. There is at most one of each kind: the naive method and the best rule,
which make the scale of the score, and then a learned policy, a ceiling and a proven optimum. The solvers run
under the counted clock, so the baselines are the same in every run, on any machine and under any load. Searches are
left to `evaluate`: in the time that a training can spare, they would look weaker than they are.
"""

import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import wait
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import starmap
from pathlib import Path
from typing import NamedTuple, TypedDict

import numpy as np
from filelock import FileLock

from allocenv.agents.training.validation import INVALID, OBJECTIVE, RETURN, SCORE, Metrics, Validation
from allocenv.checker.leakage import describe_warning, own_rule_warnings
from allocenv.core import Instance, Problem
from allocenv.core.problem.interface import with_interface
from allocenv.core.reporting.score import Scale
from allocenv.core.reporting.statistics import means_by_name
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import BATCH_INSTANCES
from allocenv.core.solving.solver import BOUND_TOLERANCE, ORACLE, Solution, SolverOptions, SolverSpec
from allocenv.heuristics import GENERAL_SOLVERS, ORACLE_GREEDY
from allocenv.problems.dependencies import reuse_key
from allocenv.problems.registry import registrations, solvers_of, spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.variants import control_class, control_of
from allocenv.utils.hashing import fingerprint
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.pool import local_pool
from allocenv.utils.processes.task_cache import ResultCache, run_resumable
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


class _InstanceResult(TypedDict):
    """The results of all solvers on one instance, cached as JSON."""

    objectives: dict[str, float]  # by solver; infinite for an invalid plan, and for an unproven optimum
    bound: float | None  # the highest lower bound
    behaviour: dict[str, dict[str, float]]  # the metrics of each rule with a valid plan


def _compute_baselines(
    validation: Validation, cache_folder: Path | None, registrations: Sequence[Callable[[], object]] = ()
) -> BaselineResults:
    for register in registrations:
        register()

    warnings = own_rule_warnings(validation.problem, validation.instances)
    solvers_by_kind = {
        kind: {name: spec for name, spec in solvers.items() if name not in warnings}
        for kind, solvers in _solvers_by_kind(control_of(validation.given_problem)).items()
    }

    baselines = _choose_baselines(_solve_all(validation, solvers_by_kind, cache_folder), solvers_by_kind)
    return baselines._replace(left_out=tuple(starmap(describe_warning, warnings.items())))


def _solve_all(
    validation: Validation, solvers_by_kind: _SolversByKind, cache_folder: Path | None
) -> list[_InstanceResult]:
    """Return the solvers' results on each instance, from the cache as far as it has them."""
    cache = None
    lock: AbstractContextManager[object] = nullcontext()
    if cache_folder is not None and (problem_key := reuse_key(validation.given_problem)):
        settings = (
            {kind: list(solvers) for kind, solvers in solvers_by_kind.items()},
            validation.instances,
            problem_key,
        )
        cache = ResultCache(cache_folder, fingerprint(settings), lambda message: None)

        # Of the seeds that train side by side, one computes the results, and the others then read them.
        with suppress(OSError):  # the home folder may be read-only
            cache.folder.mkdir(parents=True, exist_ok=True)
            lock = FileLock(cache.folder / "solving.lock").acquire()

    @functools.cache
    def solve_batch(first: int) -> dict[str, Sequence[Solution]]:
        return _solve_batch(validation, first, solvers_by_kind)

    def solve_instance(task: str) -> _InstanceResult:
        index = int(task)
        offset = index % BATCH_INSTANCES
        known = {name: solutions[offset] for name, solutions in solve_batch(index - offset).items()}
        return _solve_instance(validation, index, solvers_by_kind, known)

    tasks = [str(index) for index in range(len(validation.instances))]
    result_by_task: dict[str, _InstanceResult] = {}
    with lock, local_pool(solve_instance) as pool:
        for new_results in run_resumable(pool, tasks, cache):
            result_by_task.update(new_results)

    return [result_by_task[task] for task in tasks]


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


def _solve_batch(validation: Validation, first: int, solvers_by_kind: _SolversByKind) -> dict[str, Sequence[Solution]]:
    """Return the solutions of a batch of instances, by those solvers that can play them side by side."""
    problem = control_of(validation.problem)
    instances = validation.instances[first : first + BATCH_INSTANCES]
    return {
        name: spec.batch_solver(with_interface(problem, spec.interface), instances)
        for solvers in solvers_by_kind.values()
        for name, spec in solvers.items()
        if spec.batch_solver is not None
    }


def _solve_instance(
    validation: Validation, index: int, solvers_by_kind: _SolversByKind, known: Mapping[str, Solution]
) -> _InstanceResult:
    """Run all solvers on one validation instance, apart from those whose solutions are known."""
    problem = control_of(validation.problem)
    instance = validation.instances[index]
    objectives = {}
    behaviour = {}
    solutions = dict(known)  # the naive method may also count as a rule
    lower_bound = spec_of(problem).lower_bound
    bound = lower_bound(problem, instance) if lower_bound else -np.inf
    best_solution: Solution | None = None
    best_objective = np.inf

    for kind, solvers in solvers_by_kind.items():
        start = best_solution if kind == "exact" else None
        seconds = EXACT_SECONDS / len(validation.instances) if kind == "exact" else np.inf

        for name, spec in solvers.items():
            options = SolverOptions(seconds, np.random.default_rng([0, index]), start)  # seeded as in an evaluation
            with counted():
                if name not in solutions:
                    solutions[name] = spec.solver(with_interface(problem, spec.interface), instance, options)
            solution = solutions[name]

            # A line called `exact` is read as the optimum, so without a proof only the solver's bound is used.
            objectives[name] = solution.objective if kind != "exact" or solution.proven else np.inf
            bound = max(bound, solution.bound)
            if kind == "rule" and np.isfinite(solution.objective):
                behaviour[name] = _behaviour(with_interface(validation.problem, spec.interface), instance, solution)
            if solution.objective < best_objective:
                best_solution = solution
                best_objective = solution.objective

    known_bound = float(bound) if np.isfinite(bound) else None
    return _InstanceResult(objectives=objectives, bound=known_bound, behaviour=behaviour)


def _behaviour(problem: Problem, instance: Instance, solution: Solution) -> dict[str, float]:
    """Return the metrics of a valid solution besides its objective, as a validation reports them for an agent."""
    if solution.measurement is not None:
        metrics, total_reward = solution.measurement.metrics, solution.measurement.total_reward
    else:
        is_variant = control_class(type(problem)) is not type(problem)  # it may have metrics that its control lacks
        played = replay(problem, instance, solution.actions) if is_variant or not solution.played else solution.played
        metrics, total_reward = played.metrics, played.rewards.sum(dtype=np.float64)

    behaviour = {**metrics, RETURN: total_reward, INVALID: 0.0}
    return {name: float(value) for name, value in behaviour.items() if name != OBJECTIVE and value is not None}


def _choose_baselines(results: Sequence[_InstanceResult], solvers_by_kind: _SolversByKind) -> BaselineResults:
    """Return the best solver of each kind, and the mean bound if it is below all of them."""
    name_by_kind = {}
    objectives = {}
    for kind, solvers in solvers_by_kind.items():
        candidates = _qualifying_objectives(results, solvers)
        if candidates:
            best_name = min(candidates, key=lambda name: candidates[name])
            name_by_kind[kind] = best_name
            objectives[best_name] = candidates[best_name]

    mean_bound = _mean_bound(results)
    if mean_bound is not None and all(mean_bound < objective - BOUND_TOLERANCE for objective in objectives.values()):
        objectives[BOUND] = mean_bound

    naive = name_by_kind.get("naive")
    rule = name_by_kind.get("rule")
    scale = Scale.between(_costs(results, naive), _costs(results, rule)) if naive and rule else None

    metrics = {name: {OBJECTIVE: objective} for name, objective in objectives.items()}
    if scale is not None:
        for name, objective in objectives.items():
            metrics[name][SCORE] = scale.score(objective)

    optimum = objectives[name_by_kind["exact"]] if "exact" in name_by_kind else mean_bound
    room = _room(objectives, rule, optimum)
    behaviour = means_by_name(result["behaviour"][rule] for result in results) if rule else {}
    return BaselineResults(metrics, naive, rule, scale, room=room, behaviour=behaviour)


def _room(objectives: Mapping[str, float], rule: str | None, optimum: float | None) -> float:
    """Return the rule's distance to the optimum or to a bound on it, as a share of its cost; inf if it is unknown."""
    if rule is None or optimum is None or optimum > min(objectives.values()) + BOUND_TOLERANCE:
        return np.inf

    distance = objectives[rule] - optimum
    return distance / max(abs(objectives[rule]), distance) if distance > 0 else 0.0


def _costs(results: Sequence[_InstanceResult], solver_name: str) -> list[float]:
    return [result["objectives"][solver_name] for result in results]


def _qualifying_objectives(results: Sequence[_InstanceResult], solvers: Mapping[str, SolverSpec]) -> dict[str, float]:
    """Return the mean objective of each solver that has a valid plan for every instance."""
    objectives = {}
    for name in solvers:
        mean_objective = float(np.mean(_costs(results, name)))
        if np.isfinite(mean_objective):
            objectives[name] = mean_objective
    return objectives


def _mean_bound(results: Sequence[_InstanceResult]) -> float | None:
    """Return the mean lower bound, or None if an instance has no bound."""
    bounds = [result["bound"] for result in results if result["bound"] is not None]
    return float(np.mean(bounds)) if len(bounds) == len(results) else None
