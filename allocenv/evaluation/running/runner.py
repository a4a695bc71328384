"""Runs of methods on the same instances: the objective, the time and the legality of each plan.

Solvers run under the counted clock of `core.solving`: a limit of one second is one second of work on the reference
machine. So an evaluation gives the same results every time, on any machine and in any number of processes. The times
that it reports are measured.
"""

import itertools
import math
import traceback
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.reporting.rows import Row
from allocenv.core.solving.clock import counted, ran_out_of
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import BatchSolver, Solution, Solver, SolverOptions
from allocenv.evaluation import kinds
from allocenv.evaluation.running.comparisons import RowListener, collect_rows
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import is_bug, one_line
from allocenv.utils.pool import Pool, TaskName, local_pool
from allocenv.utils.profiling import Usage
from allocenv.utils.task_cache import ResultCache

BATCH_INSTANCES = 32  # that a `BatchSolver` gets at a time
BATCH_MARK = "+"  # follows the first of them in the name of a task

MAX_ERROR_LENGTH = 600  # the longest exception message stored in a row, in characters


@dataclass(frozen=True)
class Method:
    """A solver or a policy in an evaluation."""

    solvers: Sequence[Solver]  # one, or one for each training run of an agent
    kind: str = kinds.RULE
    limit: float = np.inf  # in seconds of the counted clock
    problem: Problem | None = None  # the problem with the method's own `interface_params`, if they differ
    batch_solvers: Sequence[BatchSolver] = ()  # if given, the runner calls them in place of `solvers`


@dataclass(frozen=True)
class MethodRunner:
    """A runner of methods on the same instances. It is the `Work` of a pool.

    A task runs all methods of a round on one instance with one seed, and is named `round/instance/seed`. Each method
    gets a generator seeded `[seed, instance]`, so results depend neither on the order of tasks nor on their worker.
    The measured times assume that the machine runs nothing but the workers.

    Methods with `batch_solvers` have tasks of their own, each on a batch of instances that share its time.

    Args:
        problem: the problem, sized to fit the instances.
        instances: (label, instance) pairs.
        rounds: each round's methods by name. A method may appear in several rounds with different time limits.
    """

    problem: Problem
    instances: Sequence[tuple[str, Instance]]
    rounds: Sequence[Mapping[str, Method]]

    def __call__(self, task: TaskName) -> list[dict[str, Any]]:
        """Run a task, and return its rows as dictionaries."""
        round_index, instance_index, seed = map(int, task.replace(BATCH_MARK, "").split("/"))
        label, instance = self.instances[instance_index]

        records = []
        for name, method in self.rounds[round_index].items():
            if bool(method.batch_solvers) != (BATCH_MARK in task):
                continue

            problem = method.problem or self.problem
            for run, solver in enumerate(method.solvers):
                options = SolverOptions(method.limit, np.random.default_rng([seed, instance_index]))
                if method.batch_solvers:
                    batch = self.instances[instance_index : instance_index + BATCH_INSTANCES]
                    rows = _evaluate_batch(problem, batch, name, method.batch_solvers[run], solver, options)
                else:
                    rows = [evaluate_method(problem, label, instance, name, solver, options)]
                records += [replace(row, seed=seed, limit=method.limit, run=run).to_dict() for row in rows]
        return records

    def run(
        self,
        pool: Pool,
        seed: int = 0,
        seeds: int = 1,
        listener: RowListener | None = None,
        cache: ResultCache | None = None,
    ) -> list[Row]:
        """Run all tasks, and return their rows in a fixed order.

        Args:
            pool: a pool whose `Work` is this runner.
            seed: the first seed.
            seeds: the number of consecutive seeds per method.
            listener: a function called with each row as it arrives.
            cache: a store of finished tasks, which are not run again.
        """
        parts = [str(index) for index in range(len(self.instances))]
        if any(method.batch_solvers for methods in self.rounds for method in methods.values()):
            parts = [part + BATCH_MARK for part in parts[::BATCH_INSTANCES]] + parts

        grid = itertools.product(range(len(self.rounds)), parts, range(seed, seed + seeds))
        tasks = [f"{round_index}/{part}/{task_seed}" for round_index, part, task_seed in grid]
        return collect_rows(pool, tasks, listener, cache)


def run_methods(
    problem: Problem,
    instances: Iterable[tuple[str, Instance]],
    methods: Mapping[str, Solver | Method],
    seed: int = 0,
    listener: RowListener | None = None,
    seeds: int = 1,
    processes: int = 1,
) -> list[Row]:
    """Run one round of methods on this machine. `MethodRunner` and its `run` describe the arguments.

    Raises:
        UserError: several processes on a system that cannot fork.
    """
    only_round = {name: method if isinstance(method, Method) else Method([method]) for name, method in methods.items()}
    runner = MethodRunner(problem, list(instances), [only_round])

    with local_pool(runner, processes) as pool:
        return runner.run(pool, seed, seeds, listener)


def _evaluate_batch(
    problem: Problem,
    instances: Sequence[tuple[str, Instance]],
    name: str,
    solve_batch: BatchSolver,
    solver: Solver,
    options: SolverOptions,
) -> list[Row]:
    """Run one method on all the instances at once. Each row gets an equal share of the time."""
    try:
        with counted(), Usage() as usage:
            solutions = solve_batch(problem, [instance for _, instance in instances])
    except Exception:  # one by one, the error recurs on the instances that cause it, and spares the others
        return [evaluate_method(problem, label, instance, name, solver, options) for label, instance in instances]

    rows = []
    for (label, instance), solution in zip(instances, solutions, strict=True):
        row = evaluate_method(problem, label, instance, name, _returning(solution), options)
        n_shares = len(instances)
        rows.append(replace(row, wall=usage.wall / n_shares, cpu=usage.cpu / n_shares, peak_mb=usage.peak_mb))
    return rows


def _returning(solution: Solution) -> Solver:
    return lambda problem, instance, options: solution


def evaluate_method(
    problem: Problem, label: str, instance: Instance, name: str, solver: Solver, options: SolverOptions
) -> Row:
    """Run one method on one instance, and replay its plan in the environment. Only the method's own time is measured.

    If the method raises an exception, its row is illegal and holds the message, so that the evaluation can go on.
    For a bug it also holds the traceback, which thus reaches the main process from any worker.
    """
    failure = ""
    bug_traceback = ""
    with counted(), Usage() as usage:
        try:
            solution = solver(problem, instance, options)
        except Exception as error:
            message = one_line(f"{type(error).__name__}: {error}", MAX_ERROR_LENGTH)
            failure = f"no plan: {message}".removesuffix(".")
            bug_traceback = traceback.format_exc() if is_bug(error) else ""
            solution = Solution(np.zeros((0, 2), np.int32), np.inf)
        out_of_time = math.isfinite(options.seconds) and ran_out_of(options.seconds) and not solution.proven

    is_measured = solution.measurement is not None
    replay_result = replay(problem, instance, solution.actions[:0] if is_measured else solution.actions)
    reason_refused = failure or replay_result.refused

    row = Row(
        method=name,
        instance=label,
        start=float(replay_result.costs[0]),
        objective=float(replay_result.costs[-1]),
        bound=solution.bound,
        decisions=len(solution.actions),
        legal=not reason_refused,
        wall=usage.wall,
        cpu=usage.cpu,
        peak_mb=usage.peak_mb,
        metrics=replay_result.metrics,
        refused=reason_refused,
        curves=spec_of(problem).report.curves(replay_result.state, 0),
        proven=solution.proven,
        out_of_time=out_of_time,
        traceback=bug_traceback,
    )
    if solution.measurement is None:
        return row

    row = replace(row, legal=True, refused="")  # the empty plan that was replayed need not be a whole episode
    measurement = solution.measurement
    return replace(row, objective=solution.objective, metrics=measurement.metrics, curves=measurement.curves)
