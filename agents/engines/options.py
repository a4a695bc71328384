"""The choice of an engine, as the options `--engine`, `--address` and `--processes` state it."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import find_spec

from allocenv.evaluation.pool import Job, Pool, Work, local_pool

ENGINES = ("local", "ray")


def validate_engine(engine: str, address: str | None = None) -> None:
    """Raise ValueError if the engine is unknown or not installed, or if it has no use for a cluster's address."""
    if engine not in ENGINES:
        raise ValueError(f"--engine: expected {' or '.join(ENGINES)}, got {engine!r}.")
    if engine == "ray" and find_spec("ray") is None:
        raise ValueError("--engine ray: Ray is not installed. In a clone of allocenv: pip install '.[ray]'")
    if address is not None and engine != "ray":
        raise ValueError(f"--address: expected --engine ray with it, got {engine!r}.")


@dataclass(frozen=True)
class EngineOptions:
    """An engine and its resources.

    Args:
        engine: one of `ENGINES`.
        address: of a Ray cluster; None starts Ray on this machine.
        processes: the workers on this machine. The default is one, or all cores with Ray.

    Raises:
        ValueError: the engine is not available, or the options contradict each other.
    """

    engine: str = "local"
    address: str | None = None
    processes: int | None = None

    def __post_init__(self) -> None:
        validate_engine(self.engine, self.address)
        if self.address is not None and self.processes is not None:
            raise ValueError("--processes: expected none with --address: the cluster determines their number.")

    @contextmanager
    def pool(self, job: Job, prepare_locally: Callable[[], Work] | None = None, /) -> Iterator[Pool]:
        """Open a pool of workers for a job.

        Args:
            job: what the workers prepare and run.
            prepare_locally: replaces `job.prepare` on the local engine, whose workers inherit what is already loaded.
        """
        if self.engine == "local":
            prepare = prepare_locally or job.prepare
            with local_pool(prepare(), self.processes or 1) as pool:
                yield pool
        else:
            from allocenv.agents.engines.cluster import ray_pool  # Ray is optional

            with ray_pool(job, self.address, self.processes) as pool:
                yield pool
