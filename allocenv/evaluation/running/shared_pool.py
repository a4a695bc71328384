"""One pool and one queue of tasks for all problems of an evaluation.

So the workers start and import torch only once, and they play the next problem while the last one is being saved.
"""

from collections import defaultdict, deque
from collections.abc import Generator, Iterator, Sequence
from typing import NamedTuple

from allocenv.agents.engines.options import EngineOptions
from allocenv.evaluation.running.checks import agents_in_this_process
from allocenv.evaluation.running.job import WorkerJob
from allocenv.evaluation.running.plan import EvaluationPlan
from allocenv.playing.runner import WorkItem
from allocenv.utils.processes.pickling import Parcel
from allocenv.utils.processes.pool import PreparedJob, TaskName, TaskResult, Work, run_tasks

type _Task = tuple[int, TaskName]  # with the index of its plan
type _Results = dict[TaskName, TaskResult]


class SharedPool:
    """The workers of several evaluations. They start when the first results are asked for, and end with `close`.

    Args:
        plans: the evaluations, in the order in which their results will be asked for.
        engine: where the workers run.
    """

    def __init__(self, plans: Sequence[EvaluationPlan], engine: EngineOptions) -> None:
        self.plans = plans
        self.engine = engine
        self._arrived: list[deque[_Results]] = [deque() for _ in plans]
        self._tasks = [(index, task) for index, plan in enumerate(plans) for task in plan.pooled_tasks]
        self._running = self._run_tasks()

    def results_of(self, index: int) -> Iterator[_Results]:
        """Yield the results of one plan's `pooled_tasks`, as they finish."""
        n_missing = len(self.plans[index].pooled_tasks)
        while n_missing:
            while not self._arrived[index]:
                self._store(next(self._running))

            results = self._arrived[index].popleft()
            n_missing -= len(results)
            yield results

    def close(self) -> None:
        """End the workers."""
        self._running.close()

    def _run_tasks(self) -> Generator[dict[_Task, TaskResult]]:
        jobs = []
        for plan in self.plans:
            worker_job = WorkerJob(plan.job, agents_in_this_process(plan.job, self.engine))
            jobs.append(Parcel(PreparedJob(worker_job, plan.runner)))

        inputs = [plan.job.setting.problem for plan in self.plans]
        with self.engine.pool(_AllJobs(jobs), None, len(self._tasks), is_lazy=True, inputs=inputs) as pool:
            if len({index for index, _ in self._tasks}) > 1:
                pool.submit([])  # several problems always repay the start of the workers
            yield from run_tasks(pool, self._tasks, group_of=_group_of)

    def _store(self, results: dict[_Task, TaskResult]) -> None:
        results_by_plan: dict[int, _Results] = defaultdict(dict)
        for (index, task), result in results.items():
            results_by_plan[index][task] = result

        for index, own_results in results_by_plan.items():
            self._arrived[index].append(self.plans[index].store.write(own_results))


def _group_of(task: _Task) -> int | _Task:
    """Return what tasks have in common that may share a chunk. A batch of episodes is long enough to be one itself."""
    index, name = task
    return index if WorkItem.parse(name).n_instances == 1 else task


class _AllJobs(NamedTuple):
    """The `Job` of the pool. A worker unpickles each job when it gets a task of it."""

    jobs: Sequence[Parcel[PreparedJob]]

    def prepare(self) -> Work:
        return self.run

    def run(self, task: _Task) -> TaskResult:
        job_index, task_name = task
        return self.jobs[job_index].open()(task_name)
