"""The scores of several algorithms on the benchmark, and their statistics."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from allocenv.core import Array
from allocenv.core.statistics import Interval, interquartile_mean
from allocenv.evaluation.baselines import RANDOM
from allocenv.evaluation.suite.aggregates import iqm_of_scores, probability_of_higher_score
from allocenv.evaluation.suite.records import TRAINING, Record
from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task
from allocenv.utils.errors import UserError
from allocenv.utils.spelling import did_you_mean

BUDGET_TOLERANCE = 1.1  # the last rollout may end beyond the budget


@dataclass(frozen=True, repr=False)
class BenchmarkScores:
    """The scores of algorithms on the benchmark. Tables and charts are computed from them.

    Attributes:
        tasks: the tasks, in the order of the columns of `scores`.
        records: one for each algorithm, task and seed.
        is_quick: whether the budgets were those of a smoke test.
        reference: the algorithm that tables compare the others with; by default the best.
    """

    tasks: Sequence[Task]
    records: Sequence[Record]
    is_quick: bool = False
    reference: str | None = None

    @property
    def algorithms(self) -> list[str]:
        """The names of all algorithms."""
        return list(dict.fromkeys(record.algorithm for record in self.records))

    @property
    def tracks(self) -> list[str]:
        """The synthetic track, and the real one if anything was tested on it."""
        has_real = any(REAL in record.scores or REAL in record.errors for record in self.records)
        return [SYNTHETIC, REAL] if has_real else [SYNTHETIC]

    @property
    def failures(self) -> list[Record]:
        """The records of the runs that have an error."""
        return [record for record in self.records if record.errors]

    def tasks_of(self, track: str = SYNTHETIC) -> list[Task]:
        """Return the tasks that have a test set on a track."""
        if track not in (SYNTHETIC, REAL):
            raise UserError(f"track: expected {SYNTHETIC!r} or {REAL!r}, got {track!r}.")
        return [task for task in self.tasks if track in task.test_sets]

    def task_scores(self, algorithm: str, task: str, track: str = SYNTHETIC) -> dict[int, float]:
        """Return an algorithm's scores on one task by seed."""
        records = [record for record in self.records if (record.algorithm, record.task) == (algorithm, task)]
        return {record.seed: record.scores[track] for record in records if track in record.scores}

    def scores(self, track: str = SYNTHETIC) -> dict[str, Array]:
        """Return each algorithm's scores, [seeds, tasks], as rliable takes them. The best algorithm comes first.

        An algorithm is left out if a run has failed, since the others alone would flatter it, or has exceeded its
        budget. Seeds that have not yet been run on every task are left out too. Agents that came trained are last.
        """
        matrices = {}
        for algorithm in self.algorithms:
            columns = [self.task_scores(algorithm, task.name, track) for task in self.tasks_of(track)]
            seeds = sorted(set.intersection(*map(set, columns))) if columns else []
            if seeds and not self._has_failed(algorithm, track) and not self.budget_excess(algorithm):
                matrices[algorithm] = np.array([[column[seed] for column in columns] for seed in seeds])

        def rank(algorithm: str) -> tuple[bool, float]:
            return self.came_trained(algorithm), -float(interquartile_mean(matrices[algorithm].reshape(-1), axis=0))

        return {algorithm: matrices[algorithm] for algorithm in sorted(matrices, key=rank)}

    def iqm(self, algorithm: str, track: str = SYNTHETIC) -> Interval:
        """Return the interquartile mean of an algorithm's scores, with its 95 % stratified bootstrap interval."""
        return iqm_of_scores(self._matrix(algorithm, track))

    def probability_of_improvement(self, algorithm: str, other: str, track: str = SYNTHETIC) -> Interval:
        """Return the probability that a run of one algorithm beats a run of another, on a task drawn at random."""
        return probability_of_higher_score(self._matrix(algorithm, track), self._matrix(other, track))

    def cpu_minutes(self, algorithm: str) -> float | None:
        """Return the CPU time that one seed takes to train on all tasks; None for agents that came trained."""
        seconds_by_task: dict[str, list[float]] = {}
        for record in self.records:
            if record.algorithm == algorithm and record.cpu_seconds is not None:
                seconds_by_task.setdefault(record.task, []).append(record.cpu_seconds)

        if not seconds_by_task:
            return None
        return sum(float(np.mean(seconds)) for seconds in seconds_by_task.values()) / 60

    def budget_excess(self, algorithm: str) -> dict[str, float]:
        """Return the tasks on which an algorithm took more decisions than allowed, each with the factor."""
        if self.is_quick:  # one rollout may exceed so small a budget
            return {}

        budgets = {task.name: task.decisions for task in self.tasks}

        factors: dict[str, float] = {}
        for record in self.records:
            factor = (record.decisions or 0) / budgets[record.task]
            if record.algorithm == algorithm and factor > factors.get(record.task, BUDGET_TOLERANCE):
                factors[record.task] = factor
        return factors

    def came_trained(self, algorithm: str) -> bool:
        """Return whether an algorithm has a score without any decision counted, so that no budget has limited it."""
        return any(
            record.algorithm == algorithm and record.scores and not record.decisions and record.algorithm_key != RANDOM
            for record in self.records
        )

    def _has_failed(self, algorithm: str, track: str) -> bool:
        task_names = {task.name for task in self.tasks_of(track)}
        return any(
            record.algorithm == algorithm and record.task in task_names and {TRAINING, track} & record.errors.keys()
            for record in self.records
        )

    def _matrix(self, algorithm: str, track: str) -> Array:
        matrices = self.scores(track)
        if algorithm not in matrices:
            raise UserError(
                f"{algorithm}: expected an algorithm with scores on all {track} tasks, within the budget "
                f"({', '.join(matrices) or 'there is none'}){did_you_mean(algorithm, matrices)}."
            )
        return matrices[algorithm]
