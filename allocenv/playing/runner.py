"""Runs of methods on the same instances: the objective, the time and the legality of each plan.

Solvers run under the counted clock of `core.solving`: a limit of one second is one second of work on the reference
machine. So an evaluation gives the same results every time, on any machine and in any number of processes. The times
that it reports are measured.
"""

import itertools
import json
import math
import traceback
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Instance, IntArray, Problem
from allocenv.core.problem.interface import with_interface
from allocenv.core.reporting.rows import Row, pack_plan
from allocenv.core.solving.clock import counted, ran_out_of
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import BATCH_INSTANCES, PolicySolver, graph_batch_size
from allocenv.core.solving.solver import BatchSolver, Replay, Solution, Solver, SolverOptions, SolverSpec
from allocenv.playing.collecting import RowListener, collect_rows
from allocenv.playing.profiling import Usage
from allocenv.problems.registry import spec_of
from allocenv.utils.code.source_files import is_library_code
from allocenv.utils.errors import is_bug, one_line
from allocenv.utils.processes.pool import TaskName, local_pool

MAX_ERROR_LENGTH = 600  # the longest exception message stored in a row, in characters
OBJECTIVE_TOLERANCES = (1e-4, 1e-6)  # relative and absolute; a solver may sum in another order or precision


@dataclass(frozen=True)
class Method:
    """A solver or a policy in an evaluation."""

    solvers: Sequence[Solver]  # one, or one for each training run of an agent
    kind: str = "heuristic"  # as a table shows it
    limit: float = np.inf  # in seconds of the counted clock
    problem: Problem | None = None  # the problem with the method's own `interface_params`, if they differ
    batch_solvers: Sequence[BatchSolver] = ()  # if given, the runner calls them in place of `solvers`
    baseline_name: str = ""  # its name among the problem's solvers; empty for the user's agents
    trained_for: str = ""  # the objective of a pretrained agent
    training_params: Mapping[str, Any] | None = None  # the problem's parameters in its training
    pretrained: str = ""  # its name
    starts: Mapping[str, Solution] = field(default_factory=dict)  # warm starts, by the label of their instance

    @classmethod
    def of(cls, name: str, spec: SolverSpec, problem: Problem, limit: float) -> Method:
        """Return the baseline that plays one of a problem's solvers, with a time limit in counted seconds."""
        return cls(
            [spec.solver],
            limit=limit,
            problem=with_interface(problem, spec.interface),
            batch_solvers=[spec.batch_solver] if spec.batch_solver else [],
            baseline_name=name,
            trained_for=spec.trained_for,
            training_params=spec.training_params,
            pretrained=spec.pretrained,
        )

    @property
    def is_baseline(self) -> bool:
        """Whether the method belongs to the problem, and is none of the user's agents."""
        return bool(self.baseline_name)


class WorkItem(NamedTuple):
    """Some methods of a round on consecutive instances, with one seed. As a string, it is a task of a pool."""

    round_index: int
    first: int
    n_instances: int
    seed: int
    methods: Sequence[str]
    of_baselines: bool  # or else of agents; no task has both

    def __str__(self) -> str:
        return json.dumps(self)

    @classmethod
    def parse(cls, text: TaskName) -> WorkItem:
        """Return the task with this string."""
        return cls(*json.loads(text))


@dataclass(frozen=True)
class MethodRunner:
    """A runner of methods on the same instances. It is the `Work` of a pool.

    Each method gets a generator seeded `[seed, instance]`, so results depend neither on the order of tasks nor on their
    worker. The measured times assume that the machine runs nothing but the workers.

    Methods with `batch_solvers` have tasks of their own, each on a batch of instances that share its time.

    Args:
        problem: the problem, sized to fit the instances.
        instances: (label, instance) pairs.
        rounds: each round's methods by name. A method may appear in several rounds with different time limits.
        catches_errors: whether a method that raises an exception gets an illegal row, so that the others can go on.
    """

    problem: Problem
    instances: Sequence[tuple[str, Instance]]
    rounds: Sequence[Mapping[str, Method]]
    catches_errors: bool = True

    def __call__(self, task: TaskName) -> list[dict[str, Any]]:
        """Run a task, and return its rows as dictionaries."""
        return [row.to_dict() for row in self.run_task(WorkItem.parse(task))]

    def run_task(self, task: WorkItem) -> list[Row]:
        """Run a task in this process."""
        return [row for name in task.methods for row in self._run_method(task, name)]

    def _run_method(self, task: WorkItem, name: str) -> Iterator[Row]:
        instances = self.instances[task.first : task.first + task.n_instances]
        method = self.rounds[task.round_index][name]
        problem = method.problem or self.problem

        for run, solver in enumerate(method.solvers):
            rows = _evaluate_batch(problem, instances, name, method.batch_solvers[run]) if method.batch_solvers else []
            if not rows:  # one by one, a batch's error recurs on the instances that cause it, and spares the others
                rng = np.random.default_rng([task.seed, task.first])
                for label, instance in instances:
                    options = SolverOptions(method.limit, rng, method.starts.get(label))
                    rows.append(evaluate_method(problem, label, instance, name, solver, options, self.catches_errors))
            yield from (replace(row, seed=task.seed, limit=method.limit, run=run) for row in rows)

    def missing_tasks(self, names: Collection[str], seeds: range, known_rows: Sequence[Row] = ()) -> list[TaskName]:
        """Return the tasks that compute those rows of these methods that are not known yet."""
        known = {(row.method, row.limit, row.instance, row.seed) for row in known_rows}

        tasks = []
        for (round_index, methods), seed in itertools.product(enumerate(self.rounds), seeds):
            names_by_instance = defaultdict(list)
            for name, method in methods.items():
                is_missing = [
                    name in names and (name, method.limit, label, seed) not in known for label, _ in self.instances
                ]
                if method.batch_solvers:
                    batches = _batches(is_missing, min(BATCH_INSTANCES, graph_batch_size(self.problem)))
                    tasks += [
                        WorkItem(round_index, first, size, seed, [name], method.is_baseline) for first, size in batches
                    ]
                else:
                    for index in np.flatnonzero(is_missing).tolist():
                        names_by_instance[index, method.is_baseline].append(name)

            for (index, of_baselines), missing_names in names_by_instance.items():
                tasks.append(WorkItem(round_index, index, 1, seed, missing_names, of_baselines))

        # Slow and quick tasks alternate, so that the first ones tell how long a chunk will take.
        return [str(task) for task in sorted(tasks, key=lambda task: task.first)]

    def in_order(self, rows: Iterable[Row]) -> list[Row]:
        """Sort rows by round, instance, seed and method."""
        instance_indices = {label: index for index, (label, _) in enumerate(self.instances)}
        places = {
            (name, method.limit): (round_index, method_index)
            for round_index, methods in enumerate(self.rounds)
            for method_index, (name, method) in enumerate(methods.items())
        }

        def position(row: Row) -> tuple[int, ...]:
            round_index, method_index = places[row.method, row.limit]
            return round_index, instance_indices[row.instance], row.seed, method_index, row.run

        return sorted(rows, key=position)


def _batches(is_missing: Sequence[bool], max_size: int) -> Iterator[tuple[int, int]]:
    """Yield the first index and the size of each batch of consecutive missing instances."""
    groups = itertools.groupby(range(len(is_missing)), lambda index: (is_missing[index], index // max_size))
    for (are_missing, _), group in groups:
        if are_missing:
            indices = list(group)
            yield indices[0], len(indices)


def run_methods(
    problem: Problem,
    instances: Iterable[tuple[str, Instance]],
    methods: Mapping[str, Solver | Method],
    seed: int = 0,
    listener: RowListener | None = None,
    seeds: int = 1,
    processes: int = 1,
) -> list[Row]:
    """Run one round of methods on this machine. `listener` is called with each row as it arrives."""
    only_round = {name: method if isinstance(method, Method) else Method([method]) for name, method in methods.items()}
    runner = MethodRunner(problem, list(instances), [only_round])
    tasks = runner.missing_tasks(only_round, range(seed, seed + seeds))

    with local_pool(runner, processes) as pool:
        return runner.in_order(collect_rows(pool, tasks, listener))


def _evaluate_batch(
    problem: Problem, instances: Sequence[tuple[str, Instance]], name: str, solve_batch: BatchSolver
) -> list[Row]:
    """Run one method on all the instances at once. Each row gets an equal share of the time. A failure gives none."""
    try:
        with counted(), Usage() as usage:
            solutions = solve_batch(problem, [instance for _, instance in instances])
    except Exception:
        return []

    rows = []
    for (label, instance), solution in zip(instances, solutions, strict=True):
        played = solution.played if is_library_code(solve_batch) else None
        row = _row(problem, label, name, solution, played or replay(problem, instance, _plan(solution)), usage)
        rows.append(replace(row, wall=row.wall / len(instances), cpu=row.cpu / len(instances)))
    return rows


def evaluate_method(
    problem: Problem,
    label: str,
    instance: Instance,
    name: str,
    solver: Solver,
    options: SolverOptions,
    catches_errors: bool = True,
) -> Row:
    """Run one method on one instance, and let the environment judge its plan. Only the method's time is measured.

    If the method raises an exception and `catches_errors`, its row is illegal and holds the message.
    For a bug it also holds the traceback, which thus reaches the main process from any worker.
    """
    failure = ""
    bug_traceback = ""
    with counted(), Usage() as usage:
        try:
            solution = solver(problem, instance, options)
        except Exception as error:
            if not catches_errors:
                raise
            message = one_line(f"{type(error).__name__}: {error}", MAX_ERROR_LENGTH)
            failure = f"no plan: {message}".removesuffix(".")
            bug_traceback = traceback.format_exc() if is_bug(error) else ""
            solution = Solution(np.zeros((0, 2), np.int32), np.inf)
        out_of_time = math.isfinite(options.seconds) and ran_out_of(options.seconds) and not solution.proven

    # Any other solver may have changed the plan since it was played, or may have played it on another instance.
    played = solution.played if isinstance(solver, PolicySolver) and is_library_code(solver) else None
    row = _row(problem, label, name, solution, played or replay(problem, instance, _plan(solution)), usage)
    if failure:
        row = replace(row, legal=False, refused=failure, traceback=bug_traceback)
    return replace(row, out_of_time=out_of_time)


def _plan(solution: Solution) -> IntArray:
    """Return the actions to replay, [n, 2]. There are none if the simulator has measured the method."""
    return solution.actions if solution.measurement is None else solution.actions[:0]


def _row(problem: Problem, label: str, name: str, solution: Solution, replay_result: Replay, usage: Usage) -> Row:
    row = Row(
        method=name,
        instance=label,
        start=float(replay_result.costs[0]),
        objective=float(replay_result.costs[-1]),
        bound=solution.bound,
        decisions=len(solution.actions),
        legal=not replay_result.refused,
        wall=usage.wall,
        cpu=usage.cpu,
        peak_mb=usage.peak_mb,
        metrics=replay_result.metrics,
        refused=replay_result.refused,
        curves=spec_of(problem).report.curves(replay_result.state, 0),
        proven=solution.proven,
        total_reward=float(replay_result.rewards.sum(dtype=np.float64)),
    )
    has_plan = solution.measurement is None or len(solution.actions) > 0
    row = replace(row, packed_plan=pack_plan(solution.actions)) if has_plan else replace(row, decisions=None)
    if solution.measurement is None:
        # A solver that misjudges its own plan has solved another problem. Its bound holds only if no plan beats it.
        is_misjudged = row.legal and not np.isclose(row.objective, solution.objective, *OBJECTIVE_TOLERANCES)
        bound = row.bound if row.bound <= row.objective else -np.inf
        return replace(row, bound=bound, proven=False) if is_misjudged else row

    row = replace(row, legal=True, refused="")  # the empty plan that was replayed need not be a whole episode
    measurement = solution.measurement
    row = replace(row, total_reward=np.nan if measurement.total_reward is None else float(measurement.total_reward))
    return replace(row, objective=solution.objective, metrics=measurement.metrics, curves=measurement.curves)
