"""Training baselines: the objectives that the best solvers achieve on the validation instances.

They appear as horizontal lines in TensorBoard. There is at most one for each kind of solver: rule, learned policy,
search and exact solver. The kinds follow from `SolverSpec`, so every problem has baselines. The solvers run under the
counted clock, so the baselines are the same in every run, on any machine and under any load.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TypeAlias, TypedDict

import numpy as np

from allocenv.agents.training.validation import OBJECTIVE, Metrics, Validation
from allocenv.core import IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import counted
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import BOUND_TOLERANCE, ORACLE, Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.registry import problem_fingerprint, solvers_of, spec_of
from allocenv.utils.hashing import fingerprint
from allocenv.utils.pool import local_pool
from allocenv.utils.process import Background
from allocenv.utils.task_cache import ResultCache, run_resumable

#: The time limit per instance of each kind of solver, in the order in which they run.
SECONDS_BY_KIND = {"rule": np.inf, "learned": np.inf, "search": 0.1, "exact": 1.0}
#: These kinds start from the best plan of the earlier kinds, so that they never end up worse.
WARM_STARTED_KINDS = ("search", "exact")

# The baselines that are not a solver of the problem.
DO_NOTHING = "nothing"
BOUND = "bound"

POLL_SECONDS = 0.01  # how long training waits for the baselines after each iteration
TIE_TOLERANCE = 1e-7  # relative; on some problems the total possible gain is only 0.05 % of the objective

#: Each baseline's metrics by its name.
Baselines: TypeAlias = Mapping[str, Metrics]


def start_baselines(validation: Validation, cache_folder: Path | None = None) -> Iterator[Baselines]:
    """Start computing the baselines in a background process, which ends when the returned iterator is closed.

    Args:
        validation: the validation instances.
        cache_folder: an optional folder in which to cache results between calls.

    Returns:
        An iterator that yields {} while the process runs, and finally the baselines. It propagates solver errors, and
        raises ChildProcessError if the process dies.
    """
    process = Background(lambda: _compute_baselines(validation, cache_folder))
    return _poll(process)


def compare_with_baselines(objective: float, baselines: Baselines) -> str:
    """Return how an objective compares with each baseline: `4.0% better than greedy, 2.1% worse than exact`."""
    labels = {DO_NOTHING: "doing nothing", BOUND: "the bound"}

    phrases = []
    for name, metrics in baselines.items():
        label = labels.get(name, name)
        baseline_objective = metrics[OBJECTIVE]

        if math.isclose(baseline_objective, objective, rel_tol=TIE_TOLERANCE):
            phrases.append(f"as good as {label}")
        else:
            gain = baseline_objective - objective
            direction = "better" if gain > 0 else "worse"
            phrases.append(f"{_format_margin(gain, baseline_objective)} {direction} than {label}")
    return ", ".join(phrases)


def _format_margin(gain: float, baseline_objective: float) -> str:
    """Return the size of a gain as a percentage that never reads 0.0%, or as a number if the baseline is zero."""
    if baseline_objective == 0:
        return f"{abs(gain):.4g}"

    percent = 100 * abs(gain / baseline_objective)
    return f"{percent:.1f}%" if percent >= 0.1 else f"{percent:.2g}%"


def _poll(process: Background[Baselines]) -> Iterator[Baselines]:
    with process:
        while not process.is_done(POLL_SECONDS):
            yield {}
        baselines = process.result()
    yield baselines


class _InstanceResult(TypedDict):
    """The results of all solvers on one instance, cached as JSON."""

    objectives: dict[str, float]  # by solver; infinite for an invalid plan
    unimproved: list[str]  # solvers that returned their warm start without proving it optimal
    bound: float | None  # the highest lower bound


def _compute_baselines(validation: Validation, cache_folder: Path | None) -> Baselines:
    """Run all solvers on the instances that are not in the cache, and choose the baselines."""
    solvers_by_kind = _solvers_by_kind(validation.problem)

    def solve(task: str) -> _InstanceResult:
        return _solve_instance(validation, int(task), solvers_by_kind)

    cache = None
    if cache_folder is not None:
        code = problem_fingerprint(validation.problem)
        settings = (sorted(SECONDS_BY_KIND.items()), validation.instances, repr(validation.problem), code)
        cache = ResultCache(cache_folder, fingerprint(settings), lambda message: None)

    tasks = [str(index) for index in range(len(validation.instances))]
    results: dict[str, _InstanceResult] = {}
    with local_pool(solve) as pool:
        for new_results in run_resumable(pool, tasks, cache):
            results.update(new_results)

    return _choose_baselines([results[task] for task in tasks], solvers_by_kind)


def _solvers_by_kind(problem: Problem) -> dict[str, dict[str, Solver]]:
    """Return the candidates for each kind of baseline by name."""
    specs = solvers_of(problem)

    solvers: dict[str, dict[str, Solver]] = {kind: {} for kind in SECONDS_BY_KIND}
    for name, spec in specs.items():
        kind = _kind_of(spec)
        if kind is not None:
            solvers[kind][name] = spec.solver

    if problem.may_stop:  # otherwise doing nothing is not a valid plan
        solvers["rule"][DO_NOTHING] = PolicySolver(lambda problem, rng: _do_nothing)

    if not solvers["search"] and not solvers["exact"]:  # then the oracles show the room for improvement
        solvers["search"] = {name: spec.solver for name, spec in specs.items() if name.startswith(ORACLE)}
    return solvers


def _kind_of(spec: SolverSpec) -> str | None:
    """Return the kind of baseline that a solver is a candidate for, if any."""
    if spec.reference:
        return "rule"
    if spec.role in ("quick", "start"):
        return "learned" if spec.learned else "rule"
    if spec.role in ("anytime", "external"):
        return "search"
    if spec.role == "exact":
        return "exact"
    return None


def _do_nothing(batch: Batch) -> IntArray:
    noop_action = np.array(batch.problem.noop_action, np.int32)
    return np.tile(noop_action, (batch.n, 1))


def _solve_instance(
    validation: Validation, index: int, solvers_by_kind: Mapping[str, Mapping[str, Solver]]
) -> _InstanceResult:
    """Run all solvers on one validation instance."""
    objectives = {}
    unimproved = []
    lower_bound = spec_of(validation.problem).lower_bound
    bound = lower_bound(validation.problem, validation.instances[index]) if lower_bound else -np.inf
    best_solution: Solution | None = None
    best_objective = np.inf

    for kind, solvers in solvers_by_kind.items():
        start = best_solution if kind in WARM_STARTED_KINDS else None

        for name, solver in solvers.items():
            options = SolverOptions(SECONDS_BY_KIND[kind], np.random.default_rng(index), start)
            with counted():
                solution = solver(validation.problem, validation.instances[index], options)

            objectives[name] = solution.objective
            bound = max(bound, solution.bound)
            if start is not None and not solution.proven and np.array_equal(solution.actions, start.actions):
                unimproved.append(name)
            if solution.objective < best_objective:
                best_solution = solution
                best_objective = solution.objective

    return _InstanceResult(objectives=objectives, unimproved=unimproved, bound=bound if np.isfinite(bound) else None)


def _choose_baselines(
    results: Sequence[_InstanceResult], solvers_by_kind: Mapping[str, Mapping[str, Solver]]
) -> Baselines:
    """Return the best solver of each kind, and the mean bound if it is below all of them."""
    objectives = {}
    for solvers in solvers_by_kind.values():
        candidates = _qualifying_objectives(results, solvers)
        if candidates:
            best_name = min(candidates, key=lambda name: candidates[name])
            objectives[best_name] = candidates[best_name]

    mean_bound = _mean_bound(results)
    if mean_bound is not None and all(mean_bound < objective - BOUND_TOLERANCE for objective in objectives.values()):
        objectives[BOUND] = mean_bound

    return {name: {OBJECTIVE: objective} for name, objective in objectives.items()}


def _qualifying_objectives(results: Sequence[_InstanceResult], solvers: Mapping[str, Solver]) -> dict[str, float]:
    """Return the mean objective of each solver that qualifies as a baseline.

    A solver qualifies if it has a valid plan for every instance and improves on its warm start at least once.
    """
    objectives = {}
    for name in solvers:
        mean_objective = float(np.mean([result["objectives"][name] for result in results]))
        never_improved = all(name in result["unimproved"] for result in results)
        if np.isfinite(mean_objective) and not never_improved:
            objectives[name] = mean_objective
    return objectives


def _mean_bound(results: Sequence[_InstanceResult]) -> float | None:
    """Return the mean lower bound, or None if an instance has no bound."""
    bounds = [result["bound"] for result in results if result["bound"] is not None]
    return float(np.mean(bounds)) if len(bounds) == len(results) else None
