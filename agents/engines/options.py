"""Engine selection: the `engine`, `address` and `processes` options."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from allocenv.utils.code.imports import require
from allocenv.utils.errors import ArgumentError
from allocenv.utils.processes.pool import Job, PreparedJob, Work, WorkerPool, local_pool
from allocenv.utils.processes.workers import default_processes

if TYPE_CHECKING:
    from allocenv.agents.engines.node_data import WorkerInput

ENGINES = ("local", "ray")


@dataclass(frozen=True)
class EngineOptions:
    """An engine and its resources.

    Args:
        engine: one of `ENGINES`.
        address: the Ray cluster's address; None starts Ray on this machine.
        processes: the number of processes on this machine; by default `default_processes`.

    Raises:
        UserError: the engine is not available, or the options contradict each other.
    """

    engine: str = "local"
    address: str | None = None
    processes: int | None = None

    def __post_init__(self) -> None:
        if self.engine not in ENGINES:
            raise ArgumentError(f"`engine`: expected {' or '.join(ENGINES)}, got {self.engine!r}.")
        if self.engine == "ray":
            require("ray", extra="ray", purpose="The engine `ray`")

        if self.address is not None and self.engine != "ray":
            raise ArgumentError("`address`: requires `engine='ray'`.")
        if self.address is not None and self.processes is not None:
            raise ArgumentError("`processes`: cannot be combined with `address`; the cluster sets the worker count.")

    @contextmanager
    def pool(
        self,
        job: Job,
        work: Work | None = None,
        n_tasks: int = sys.maxsize,
        is_lazy: bool = False,
        *,
        inputs: Sequence["WorkerInput"] = (),
        shared_entry: Path | None = None,
    ) -> Iterator[WorkerPool]:
        """Open a pool of workers for a job.

        Args:
            job: the job for the workers to prepare and run.
            work: what runs the job's tasks in this process, if the caller has prepared that already.
            n_tasks: the number of tasks, if it is known. No more local workers than that are started.
            is_lazy: whether local workers that nobody has asked for start only once the work has proved long.
            inputs: what the workers read from their own disks. A node on which it differs is refused.
            shared_entry: a new file or folder that the workers must see.
        """
        if self.engine == "local":
            processes = max(min(self.processes or default_processes(), n_tasks), 1)
            with local_pool(PreparedJob(job, work), processes, is_lazy and self.processes is None) as pool:
                yield pool
        else:
            from allocenv.agents.engines.cluster import ray_pool  # Ray is optional
            from allocenv.agents.engines.nodes import NodeCheck

            with ray_pool(job, NodeCheck(inputs, shared_entry), self.address, self.processes) as pool:
                yield pool
