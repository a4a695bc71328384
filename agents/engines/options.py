"""Execution engines of evaluation and training: `local` (this process and its forks) or `ray` (a cluster)."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from typing import TYPE_CHECKING

from allocenv.evaluation.pool import Job, Pool, Work, local_pool

if TYPE_CHECKING:
    pass

ENGINES = ("local", "ray")


def validate_engine(name: str, address: str | None = None) -> str:
    """Check that an engine, and the address of a cluster, can be used here; return its name. Raises ValueError."""
    if name not in ENGINES:
        raise ValueError(f"--engine: expected {' or '.join(ENGINES)}, got {name!r}.")
    if name == "ray" and find_spec("ray") is None:
        raise ValueError("--engine ray: Ray is not installed. In a clone of allocenv: pip install '.[ray]'")
    if address is not None and name != "ray":
        raise ValueError(f"--address: expected --engine ray with it, got {name!r}.")
    return name


@dataclass(frozen=True)
class EngineOptions:
    """Execution engine as given by a command's options. Raises ValueError if it is not available."""

    engine: str = "local"
    address: str | None = None  # of a Ray cluster; None: start Ray on this machine
    processes: int | None = None  # on this machine; None: one, or all cores with Ray

    def __post_init__(self) -> None:
        validate_engine(self.engine, self.address)
        if self.address is not None and self.processes is not None:
            raise ValueError("--processes: expected none with --address: the cluster says how many.")

    @contextmanager
    def pool(self, job: Job, here: Callable[[], Work] | None = None) -> Iterator[Pool]:
        """Open a pool of workers for a job. `here` prepares the same work for forks of this process."""
        if self.engine == "local":
            with local_pool((here or job.prepare)(), self.processes or 1) as forks:
                yield forks
        else:
            from allocenv.agents.engines.cluster import ray_pool

            with ray_pool(job, self.address, self.processes) as cluster:
                yield cluster
