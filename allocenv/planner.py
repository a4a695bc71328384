"""Anytime planner: a portfolio of heuristics, search, an exact solver and trained policies within a time limit.

Quick solvers run first, then search on every core. The best solution warm-starts the exact solver, which runs
alongside the search and ends the run once it has proven the optimum. The incumbent is always kept.
"""

import logging
import os
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.clock import is_counted, perf_counter
from allocenv.core.replay import replay
from allocenv.core.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.utils.errors import one_line

_log = logging.getLogger(__name__)
EXACT_FROM = 0.5  # seconds; with less, an exact solver is not worth starting
WARM_SHARE, WARM_MOST = 0.15, 1.0  # search before the exact solver starts: share of the limit, at most seconds


class NoPlanError(ValueError):
    """The solvers gave no answer. An empty plan in its place would claim that there is nothing to gain."""


class OutOfTimeError(NoPlanError):
    """No solver is broken, but the time limit was too short for a plan."""


@dataclass
class PlanResult:
    """Best plan of a run, with its history."""

    solution: Solution
    start: float  # objective before any action
    bound: float = -np.inf
    history: list[tuple[float, str, float]] = field(default_factory=list)  # (seconds, solver, objective)
    seconds: float = 0.0
    cut_off: bool = False  # no plan finishes the episode within the problem's `max_steps`; this is the best unfinished

    @property
    def proven(self) -> bool:
        """Return whether the plan is proven optimal."""
        return self.solution.optimal or self.solution.objective <= self.bound + 1e-9


Listener = Callable[[float, str, float], None]  # called on every improvement: seconds, solver, objective


def plan(
    problem: Problem,
    instance: Instance,
    seconds: float = 5.0,
    seed: int = 0,
    workers: int | None = None,
    solvers: Mapping[str, SolverSpec] | None = None,
    listener: Listener | None = None,
) -> PlanResult:
    """Return the best plan that the solvers find within `seconds` of wall time.

    Args:
        problem: the problem to plan for; its `solvers` are the default portfolio.
        instance: the instance to solve.
        seconds: wall time; a proof of optimality ends the run early.
        seed: of all randomness; under a time limit, results still depend on the machine's speed.
        workers: threads; default: one per core. Always one under the counted clock (`core/clock.py`).
        solvers: name -> spec; quick ones run in this order.
        listener: called on every improvement.

    A solver that fails, or returns a plan that the environment rejects, is logged in one line; the others continue.

    Raises:
        ValueError: `seconds` is not positive.
        NoPlanError: no solver finished, or some failed and the others found no plan, nor a proof that none helps.
    """
    if not seconds > 0:
        raise ValueError(f"Expected a positive time limit, got {seconds} s.")
    if solvers is None:
        from allocenv.heuristics import solvers_of

        solvers = solvers_of(problem)
    threads = 1 if is_counted() else workers or os.cpu_count() or 1
    portfolio = _Portfolio(problem, instance, seconds, seed, threads, listener)
    return portfolio.run(solvers)


class _Portfolio:
    """One planning run; the threads share its best solution under a lock."""

    def __init__(
        self,
        problem: Problem,
        instance: Instance,
        seconds: float,
        seed: int,
        workers: int,
        listener: Listener | None,
    ) -> None:
        self.problem, self.instance, self.seed, self.workers = problem, instance, seed, workers
        self.began = perf_counter()
        self.limit = seconds
        self.listener = listener
        self.lock = threading.Lock()
        self.proven = threading.Event()
        self.failures: dict[str, str] = {}  # solver -> reason
        self.any_succeeded = False
        nothing = np.zeros((0, 2), np.int32)
        idle = replay(problem, instance, nothing)
        cost = float(idle.costs[0])
        self.rank = (0.0, *problem.sort_key(idle.costs, idle.rewards)) if problem.may_stop else (np.inf,)
        reached = np.inf if idle.refused else cost  # an episode that has to be finished is not a plan yet
        self.found = PlanResult(Solution(nothing, reached, found_by="nothing to do"), start=cost)

    @property
    def left(self) -> float:
        return self.limit - (perf_counter() - self.began)

    def run(self, solvers: Mapping[str, SolverSpec]) -> PlanResult:
        parts: dict[str, list[str]] = {"quick": [], "anytime": [], "exact": [], "none": []}
        for name, entry in solvers.items():
            parts[entry.role].append(name)
        for name in parts["quick"]:
            self._solve(name, solvers[name], 0, self.left)
        exact = parts["exact"] if self.limit >= EXACT_FROM else []
        if exact:
            warm = min(WARM_SHARE * self.limit, WARM_MOST)
            if self.limit - self.left < warm:  # otherwise the instance is so large that a bound needs the time
                self._together([(name, solvers[name]) for name in parts["anytime"]], 1, min(warm, self.left))
            self._beside(exact[0], solvers, parts["anytime"])
        else:
            self._together([(name, solvers[name]) for name in parts["anytime"]], 1, self.left)
        self.found.seconds = min(perf_counter() - self.began, self.limit)  # an interrupt puts the clock forward
        self._check_answered()
        return self.found

    def _check_answered(self) -> None:
        """Raise NoPlanError if the plan may be empty only because solvers failed or ran out of time."""
        if self.found.history or self.found.proven:
            return

        # Another solver's success is not enough here: it may only compute a bound.
        if self.failures:
            first_reason = next(iter(self.failures.values()))
            names = ", ".join(self.failures)
            raise NoPlanError(f"No plan was found, and these solvers failed: {names} ({first_reason}).")
        if not self.any_succeeded:
            raise OutOfTimeError("No plan was found: no solver finished within the time limit. Allow more time.")

    def _together(self, entries: list[tuple[str, SolverSpec]], stream: int, seconds: float) -> None:
        """Run anytime solvers on all workers, cycling through them if there are more workers than solvers."""
        if not entries or seconds <= 0:
            return
        with ThreadPoolExecutor(self.workers) as pool:
            turns = (entries[i % len(entries)] for i in range(max(self.workers, len(entries))))
            _wait([self._submit(pool, *turn, stream * 1000 + i, seconds) for i, turn in enumerate(turns)])

    def _beside(self, exact: str, solvers: Mapping[str, SolverSpec], anytime: list[str]) -> None:
        """Run the exact solver, with search on one more worker, until the limit or a proof."""
        with ThreadPoolExecutor(2) as pool:
            jobs = [self._submit(pool, exact, solvers[exact], 0, self.left)]
            if anytime and self.workers > 1:
                jobs.append(self._submit(pool, anytime[0], solvers[anytime[0]], 2000, self.left))
            _wait(jobs)

    def _submit(
        self, pool: ThreadPoolExecutor, name: str, spec: SolverSpec, stream: int, seconds: float
    ) -> "Future[None]":
        """Run a solver in another thread, under the same clock."""
        context = copy_context()
        return pool.submit(lambda: context.run(self._solve, name, spec, stream, seconds))

    def _solve(self, name: str, entry: SolverSpec, stream: int, seconds: float) -> None:
        if seconds <= 0 or self.proven.is_set():
            return
        rng = np.random.default_rng([self.seed, stream])
        start = self.found.solution if len(self.found.solution.actions) and not self.found.cut_off else None
        try:
            options = SolverOptions(seconds, rng, start, self.proven.is_set)
            self._keep(name, entry.solver(self.problem, self.instance, options))
            self.any_succeeded = True
        except Exception as error:  # one failing solver does not end the run
            reason = one_line(f"{type(error).__name__}: {error}", 200)
            if not isinstance(error, OutOfTimeError):
                self.failures[name] = reason
            _log.warning("Solver %s failed and is left out: %s", name, reason)
            _log.debug("Solver %s", name, exc_info=True)

    def _keep(self, name: str, solution: Solution) -> None:
        """Record a better solution or bound, after the environment has checked its cost and legality."""
        if solution.actions is self.found.solution.actions and not solution.optimal:  # already checked
            with self.lock:
                self.found.bound = max(self.found.bound, solution.bound)
                if self.found.proven:
                    self.proven.set()
            return
        checked = replay(self.problem, self.instance, solution.actions)
        if checked.illegal.any():
            at = int(np.argmax(checked.illegal))
            raise ValueError(f"Solver {name} returned a plan whose action {at} is illegal; this is a bug.")
        if checked.refused and not checked.cut_off:
            raise OutOfTimeError(f"{checked.refused}; with more time it may be complete")
        cost = float(checked.costs[-1])
        rank = (float(checked.cut_off), *self.problem.sort_key(checked.costs, checked.rewards))  # finished ones first
        now = perf_counter() - self.began
        with self.lock:
            self.found.bound = max(self.found.bound, solution.bound)
            better = rank < self.rank and not np.allclose(rank, self.rank, rtol=0.0, atol=1e-12)
            if better or (solution.optimal and rank <= self.rank):
                self.rank, self.found.cut_off = rank, checked.cut_off
                optimal = solution.optimal
                self.found.solution = Solution(solution.actions, cost, solution.bound, name, now, optimal)
            if better:
                self.found.history.append((now, name, cost))
                if self.listener is not None:
                    self.listener(now, name, cost)
            if self.found.proven:
                self.proven.set()


def _wait(jobs: list["Future[None]"]) -> None:
    for job in jobs:
        job.result()


def as_solver(solvers: Mapping[str, SolverSpec], workers: int | None = None) -> Solver:
    """Return the whole portfolio as one solver, for comparison with its members."""

    def solve(problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        try:
            found = plan(problem, instance, options.seconds, options.draw_seed(), workers, solvers)
        except OutOfTimeError:  # evaluations try very short limits on purpose, and judge what was done by then
            return Solution(np.zeros((0, 2), np.int32), np.inf, found_by="planner: out of time")
        best = found.solution
        return Solution(best.actions, best.objective, found.bound, f"planner: {best.found_by}", found.seconds)

    return solve
