"""One pool for all problems of an evaluation, so that its workers start and import torch only once."""

import sys
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import ExitStack
from typing import NamedTuple

from allocenv.agents.engines.options import EngineOptions
from allocenv.evaluation.running.checks import agents_in_this_process
from allocenv.evaluation.running.job import EvaluationJob, WorkerJob
from allocenv.evaluation.running.runner import MethodRunner
from allocenv.utils.processes.pickling import Parcel
from allocenv.utils.processes.pool import ChunkResult, PreparedJob, TaskName, TaskResult, Work, WorkerPool


class SharedPool(ExitStack):
    """The workers of several jobs. Use it as a context manager; the pool is opened when the first job needs it.

    Args:
        jobs: the jobs.
        runners: what runs each job's tasks in this process.
        engine: where the workers run.
    """

    def __init__(self, jobs: Sequence[EvaluationJob], runners: Sequence[MethodRunner], engine: EngineOptions) -> None:
        super().__init__()
        self.jobs = jobs
        self.runners = runners
        self.engine = engine
        self._pool: WorkerPool | None = None

    def pool_of(self, job: EvaluationJob, n_tasks: int) -> WorkerPool:
        """Return the pool for one of the jobs, which has so many tasks."""
        index = [each is job for each in self.jobs].index(True)
        if self._pool is None:
            worker_jobs = [WorkerJob(each, agents_in_this_process(each, self.engine)) for each in self.jobs]
            pairs = zip(worker_jobs, self.runners, strict=True)
            all_jobs = _AllJobs([Parcel(PreparedJob(each, runner)) for each, runner in pairs])

            max_workers = n_tasks if job is self.jobs[-1] else sys.maxsize
            inputs = [each.setting.problem for each in self.jobs]
            self._pool = self.enter_context(self.engine.pool(all_jobs, None, max_workers, is_lazy=True, inputs=inputs))
        return _PoolOfJob(self._pool, index)


class _AllJobs(NamedTuple):
    """The `Job` of the pool. A worker unpickles each job when it gets a task of it."""

    jobs: Sequence[Parcel[PreparedJob]]

    def prepare(self) -> Work:
        return self.run

    def run(self, task: tuple[int, TaskName]) -> TaskResult:
        job_index, task_name = task
        return self.jobs[job_index].open()(task_name)


class _PoolOfJob(NamedTuple):
    """The pool as one job sees it."""

    pool: WorkerPool
    job_index: int

    @property
    def n_workers(self) -> int:
        return self.pool.n_workers

    def submit(self, tasks: Sequence[TaskName]) -> Future[ChunkResult]:
        return self.pool.submit([(self.job_index, task) for task in tasks])
