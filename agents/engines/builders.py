"""Building the agent of a training on the chosen engine."""

import os
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial

from allocenv.agents.base import AgentBuilder, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.options import validate_engine


def agent_builder(
    config: RunConfig, engine: str, address: str | None, n_runners: int | None, n_learners: int | None
) -> AbstractContextManager[AgentBuilder]:
    """Return a context whose value builds the config's agent on this engine. See `ray_builder` for the arguments.

    Raises:
        ValueError: the engine is not available, or an option of Ray is given without it.
    """
    validate_engine(engine, address)
    if engine == "ray":
        return ray_builder(config, address, n_runners or 1, n_learners or 0)

    if n_runners is not None:
        raise ValueError(f"--env-runners: expected --engine ray with it, got {engine!r}.")
    if n_learners is not None:
        raise ValueError(f"--learners: expected --engine ray with it, got {engine!r}.")
    return nullcontext(build_agent)


@contextmanager
def ray_builder(
    config: RunConfig, address: str | None = None, n_runners: int = 1, n_learners: int = 0
) -> Iterator[AgentBuilder]:
    """Connect to a Ray cluster, and yield a function that builds the agent on it.

    Args:
        config: of the training.
        address: of the cluster; None starts one on this machine.
        n_runners: the processes that share the environments.
        n_learners: the processes that share the update. With 0, it runs in this process.

    Raises:
        ValueError: the agent cannot train on a cluster, its work cannot be split evenly, or no cluster answers.
    """
    # Ray is optional, and slow to import.
    import ray

    from allocenv.agents.engines.agent import RayAgent, validate_distribution
    from allocenv.agents.engines.cluster import connected

    validate_distribution(config, n_runners, n_learners)

    needed_cpus = n_runners + n_learners
    with connected(address, max(needed_cpus, os.cpu_count() or 1)):
        available_cpus = int(ray.cluster_resources().get("CPU", 0))
        if available_cpus < needed_cpus:
            print(f"The cluster has {available_cpus} CPUs. Waiting until it has {needed_cpus}.", file=sys.stderr)

        yield partial(RayAgent, n_runners=n_runners, n_learners=n_learners)
