"""Divide and conquer: any solver or agent plans for the parts of a large cluster, in rounds.

A step of an agent takes time in proportion to the machines, and larger clusters get more moves, so an episode takes
quadratic time. On parts of a fixed size it takes linear time. Each round has three steps:

1. Divide the cluster, keeping the machines together that the plan so far connects (`division.py`).
2. Plan for each part from its original state, with its moves so far as the start, and a few more moves to spend.
3. Keep the better plan of each part, and of these the best moves that the limit allows (`reunion.py`).

Source: Zheng et al., "UDC: A Unified Neural Divide-and-Conquer Framework for Large-Scale Combinatorial Optimization
Problems", NeurIPS 2024, section 3. The paper learns the division; here it is random.
"""

import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.replay import best_solution, replay
from allocenv.core.solving.solver import Solution, Solver, SolverOptions, SolverSpec, never
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of, moves_of
from allocenv.problems.vm.solvers.large.division import Divider, Part, chains_of, indices_by_label
from allocenv.problems.vm.solvers.large.reunion import RatedMoves, best_moves, rate_moves
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError, is_bug, one_line
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.workers import Workers, spare_workers

PMS_PER_PART = 250
MIN_MOVES_PER_PART = 25  # with fewer, a part could not afford the chains that take several moves
MIN_PARTS = 4  # the planner does not divide a cluster into fewer
SEARCH_PART_SECONDS = 0.15  # for the search on one part

SPARE_MOVES = 0.2  # the parts together may exceed the move limit by this fraction, so that the best moves can be chosen
SATURATED = 0.9  # a part that gets to keep this fraction of its moves could use more
UNSATURATED_WEIGHT = 0.05  # the claim of other machines to spare moves, relative to those of a saturated part

MIN_ROUND_GAIN = 0.01  # a round that adds less than this fraction to the plan's gain is the last
LATER_ROUNDS_FRACTION = 0.5  # rounds after the first must be expected to end within this fraction of the time limit

MIN_PARTS_PER_WORKER = 2  # a process for fewer is not worth starting
PARTS_AHEAD = 2  # that a worker is given, so that it has one when it finishes another

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Divided:
    """A solver that runs another one on the parts of a cluster, in `options.workers` processes.

    Unless the time limit cuts a round short, the plan does not depend on the number of workers. A part on which the
    solver fails keeps its moves so far, and a warning is logged. If it fails on all parts, its error is raised.

    Args:
        solver: any solver of VM rescheduling. For an agent, see `allocenv.agents.solvers.episodes.planning_solver`.
        part_seconds: the time limit for one part. A search needs it, because it uses all the time that it gets.
        n_parts: the number of parts; by default, one for every 250 machines, as long as each gets 25 moves.
        max_rounds: the maximum number of rounds. They also end once one gains little, or time is short.
    """

    solver: Solver
    part_seconds: float = np.inf
    n_parts: int | None = None
    max_rounds: int = 20

    def __call__(self, problem: VMRescheduling, cluster: Cluster, options: SolverOptions) -> Solution:
        start_time = clock.tick()
        n_parts = self.n_parts or count_parts(cluster.n_pms, problem.max_moves)

        with spare_workers(options.workers - 1) as workers:
            rounds = _Rounds(self, problem, Divider(cluster, n_parts), options, start_time + options.seconds, workers)
            for _ in range(self.max_rounds):
                round_start = clock.tick()
                gain_before = rounds.plan.rates.sum()
                rounds.play_round()

                now = clock.tick()
                has_time = (now - start_time) + (now - round_start) < LATER_ROUNDS_FRACTION * options.seconds
                has_gained = rounds.plan.rates.sum() > (1 + MIN_ROUND_GAIN) * gain_before
                if not has_time or not has_gained or options.stop():
                    break

        actions = actions_of(problem, rounds.plan.moves)
        return best_solution(problem, cluster, actions, "divided", start_time, options.start)


def count_parts(n_pms: int, max_moves: int) -> int:
    """Return the number of parts that suits a cluster and a move limit."""
    return max(min(n_pms // PMS_PER_PART, max_moves // MIN_MOVES_PER_PART), 1)


def is_large(problem: VMRescheduling) -> bool:
    """Return whether the planner divides the problem's clusters."""
    return count_parts(problem.dims.pms, problem.max_moves) >= MIN_PARTS


def divide_if_large(problem: VMRescheduling, solvers: Mapping[str, SolverSpec]) -> dict[str, SolverSpec]:
    """Return the planner's portfolio, in which agents and rules work on parts if the cluster is large.

    They then run before the searches, agents first, and may take all the time: on such a cluster, a search is too slow
    to make up for an unfinished episode. The other solvers still see the whole cluster.
    """
    if not is_large(problem):
        return dict(solvers)

    agents = [name for name, spec in solvers.items() if spec.learned and spec.role != "none"]
    heuristics = [name for name, spec in solvers.items() if spec.role == "start" and not spec.learned]

    # On the whole cluster, `greedy` could take all the time to find less than `best_fit` does.
    left_out = [*agents, *heuristics, *(["greedy"] if "best_fit" in solvers else [])]
    portfolio = {name: spec for name, spec in solvers.items() if name not in left_out}
    for name in agents + heuristics:
        portfolio[name] = solvers[name]._replace(solver=Divided(solvers[name].solver), role="quick")

    # For `empty`, `balance` and `cpu:64x2`, the search gains no more on parts. Pending VMs may need any machine.
    search = solvers.get("ruin_recreate")
    if search is not None and search.role == "anytime" and problem.minimises == "fragment rate":
        portfolio["ruin_recreate_divided"] = SolverSpec(Divided(search.solver, SEARCH_PART_SECONDS), "start")
    return portfolio


class _PartJob(NamedTuple):
    """The task of planning for one part."""

    label: int  # of the part
    part: Part
    start: IntArray  # [n, 3]  its moves so far
    max_moves: int
    seed: int


#: By the label of a part: its new moves [n, 3], or why it has none. Parts for which there was no time are missing.
_Outcomes = dict[int, IntArray | Exception]


class _Rounds:
    """One run of `Divided`, with its best plan so far."""

    def __init__(
        self,
        config: Divided,
        problem: VMRescheduling,
        divider: Divider,
        options: SolverOptions,
        deadline: float,
        workers: Workers,
    ) -> None:
        self.config = config
        self.problem = problem
        self.divider = divider
        self.cluster = divider.cluster
        self.options = options
        self.deadline = deadline
        self.workers = workers

        self.plan = self._initial_plan()
        self.n_movable = np.bincount(self.cluster.bin_of[self.cluster.can_move], minlength=self.cluster.n_pms)
        self.is_saturated = np.ones(self.cluster.n_pms, np.bool_)  # in the machine's last part
        self.has_succeeded = False

    def play_round(self) -> None:
        """Divide, conquer and reunite once, and keep the new plan unless it is worse."""
        part_of = self.divider.divide(self.plan.moves, self.options.rng)
        budgets = self._budgets(part_of)
        new_moves = self._successes(self._solve_in_parallel(self._jobs(part_of, budgets)))

        candidate = self._reunite(part_of, rate_moves(self.problem, self.cluster, new_moves))
        if self._rank(candidate) <= self._rank(self.plan):
            self.plan = candidate
        self.is_saturated = (self._sum_by_part(part_of, self.plan.moves) >= SATURATED * budgets)[part_of]

    def _initial_plan(self) -> RatedMoves:
        """Return the start solution without the chains that are too long for a part."""
        start = self.options.start
        moves = np.zeros((0, 3), np.int32) if start is None else moves_of(self.problem, start.actions)

        chain_of = chains_of(self.cluster, moves)
        is_short = np.bincount(chain_of)[chain_of[moves[:, 1]]] <= self.divider.part_size
        return rate_moves(self.problem, self.cluster, moves[is_short])

    def _rank(self, plan: RatedMoves) -> tuple[float, ...]:
        return self.problem.sort_key(plan.objectives, plan.rates)

    def _sum_by_part(self, part_of: LongArray, moves: IntArray, values: Array | None = None) -> Array:
        """Return the number of moves in each part, or the sum of their values."""
        return np.bincount(part_of[moves[:, 1]], values, minlength=self.divider.n_parts)

    # Dividing

    def _budgets(self, part_of: LongArray) -> LongArray:
        """Return the move limit of each part: its moves so far, and a share of the spare ones."""
        claims = self.n_movable * np.where(self.is_saturated, 1.0, UNSATURATED_WEIGHT)
        part_claims = np.bincount(part_of, claims, minlength=self.divider.n_parts)
        n_spare = (1 + SPARE_MOVES) * self.problem.max_moves - len(self.plan.moves)

        shares = np.ceil(n_spare * part_claims / (part_claims.sum() or 1.0)).astype(np.int64)
        budgets: LongArray = np.minimum(self._sum_by_part(part_of, self.plan.moves) + shares, self.problem.max_moves)
        return budgets

    def _jobs(self, part_of: LongArray, budgets: LongArray) -> list[_PartJob]:
        moves = self.plan.moves
        indices = indices_by_label(part_of[moves[:, 1]], self.divider.n_parts)
        return [
            _PartJob(label, part, moves[indices[label]], int(budgets[label]), self.options.draw_seed())
            for label, part in enumerate(self.divider.parts(part_of))
            if budgets[label] > 0
        ]

    # Conquering

    def _solve_in_parallel(self, jobs: Sequence[_PartJob]) -> _Outcomes:
        """Solve the jobs from the first on, while the workers solve them from the last. Threads would wait for the GIL.

        This process waits for no worker. It repeats any job of theirs that is unfinished or has failed.
        """
        if not self.workers.has_started:
            self.workers.n_workers = min(self.workers.n_workers, len(jobs) // MIN_PARTS_PER_WORKER)

        outcomes: _Outcomes = {}
        unclaimed = deque(jobs)
        futures: dict[int, Future[IntArray]] = {}
        for job in jobs:
            future = futures.get(job.label)
            if future is None:
                unclaimed.popleft()
            elif future.done() and future.exception() is None:
                outcomes[job.label] = future.result()
                continue

            seconds = min(self.config.part_seconds, self.deadline - clock.tick())
            if seconds <= 0 or self.options.stop():
                continue

            self._supply_workers(unclaimed, futures, seconds)
            try:
                outcomes[job.label] = _solve_part(*self._arguments(job, seconds), self.options.stop)
            except Exception as error:  # one failing part does not end the round
                outcomes[job.label] = error
        return outcomes

    def _supply_workers(self, unclaimed: deque[_PartJob], futures: dict[int, Future[IntArray]], seconds: float) -> None:
        """Give the last unclaimed jobs to the workers, as far as these have room, and note their futures by label."""
        if clock.is_counted():  # which does not see other processes
            return

        n_running = sum(not future.done() for future in futures.values())
        for _ in range(min(len(unclaimed), PARTS_AHEAD * self.workers.n_workers - n_running)):
            try:
                future = self.workers.submit(_solve_part, *self._arguments(unclaimed[-1], seconds))
            except (BrokenProcessPool, UnpicklableError) as error:
                warn_once(f"Warning: the parts are solved in one process. {one_line(str(error), 200)}")
                self.workers.n_workers = 0
                return
            futures[unclaimed.pop().label] = future

    def _arguments(self, job: _PartJob, seconds: float) -> tuple[Solver, VMRescheduling, Cluster, _PartJob, float]:
        """Return what `_solve_part` needs, which leaves out the rest of the cluster."""
        cluster = self.divider.cut_out(job.part)
        problem = replace(self.problem.for_instances([cluster]), max_moves=job.max_moves, goal=None)
        return self.config.solver, problem, cluster, job, seconds

    def _successes(self, outcomes: _Outcomes) -> IntArray:
        """Return the moves of all parts in their order, [n, 3], and report the failures."""
        in_order = [outcomes[label] for label in sorted(outcomes)]
        plans = [outcome for outcome in in_order if not isinstance(outcome, Exception)]
        failures = [outcome for outcome in in_order if isinstance(outcome, Exception)]
        self.has_succeeded |= bool(plans)

        if failures:
            error = failures[0]
            if not self.has_succeeded:
                raise error
            message = "A solver failed on %d of %d parts, which keep their moves so far: %s"
            _log.warning(message, len(failures), len(in_order), error, exc_info=error if is_bug(error) else None)
        return np.concatenate([np.zeros((0, 3), np.int32), *plans])

    # Reuniting

    def _reunite(self, part_of: LongArray, new: RatedMoves) -> RatedMoves:
        """Return the best moves from the better of each part's old and new plan."""
        old = self.plan

        # Moves are scarce once the limit is used up: each then displaces one of the worst in the plan.
        price = old.rates.min() if len(old.moves) >= SATURATED * self.problem.max_moves else 0.0
        old_value = self._sum_by_part(part_of, old.moves, np.maximum(old.rates - price, 0))
        new_value = self._sum_by_part(part_of, new.moves, np.maximum(new.rates - price, 0))
        is_improved = (new_value > old_value)[part_of]

        keeps_old = ~is_improved[old.moves[:, 1]]
        takes_new = is_improved[new.moves[:, 1]]
        moves = np.concatenate([old.moves[keeps_old], new.moves[takes_new]])
        rates = np.concatenate([old.rates[keeps_old], new.rates[takes_new]])
        return best_moves(self.problem, self.cluster, moves, rates)


def _solve_part(
    solver: Solver,
    problem: VMRescheduling,
    cluster: Cluster,
    job: _PartJob,
    seconds: float,
    stop: Callable[[], bool] = never,
) -> IntArray:
    """Return the solver's moves for the cluster of one part, [n, 3], in the indices of the whole cluster."""
    start = None
    if len(job.start):
        start_actions = actions_of(problem, job.part.to_local(job.start))
        replayed = replay(problem, cluster, start_actions)
        if not replayed.refused:  # a part is stricter about racks than the cluster
            start = Solution(start_actions, float(replayed.costs[-1]))

    actions = solver(problem, cluster, SolverOptions(seconds, np.random.default_rng(job.seed), start, stop)).actions
    if refused := replay(problem, cluster, actions).refused:
        raise UserError(f"Its plan is illegal: {refused}")
    return job.part.to_global(moves_of(problem, actions))
