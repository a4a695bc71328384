"""Several trainings side by side, each in a worker.

A worker returns only its result, and no signal reaches another machine. So the workers' messages, their progress and
the request to stop are files in a temporary folder.
"""

import os
import threading
from collections import deque
from collections.abc import Generator, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack, contextmanager, nullcontext, redirect_stderr, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from allocenv.agents.base import Trainable
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.relay import Relay, RunFiles
from allocenv.agents.engines.rivals import TrainedRun
from allocenv.agents.engines.trainings import Training, distinct_configs, longest_first
from allocenv.agents.files.runs import common_folder
from allocenv.agents.training.signals import StopFile
from allocenv.problems.registry import PROBLEMS, registrations
from allocenv.utils.code.trust import is_code_trusted, trust_code
from allocenv.utils.files.io import writing
from allocenv.utils.processes.pickling import Parcel, UnpicklableError
from allocenv.utils.processes.pool import ChunkResult, PreparedJob, WorkerPool, run_chunk
from allocenv.utils.processes.workers import Workers

POLL_SECONDS = 0.2

#: A training that has ended, with its result or its error; None if it was stopped.
type Ending = tuple[Training, TrainedRun | Exception | None]


@contextmanager
def early_workers(n_workers: int) -> Iterator[list[Workers]]:
    """Start workers for `train_side_by_side`. They import torch while the block is still planning their trainings."""
    with ExitStack() as resources:
        workers = [resources.enter_context(Workers(_import_this_module, 1)) for _ in range(n_workers)]
        with suppress(UnpicklableError):  # a module was edited, so the trainings will take turns
            for worker in workers:
                worker.submit()
        yield workers


def _import_this_module() -> None:
    """Do nothing. To find this function, a worker has to import all that a training needs."""


def train_side_by_side(
    trainings: Sequence[Training],
    shares: Sequence[EngineOptions],
    engine: EngineOptions,
    stop_requested: threading.Event,
    idle_workers: Sequence[Workers],
) -> Generator[Ending]:
    """Run the trainings in an engine's workers, each with its share of processes, and yield each as it ends.

    The `idle_workers`, from `early_workers`, are used first. After a request to stop, no further training starts, and
    those that are running write a checkpoint.
    """
    out = common_folder([training.rivals.problem_folder for training in trainings])
    with writing(out):
        temporary_folder = TemporaryDirectory(prefix=".runs-", dir=out, ignore_cleanup_errors=True)

    with temporary_folder, ExitStack() as resources:
        job = RunsJob(trainings, shares, out / Path(temporary_folder.name).name)
        slots = _Slots(job, distinct_configs(trainings), engine, idle_workers, resources)
        relay = resources.enter_context(Relay(trainings, job.message_folder))

        waiting = deque(longest_first(trainings))  # so that no long one runs alone at the end
        while waiting or slots.running:
            while waiting and slots.has_room:
                slots.start(waiting.popleft())

            ended = slots.wait()
            relay.update(ended)
            yield from ((trainings[index], outcome) for index, outcome in ended.items())

            if stop_requested.is_set():
                job.stop_file.set()
                waiting.clear()
                if not any(job.files(index).log.exists() for index in slots.running):  # those have no worker yet
                    return


class RunsJob:
    """All that a worker needs to run any of the trainings. It is both the `Job` and the `Work` of a pool."""

    def __init__(self, trainings: Sequence[Training], shares: Sequence[EngineOptions], message_folder: Path) -> None:
        self.trainings = Parcel(trainings)  # unpickling them needs the working folder and the registrations
        self.shares = shares
        self.message_folder = message_folder
        self.is_trusted = is_code_trusted()

        problems = dict.fromkeys(training.config.problem for training in trainings)
        self.registrations = Parcel([call for problem in problems for call in registrations(PROBLEMS[problem])])

    @property
    def stop_file(self) -> StopFile:
        """The request to all runs to stop."""
        return StopFile(self.message_folder / "stop")

    def files(self, index: int) -> RunFiles:
        """Return the files in which a training reports."""
        return RunFiles.of(self.message_folder, index)

    def prepare(self) -> RunsJob:
        """Load the user's classes, rules and solvers."""
        for register in self.registrations.open():
            register()
        self.trainings.open()
        return self

    def __call__(self, index: int | None) -> TrainedRun | None:
        """Run a training, and return its result; None if it was stopped. The task None only starts the worker."""
        if index is None:
            return None

        os.environ.pop("FORCE_COLOR", None)  # with this variable, rich would draw a progress bar into the log
        files = self.files(index)

        def report_steps(agent: Trainable) -> None:
            files.write_progress(agent.steps_done, agent.total_steps)

        with (
            files.log.open("a", buffering=1, encoding="utf-8") as log,
            redirect_stderr(log),
            trust_code() if self.is_trusted else nullcontext(),
            suppress(KeyboardInterrupt),
        ):
            if not self.stop_file.is_set():
                return self.trainings.open()[index].run(self.shares[index], self.stop_file, report_steps)
        return None


class _Slots:
    """The places in which trainings run. Each local worker is a pool of its own, so that its death ends no other."""

    def __init__(
        self,
        job: RunsJob,
        configs: Sequence[RunConfig],
        engine: EngineOptions,
        idle_workers: Sequence[Workers],
        resources: ExitStack,
    ) -> None:
        self.running: dict[int, tuple[WorkerPool, Future[ChunkResult], Future[ChunkResult]]] = {}
        self._free: list[WorkerPool]

        if engine.engine == "ray":  # Ray queues the tasks itself, and repeats those of a lost worker
            pool = engine.pool(job, inputs=configs, shared_entry=job.message_folder)
            self._free = len(job.shares) * [resources.enter_context(pool)]
        else:
            work = partial(run_chunk, PreparedJob(job))
            workers = [*idle_workers, *(Workers(work, 1) for _ in range((engine.processes or 1) - len(idle_workers)))]
            for worker in workers:
                resources.enter_context(worker).assign(work)
            self._free = list(workers)

    @property
    def has_room(self) -> bool:
        """Whether a further training can start."""
        return bool(self._free)

    def start(self, index: int) -> None:
        """Start a training. Its worker imports the user's files in a task of its own, so a later edit does no harm."""
        pool = self._free.pop()
        self.running[index] = pool, pool.submit([None]), pool.submit([index])

    def wait(self) -> dict[int, TrainedRun | Exception | None]:
        """Wait for a moment, and return the outcome of each training that has ended; None if it was stopped."""
        wait([training for _, _, training in self.running.values()], POLL_SECONDS, FIRST_COMPLETED)

        outcomes: dict[int, TrainedRun | Exception | None] = {}
        for index, (pool, imports, training) in list(self.running.items()):
            if not (training.done() or (imports.done() and imports.exception())):
                continue

            try:
                with _closing_after_errors(pool):
                    imports.result()
                    outcomes[index] = training.result().results[0]
            except Exception as error:
                outcomes[index] = error

            del self.running[index]
            self._free.append(pool)
        return outcomes


@contextmanager
def _closing_after_errors(pool: WorkerPool) -> Iterator[None]:
    """Let a pool explain an error in its own words. A local one also replaces its worker, which may be dead."""
    try:
        yield
    except Exception:
        with pool if isinstance(pool, Workers) else ray_connection():
            raise
