"""The anytime planner: a portfolio of heuristics, search, an exact solver and trained policies within a time limit.

Quick solvers and trained policies run first, then search continues from the best of their plans on every core. Its
result warm-starts the exact solver, which runs alongside the search and ends the run once it has proven the optimum.
The incumbent is always kept.
"""

import itertools
import logging
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.solving import clock
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import BOUND_TOLERANCE, Solution, Solver, SolverOptions, SolverSpec
from allocenv.utils.errors import UserError, is_bug, one_line
from allocenv.utils.processes.cores import usable_cores
from allocenv.utils.processes.workers import default_processes, spare_workers

MIN_EXACT_SECONDS = 0.5  # with a shorter time limit, an exact solver is not worth starting...
MIN_EXACT_SECONDS_WITH_STARTS = 0.1  # ...unless `start` solvers give a good plan without any search
WARM_START_FRACTION = 0.15  # fraction of the time limit spent on search before the exact solver starts
MAX_WARM_START_SECONDS = 1.0
FIRST_ATTEMPT_FRACTION = 0.2  # fraction of the time limit for the exact solver's attempt before the `start` solvers
MAX_FIRST_ATTEMPT_SECONDS = 1.0
START_FRACTION = 0.35  # the fraction of the time limit that one `start` solver may take
TRIAL_FRACTION = 0.15  # the fraction of the time limit in which a special search may take the lead
MIN_SEARCH_FRACTION = 0.05  # a search with less than this fraction of the time limit is not worth starting
RANK_TOLERANCE = 1e-12  # a smaller improvement is rounding noise

# Each run of a solver gets the generator [seed, stream].
FIRST_SEARCH_STREAM = 1000
SEARCH_BESIDE_EXACT_STREAM = 2000
SEARCH_AFTER_EXACT_STREAM = 3000

_log = logging.getLogger(__name__)

Listener = Callable[[float, str, float], None]  # called with the seconds, solver and objective of every improvement


class NoPlanError(UserError):
    """The solvers produced no plan. Returning an empty plan instead would wrongly suggest there is nothing to gain."""


class OutOfTimeError(NoPlanError):
    """No solver failed, but the time limit was too short to find a plan."""


@dataclass
class PlanResult:
    """The best plan of a run, with its history."""

    solution: Solution
    start: float  # the objective before any action
    bound: float = -np.inf  # the highest lower bound of any solver
    history: list[tuple[float, str, float]] = field(default_factory=list)  # (seconds, solver, objective)
    seconds: float = 0.0  # the duration of the run
    cut_off: bool = False  # no plan finishes the episode within `max_steps`; this is the best unfinished one
    out_of_time: bool = False  # the time limit has interrupted the heuristic that the plan goes back to

    @property
    def proven(self) -> bool:
        """Whether the plan is proven optimal."""
        return self.solution.optimal or self.solution.objective <= self.bound + BOUND_TOLERANCE


def run_portfolio(
    problem: Problem,
    instance: Instance,
    solvers: Mapping[str, SolverSpec],
    seconds: float,
    seed: int = 0,
    workers: int | None = None,
    listener: Listener | None = None,
) -> PlanResult:
    """Return the best plan that a portfolio of solvers finds for one instance within a time limit.

    A solver that fails, or returns a plan that the environment rejects, is logged, and the others continue.

    Args:
        problem: the problem to plan for.
        instance: the instance to solve.
        solvers: the portfolio by name, such as `allocenv.problems.registry.solvers_of(problem)`. Quick solvers run in
            this order.
        seconds: the wall-time limit. A proof of optimality ends the run early.
        seed: the seed of all solvers. Under a time limit, results still depend on the machine's speed.
        workers: the number of threads, and of processes for a large instance. By default there is a thread for each
            core, and only this process.
        listener: a function called on every improvement with the elapsed seconds, solver name and objective.

    Raises:
        UserError: `seconds` is not positive, no solver finished, or some solvers failed and the rest neither found a
            plan nor proved that doing nothing is optimal.
    """
    if not seconds > 0:
        raise UserError(f"Expected a positive time limit, got {seconds} s.")
    if all(spec.role in ("none", "external") for spec in solvers.values()):
        raise NoPlanError("No solver of this problem takes part in planning. Compare them with `evaluate` instead.")

    if clock.is_counted():
        workers = 1  # several threads would advance the counted clock in an unpredictable order
    portfolio = _Portfolio(problem, instance, solvers, seconds, seed, workers or usable_cores(), listener)
    with spare_workers((workers or default_processes()) - 1):  # all solvers share them, if any starts them
        return portfolio.run()


def as_solver(solvers: Mapping[str, SolverSpec], workers: int | None = None) -> Solver:
    """Return the whole portfolio as one solver, for comparison with its members."""

    def solve(problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        try:
            result = run_portfolio(problem, instance, solvers, options.seconds, options.draw_seed(), workers)
        except OutOfTimeError:  # evaluations try very short limits on purpose
            return Solution(np.zeros((0, 2), np.int32), np.inf, found_by="planner: out of time")

        best = result.solution
        return Solution(best.actions, best.objective, result.bound, f"planner: {best.found_by}", result.seconds)

    return solve


class _SolverJob(NamedTuple):
    """One run of a solver."""

    name: str
    stream: int
    seconds: float
    workers: int = 1


class _Portfolio:
    """One planning run. Its threads share the incumbent under a lock."""

    def __init__(
        self,
        problem: Problem,
        instance: Instance,
        solvers: Mapping[str, SolverSpec],
        seconds: float,
        seed: int,
        workers: int,
        listener: Listener | None,
    ) -> None:
        self.problem = problem
        self.instance = instance
        self.solvers = solvers
        self.time_limit = seconds
        self.seed = seed
        self.workers = workers
        self.listener = listener

        self.lock = threading.Lock()
        self.proven = threading.Event()
        self.failures: dict[str, str] = {}  # solver -> reason
        self.any_succeeded = False

        # The first incumbent is the empty plan. It is invalid if the episode has to be finished.
        no_actions = np.zeros((0, 2), np.int32)
        unchanged = replay(problem, instance, no_actions)
        initial_cost = float(unchanged.costs[0])
        objective = np.inf if unchanged.refused else initial_cost
        self.result = PlanResult(Solution(no_actions, objective, found_by="nothing to do"), start=initial_cost)
        self.best_rank: tuple[float, ...] = (np.inf,)
        if problem.may_stop:
            self.best_rank = (0.0, *problem.sort_key(unchanged.costs, unchanged.rewards))

        self.start_time = clock.tick()  # only now, since the replay of a large instance could take all the time

    def run(self) -> PlanResult:
        for name in self._solvers_with_role("quick"):
            self._solve(_SolverJob(name, 0, self._seconds_left(), self.workers))

        exact_solvers = self._solvers_with_role("exact")
        if exact_solvers and self.time_limit >= MIN_EXACT_SECONDS:
            self._solve_with_proof(exact_solvers[0])
        elif exact_solvers and self._solvers_with_role("start") and self.time_limit >= MIN_EXACT_SECONDS_WITH_STARTS:
            self._find_starts()
            self._solve_exactly_beside_search(exact_solvers[0])
        else:
            self._find_starts()
            self._search(self._seconds_left())

        # An interrupt moves the clock far forward, so cap the duration.
        self.result.seconds = min(clock.tick() - self.start_time, self.time_limit)
        self._validate_result()
        return self.result

    def _solvers_with_role(self, role: str) -> list[str]:
        return [name for name, spec in self.solvers.items() if spec.role == role]

    def _searches(self) -> list[str]:
        """Return the anytime solvers that suit the best plan so far; see `SolverSpec.only_after`."""
        leader = self.result.solution.found_by
        searches = {name: self.solvers[name].only_after for name in self._solvers_with_role("anytime")}

        specialists = [name for name, only_after in searches.items() if only_after and leader in (name, only_after)]
        return specialists or [name for name, only_after in searches.items() if not only_after]

    def _seconds_left(self) -> float:
        return self.time_limit - (clock.tick() - self.start_time)

    def _search(self, seconds: float) -> None:
        """Run the anytime solvers on all workers, repeating them if there are more workers than solvers."""
        searches = self._searches()
        if not searches or seconds <= 0:
            return

        names = itertools.islice(itertools.cycle(searches), max(self.workers, len(searches)))
        jobs = [_SolverJob(name, stream, seconds) for stream, name in enumerate(names, FIRST_SEARCH_STREAM)]
        self._run_in_threads([partial(self._solve, job) for job in jobs], self.workers)

    def _find_starts(self) -> None:
        """Run the `start` solvers, and then give a trial to each special search that would otherwise stay out."""
        for name in self._solvers_with_role("start"):
            seconds = min(START_FRACTION * self.time_limit, self._seconds_left())
            self._solve(_SolverJob(name, 0, seconds, self.workers))

        for name in self._solvers_with_role("anytime"):
            if self.solvers[name].only_after and name not in self._searches():
                self._solve(_SolverJob(name, 0, min(TRIAL_FRACTION * self.time_limit, self._seconds_left())))

    def _solve_with_proof(self, exact_solver: str) -> None:
        """Find a good plan, then run the exact solver until the time limit or a proof."""
        quick_seconds = self.time_limit - self._seconds_left()

        if self._solvers_with_role("start"):
            attempt_seconds = min(FIRST_ATTEMPT_FRACTION * self.time_limit, MAX_FIRST_ATTEMPT_SECONDS)
            self._solve(_SolverJob(exact_solver, 0, min(attempt_seconds, self._seconds_left())))
        self._find_starts()

        # If the quick solvers took longer than the warm start would, the instance is so large that the bound needs all
        # the time.
        warm_start_seconds = min(WARM_START_FRACTION * self.time_limit, MAX_WARM_START_SECONDS)
        if quick_seconds < warm_start_seconds:
            self._search(min(warm_start_seconds, self._seconds_left()))

        self._solve_exactly_beside_search(exact_solver)

    def _solve_exactly_beside_search(self, exact_solver: str) -> None:
        """Run the exact solver for the rest of the time, and a search beside it if there is a second worker."""
        tasks: list[Callable[[], None]] = [partial(self._solve_exactly_then_search, exact_solver)]
        if self.workers > 1:
            tasks.append(partial(self._search_until_the_end, SEARCH_BESIDE_EXACT_STREAM))
        self._run_in_threads(tasks, len(tasks))

    def _solve_exactly_then_search(self, exact_solver: str) -> None:
        """Run the exact solver. If its model is too large and it gives up, search for the rest of the time."""
        self._solve(_SolverJob(exact_solver, 0, self._seconds_left()))
        if self._seconds_left() > MIN_SEARCH_FRACTION * self.time_limit:
            self._search_until_the_end(SEARCH_AFTER_EXACT_STREAM)

    def _search_until_the_end(self, stream: int) -> None:
        if searches := self._searches():
            self._solve(_SolverJob(searches[0], stream, self._seconds_left()))

    def _run_in_threads(self, tasks: Sequence[Callable[[], None]], n_threads: int) -> None:
        with ThreadPoolExecutor(n_threads) as pool:
            # Copy the context so that the threads use the same clock.
            futures = [pool.submit(copy_context().run, task) for task in tasks]
            for future in futures:
                future.result()

    def _solve(self, job: _SolverJob) -> None:
        if job.seconds <= 0 or self.proven.is_set():
            return

        has_plan = len(self.result.solution.actions) > 0 and not self.result.cut_off
        options = SolverOptions(
            seconds=job.seconds,
            rng=np.random.default_rng([self.seed, job.stream]),
            start=self.result.solution if has_plan else None,
            stop=self.proven.is_set,
            workers=job.workers,
        )

        spec = self.solvers[job.name]
        deadline = clock.now() + job.seconds
        try:
            solution = spec.solver(self.problem, self.instance, options)
            is_late = clock.now() >= deadline
            self._offer(job.name, solution)
            self.any_succeeded = True

            is_leader = self.result.solution.found_by == job.name or not self.result.history
            if is_leader and spec.role in ("quick", "start"):  # these run alone
                self.result.out_of_time = is_late
        except Exception as error:  # one failing solver does not end the run
            reason = one_line(f"{type(error).__name__}: {error}", 200)
            if not isinstance(error, OutOfTimeError):
                self.failures[job.name] = reason
            _log.warning("Solver %s failed and is left out: %s", job.name, reason, exc_info=is_bug(error))

    def _offer(self, name: str, solution: Solution) -> None:
        """Update the incumbent and the best bound with a solver's result."""
        is_incumbent = solution.actions is self.result.solution.actions
        if solution.optimal or not is_incumbent:
            self._keep_if_better(name, solution)

        with self.lock:
            self.result.bound = max(self.result.bound, solution.bound)
            if self.result.proven:
                self.proven.set()

    def _keep_if_better(self, name: str, solution: Solution) -> None:
        """Replay a solution, and make it the incumbent if it ranks better. Raises UserError if it is invalid."""
        replayed = replay(self.problem, self.instance, solution.actions)
        if replayed.illegal.any():
            step = int(np.argmax(replayed.illegal))
            raise UserError(f"Solver {name} returned a plan whose action {step} is illegal; this is a bug.")
        if replayed.refused and not replayed.cut_off:
            raise OutOfTimeError(f"{replayed.refused}; with more time it may be complete")

        cost = float(replayed.costs[-1])
        rank = (float(replayed.cut_off), *self.problem.sort_key(replayed.costs, replayed.rewards))  # finished first
        elapsed = clock.tick() - self.start_time

        with self.lock:
            improves = rank < self.best_rank and not np.allclose(rank, self.best_rank, rtol=0.0, atol=RANK_TOLERANCE)
            if improves or (solution.optimal and rank <= self.best_rank):
                self.best_rank = rank
                self.result.cut_off = replayed.cut_off
                self.result.solution = Solution(solution.actions, cost, solution.bound, name, elapsed, solution.optimal)
            if improves:
                self.result.history.append((elapsed, name, cost))
                if self.listener is not None:
                    self.listener(elapsed, name, cost)

    def _validate_result(self) -> None:
        """Raise NoPlanError if the plan may be empty only because solvers failed or ran out of time."""
        if self.result.history or self.result.proven:
            return

        # Another solver's success is not enough here: it may only compute a bound.
        if self.failures:
            first_reason = next(iter(self.failures.values()))
            names = ", ".join(self.failures)
            raise NoPlanError(f"No plan was found, and these solvers failed: {names} ({first_reason}).")
        if not self.any_succeeded:
            raise OutOfTimeError("No plan was found: no solver finished within the time limit. Allow more time.")
