"""TODO."""

import os
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING

from allocenv.agents.base import build_agent
from allocenv.agents.engines.options import validate_engine

if TYPE_CHECKING:
    from allocenv.agents.base import AgentBuilder
    from allocenv.agents.config import RunConfig


def agent_builder(
    config: "RunConfig", engine: str, address: str | None, runners: int | None, learners: int | None
) -> AbstractContextManager["AgentBuilder"]:
    """Return a context whose value builds the config's agent on this engine; see `ray_builder`."""
    if validate_engine(engine, address) == "ray":
        return ray_builder(config, engine, address, runners or 1, learners or 0)

    for option, value in {"--env-runners": runners, "--learners": learners}.items():
        if value is not None:
            raise ValueError(f"{option}: expected --engine ray with it, got {engine!r}.")
    return nullcontext(build_agent)


@contextmanager
def ray_builder(
    config: "RunConfig", engine: str, address: str | None = None, runners: int = 1, learners: int = 0
) -> Iterator["AgentBuilder"]:
    """Yield a function that builds the agent on a Ray cluster; the connection lasts as long as the context.

    Args:
        runners: processes that share the environments.
        learners: processes that share the update; 0: it runs in this process.

    Raises:
        ValueError: another engine, an agent or sizes that do not suit it, or no cluster answers.
    """
    validate_engine(engine, address)
    from allocenv.agents.engines.agent import RayAgent, expect_shares
    from allocenv.agents.engines.cluster import connected

    expect_shares(config, runners, learners)
    wanted = runners + learners
    with connected(address, max(wanted, os.cpu_count() or 1)) as ray:
        if (there := int(ray.cluster_resources().get("CPU", 0))) < wanted:
            print(f"The cluster has {there} CPUs; this waits until it has {wanted}.", file=sys.stderr)
        yield partial(RayAgent, runners=runners, learners=learners)
