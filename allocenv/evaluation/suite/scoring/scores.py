"""The scores of several algorithms on the benchmark, and their statistics."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.kinds import RANDOM
from allocenv.evaluation.suite.anchors import Anchors, stored_anchors
from allocenv.evaluation.suite.records import Record
from allocenv.evaluation.suite.scoring.aggregates import (
    ScoreSample,
    cut_means,
    iqm_of_scores,
    mean_of_cut_scores,
    probability_of_higher_score,
    resampled_means,
)
from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task
from allocenv.evaluation.suite.tasks import TASKS
from allocenv.utils.display.spelling import did_you_mean
from allocenv.utils.errors import UserError

BUDGET_TOLERANCE = 1.1  # the last rollout may end beyond the budget


@dataclass(frozen=True, repr=False)
class BenchmarkScores:
    """The scores of algorithms on the benchmark. Tables and charts are computed from them.

    Attributes:
        tasks: the tasks, in the order of the columns of `scores`.
        records: one for each algorithm, task and seed.
        is_quick: whether the budgets were those of a smoke test.
        reference: the algorithm that tables compare the others with; by default the best.
        anchors: the anchors by task and track. Those of a validation set have no ceilings.
    """

    tasks: Sequence[Task]
    records: Sequence[Record]
    is_quick: bool = False
    reference: str | None = None
    anchors: Mapping[str, Mapping[str, Anchors]] = field(default_factory=stored_anchors)
    _samples: dict[tuple[str, str], ScoreSample] = field(default_factory=dict, init=False, compare=False)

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
    def is_validation(self) -> bool:
        """Whether the scores are those on the validation instances."""
        return all(task.is_for_validation for task in self.tasks)

    @property
    def budget(self) -> int:
        """How many times the usual number of decisions the algorithms had."""
        usual = {task.name: task.decisions for task in TASKS}
        return max(1, *(task.decisions // usual.get(task.name, task.decisions) for task in self.tasks))

    def stale_tasks(self, algorithm: str) -> set[str]:
        """Return the tasks on which an algorithm's published scores wait to be measured again."""
        return {record.task for record in self.records if record.algorithm == algorithm and record.is_stale}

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
        """Return an algorithm's scores on one task by seed.

        Args:
            algorithm: the algorithm's name in these results.
            task: the task's name, such as `vm-chunks`.
            track: `"synthetic"`, or `"real"` for the public test data.
        """
        records = [record for record in self.records if (record.algorithm, record.task) == (algorithm, task)]
        return {record.seed: record.scores[track] for record in records if track in record.scores}

    def scores(self, track: str = SYNTHETIC) -> dict[str, Array]:
        """Return each ranked algorithm's scores, [seeds, tasks], as rliable takes them. The best comes first.

        An algorithm is left out if a run has failed, since the others alone would flatter it, or has exceeded its
        budget. Each task counts with as many of its first seeds as all tasks have. Agents that came trained are last.

        Args:
            track: `"synthetic"`, or `"real"` for the public test data.
        """
        matrices = {
            algorithm: np.array([[record.scores[track] for record in row] for row in rows])
            for algorithm, rows in self._ranked_records(track).items()
        }
        ranking = sorted(matrices, key=lambda name: (self.came_trained(name), -cut_means(matrices[name])))
        return {algorithm: matrices[algorithm] for algorithm in ranking}

    def mean_score(self, algorithm: str, track: str = SYNTHETIC) -> Interval:
        """Return the mean of an algorithm's scores, with those below 0 counted as 0. The ranking is by this.

        Like all 95% intervals here, its interval covers both the seeds and the test instances of each task.

        Args:
            algorithm: the algorithm's name in these results.
            track: `"synthetic"`, or `"real"` for the public test data.
        """
        return mean_of_cut_scores(self.sample(algorithm, track))

    def iqm(self, algorithm: str, track: str = SYNTHETIC) -> Interval:
        """Return the interquartile mean of an algorithm's scores.

        Args:
            algorithm: the algorithm's name in these results.
            track: `"synthetic"`, or `"real"` for the public test data.
        """
        return iqm_of_scores(self.sample(algorithm, track))

    def probability_of_improvement(self, algorithm: str, other: str, track: str = SYNTHETIC) -> Interval:
        """Return the probability that a run of one algorithm beats a run of another, on a task drawn at random.

        Args:
            algorithm: the algorithm's name in these results.
            other: the name of the algorithm to beat.
            track: `"synthetic"`, or `"real"` for the public test data.
        """
        return probability_of_higher_score(self.sample(algorithm, track), self.sample(other, track))

    def sample(self, algorithm: str, track: str = SYNTHETIC) -> ScoreSample:
        """Return an algorithm's scores for the bootstrap. Raises UserError unless it is ranked."""
        ranked_records = self._ranked_records(track)
        if algorithm not in ranked_records:
            names = list(self.scores(track))
            raise UserError(
                f"{algorithm}: expected an algorithm with scores on all tasks, within the budget "
                f"({', '.join(names) or 'there is none'}){did_you_mean(algorithm, names)}."
            )

        if (algorithm, track) not in self._samples:
            columns = zip(*ranked_records[algorithm], strict=True)
            resampled = [self._on_resampled_instances(records, track, seed) for seed, records in enumerate(columns)]
            self._samples[algorithm, track] = ScoreSample(self.scores(track)[algorithm], np.stack(resampled, axis=2))
        return self._samples[algorithm, track]

    def cpu_minutes(self, algorithm: str) -> float | None:
        """Return the CPU time that one seed takes to train on all tasks; None for agents that came trained.

        Args:
            algorithm: the algorithm's name in these results.
        """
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

    def _ranked_records(self, track: str) -> dict[str, list[list[Record]]]:
        """Return the records of each algorithm that is ranked on a track, [seeds][tasks]."""
        tasks = self.tasks_of(track)
        ranked_records = {}
        for algorithm in self.algorithms:
            records = {(record.seed, record.task): record for record in self.records if record.algorithm == algorithm}

            # The runs of different tasks are independent, so their seeds need not be the same.
            columns = [[records[seed, name] for seed, name in sorted(records) if name == task.name] for task in tasks]
            is_complete = all(column and all(track in record.scores for record in column) for column in columns)
            if tasks and is_complete and not self.budget_excess(algorithm):
                ranked_records[algorithm] = [list(row) for row in zip(*columns, strict=False)]
        return ranked_records

    def _on_resampled_instances(self, records: Sequence[Record], track: str, seed: int) -> Array:
        """Return the scores of a task's runs in each draw of its instances. A seed gives all algorithms the same."""
        anchors = self.anchors[records[0].task][track]
        deviations = [anchors.score_deviations(record.instance_costs(track)) for record in records]

        scores = np.array([record.scores[track] for record in records])
        resampled_scores: Array = scores + resampled_means(np.stack(deviations), seed)
        return resampled_scores
