"""Engine selection: the `engine`, `address` and `processes` options."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from allocenv.utils.errors import ArgumentError
from allocenv.utils.imports import require
from allocenv.utils.pool import Job, Pool, Work, local_pool

ENGINES = ("local", "ray")


def validate_engine(engine: str, address: str | None = None) -> None:
    """Raise UserError if the engine is unknown or not installed, or if an address is given without Ray."""
    if engine not in ENGINES:
        raise ArgumentError(f"`engine`: expected {' or '.join(ENGINES)}, got {engine!r}.")
    if engine == "ray":
        require("ray", extra="ray", purpose="The engine `ray`")
    if address is not None and engine != "ray":
        raise ArgumentError("`address`: requires `engine='ray'`.")


@dataclass(frozen=True)
class EngineOptions:
    """An engine and its resources.

    Args:
        engine: one of `ENGINES`.
        address: the Ray cluster's address; None starts Ray on this machine.
        processes: the number of workers on this machine. The default is one, or one per core with Ray.

    Raises:
        UserError: the engine is not available, or the options contradict each other.
    """

    engine: str = "local"
    address: str | None = None
    processes: int | None = None

    def __post_init__(self) -> None:
        validate_engine(self.engine, self.address)
        if self.address is not None and self.processes is not None:
            raise ArgumentError("`processes`: cannot be combined with `address`; the cluster sets the worker count.")

    @contextmanager
    def pool(self, job: Job, prepare_locally: Callable[[], Work] | None = None, /) -> Iterator[Pool]:
        """Open a pool of workers for a job.

        Args:
            job: the job for the workers to prepare and run.
            prepare_locally: a replacement for `job.prepare` on the local engine, whose workers inherit loaded state.
        """
        if self.engine == "local":
            prepare = prepare_locally or job.prepare
            with local_pool(prepare(), self.processes or 1) as pool:
                yield pool
        else:
            from allocenv.agents.engines.cluster import ray_pool  # Ray is optional

            with ray_pool(job, self.address, self.processes) as pool:
                yield pool
