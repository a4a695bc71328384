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
import traceback
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.replay import best_solution, replay
from allocenv.core.solving.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of, moves_of
from allocenv.problems.vm.solvers.large.division import Divider, Part, chains_of, indices_by_label
from allocenv.problems.vm.solvers.large.reunion import RatedMoves, best_moves, rate_moves
from allocenv.utils.errors import UserError, is_bug, one_line
from allocenv.utils.process import Background, RemoteTracebackError, can_fork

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
GRACE_SECONDS = 2.0  # how long after the time limit a worker is given up
POLL_SECONDS = 0.05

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
        rounds = _Rounds(self, problem, Divider(cluster, n_parts), options, start_time + options.seconds)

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
    rules = [name for name, spec in solvers.items() if spec.role == "start" and not spec.learned]

    portfolio = {name: spec for name, spec in solvers.items() if name not in agents + rules}
    for name in agents + rules:
        portfolio[name] = solvers[name]._replace(solver=Divided(solvers[name].solver), role="quick")

    # For `empty`, `balance` and `cpu:64x2`, the search gains no more on parts. Pending VMs may need any machine.
    search = solvers.get("ruin_recreate")
    if search is not None and search.role == "anytime" and problem.minimises == "fragment rate":
        portfolio["ruin_recreate_divided"] = SolverSpec(Divided(search.solver, SEARCH_PART_SECONDS), "start")
    return portfolio


class _Job(NamedTuple):
    """The task of planning for one part."""

    label: int  # of the part
    part: Part
    start: IntArray  # [n, 3]  its moves so far
    max_moves: int
    seed: int


class _Failure(NamedTuple):
    """An error in a form that can be sent from any process."""

    reason: str
    bug_traceback: str  # empty for bad input

    @classmethod
    def of(cls, error: Exception) -> "_Failure":
        text = "".join(traceback.format_exception(error)) if is_bug(error) else ""
        return cls(one_line(f"{type(error).__name__}: {error}", 200), text)

    def to_error(self) -> Exception:
        if not self.bug_traceback:
            return UserError(self.reason)
        error = RuntimeError(self.reason)
        error.__cause__ = RemoteTracebackError(f"\n{self.bug_traceback}")
        return error


#: By the label of a part: its new moves [n, 3], or why it has none. Parts for which there was no time are missing.
_Outcomes = dict[int, IntArray | _Failure]


class _Rounds:
    """One run of `Divided`, with its best plan so far."""

    def __init__(
        self, config: Divided, problem: VMRescheduling, divider: Divider, options: SolverOptions, deadline: float
    ) -> None:
        self.config = config
        self.problem = problem
        self.divider = divider
        self.cluster = divider.cluster
        self.options = options
        self.deadline = deadline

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

    def _jobs(self, part_of: LongArray, budgets: LongArray) -> list[_Job]:
        moves = self.plan.moves
        indices = indices_by_label(part_of[moves[:, 1]], self.divider.n_parts)
        return [
            _Job(label, part, moves[indices[label]], int(budgets[label]), self.options.draw_seed())
            for label, part in enumerate(self.divider.parts(part_of))
            if budgets[label] > 0
        ]

    # Conquering

    def _solve_in_parallel(self, jobs: Sequence[_Job]) -> _Outcomes:
        """Share the jobs between this process and forked ones. Threads would wait for each other's Python code."""
        outcomes = self._solve_in_turn(jobs[:1])  # this loads the kernels, which the other processes then inherit
        jobs = jobs[1:]

        may_fork = can_fork() and not clock.is_counted()  # the counted clock does not see other processes
        n_workers = max(min(self.options.workers, len(jobs) // MIN_PARTS_PER_WORKER), 1) if may_fork else 1
        own_jobs, *other_shares = (jobs[worker::n_workers] for worker in range(n_workers))

        with ExitStack() as stack:
            workers = [stack.enter_context(Background(partial(self._solve_in_turn, share))) for share in other_shares]
            outcomes |= self._solve_in_turn(own_jobs)
            for worker, share in zip(workers, other_shares, strict=True):
                outcomes |= self._wait_for(worker, share)
        return outcomes

    def _wait_for(self, worker: Background[_Outcomes], jobs: Sequence[_Job]) -> _Outcomes:
        while not worker.is_done(POLL_SECONDS):
            if clock.tick() > self.deadline + GRACE_SECONDS:  # as after Ctrl-C
                return {}

        try:
            return worker.result()
        except ChildProcessError as error:
            return {job.label: _Failure(str(error), "") for job in jobs}

    def _solve_in_turn(self, jobs: Sequence[_Job]) -> _Outcomes:
        outcomes: _Outcomes = {}
        for job in jobs:
            seconds = min(self.config.part_seconds, self.deadline - clock.tick())
            if seconds <= 0 or self.options.stop():
                break
            try:
                outcomes[job.label] = self._solve(job, seconds)
            except Exception as error:  # one failing part does not end the round
                outcomes[job.label] = _Failure.of(error)
        return outcomes

    def _solve(self, job: _Job, seconds: float) -> IntArray:
        """Return the solver's moves for one part, [n, 3], in the indices of the whole cluster."""
        cluster = self.divider.cut_out(job.part)
        problem = replace(self.problem.for_instances([cluster]), max_moves=job.max_moves, goal=None)

        start_actions = actions_of(problem, job.part.to_local(job.start))
        replayed = replay(problem, cluster, start_actions)
        is_usable = len(start_actions) > 0 and not replayed.refused  # a part is stricter about racks than the cluster
        start = Solution(start_actions, float(replayed.costs[-1])) if is_usable else None

        options = SolverOptions(seconds, np.random.default_rng(job.seed), start, self.options.stop)
        actions = self.config.solver(problem, cluster, options).actions
        if refused := replay(problem, cluster, actions).refused:
            raise UserError(f"Its plan is illegal: {refused}")
        return job.part.to_global(moves_of(problem, actions))

    def _successes(self, outcomes: _Outcomes) -> IntArray:
        """Return the moves of all parts in their order, [n, 3], and report the failures."""
        in_order = [outcomes[label] for label in sorted(outcomes)]
        plans = [outcome for outcome in in_order if not isinstance(outcome, _Failure)]
        failures = [outcome for outcome in in_order if isinstance(outcome, _Failure)]
        self.has_succeeded |= bool(plans)

        if failures:
            error = failures[0].to_error()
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
