"""Execution engines of evaluation and training: `local` (this process and its forks) or `ray` (a cluster)."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from typing import TYPE_CHECKING

from allocenv.agents.registry import build_agent
from allocenv.evaluation.pool import Job, Pool, Work, local_pool

if TYPE_CHECKING:
    from allocenv.agents.base import Build
    from allocenv.agents.config import RunConfig

ENGINES = ("local", "ray")


def expect_engine(name: str, address: str | None = None) -> str:
    """Check that an engine, and the address of a cluster, can be used here; return its name. Raises ValueError."""
    if name not in ENGINES:
        raise ValueError(f"--engine: expected {' or '.join(ENGINES)}, got {name!r}.")
    if name == "ray" and find_spec("ray") is None:
        raise ValueError("--engine ray: Ray is not installed. In a clone of allocenv: pip install '.[ray]'")
    if address is not None and name != "ray":
        raise ValueError(f"--address: expected --engine ray with it, got {name!r}.")
    return name


@dataclass(frozen=True)
class Choice:
    """Execution engine as given by a command's options. Raises ValueError if it is not available."""

    engine: str = "local"
    address: str | None = None  # of a Ray cluster; None: start Ray on this machine
    processes: int | None = None  # on this machine; None: one, or all cores with Ray

    def __post_init__(self) -> None:
        expect_engine(self.engine, self.address)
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


def agent_builder(
    config: "RunConfig", engine: str, address: str | None, runners: int | None, learners: int | None
) -> AbstractContextManager["Build"]:
    """Return a context whose value builds the config's agent on this engine; see `ray_builder`."""
    if expect_engine(engine, address) == "ray":
        return ray_builder(config, engine, address, runners or 1, learners or 0)

    for option, value in {"--env-runners": runners, "--learners": learners}.items():
        if value is not None:
            raise ValueError(f"{option}: expected --engine ray with it, got {engine!r}.")
    return nullcontext(build_agent)


@contextmanager
def ray_builder(
    config: "RunConfig", engine: str, address: str | None = None, runners: int = 1, learners: int = 0
) -> Iterator["Build"]:
    """Yield a function that builds the agent on a Ray cluster; the connection lasts as long as the context.

    Args:
        runners: processes that share the environments.
        learners: processes that share the update; 0: it runs in this process.

    Raises:
        ValueError: another engine, an agent or sizes that do not suit it, or no cluster answers.
    """
    expect_engine(engine, address)
    from allocenv.agents.engines.agent import RayAgent, expect_shares
    from allocenv.agents.engines.cluster import connected

    expect_shares(config, runners, learners)
    wanted = runners + learners
    with connected(address, max(wanted, os.cpu_count() or 1)) as ray:
        if (there := int(ray.cluster_resources().get("CPU", 0))) < wanted:
            print(f"The cluster has {there} CPUs; this waits until it has {wanted}.", file=sys.stderr)
        yield partial(RayAgent, runners=runners, learners=learners)
