"""Construction of a trainable agent on the chosen engine."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from stable_baselines3.common.logger import Logger

from allocenv.agents.base import AgentBuilder, Trainable, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.ray_ranks import ray_ranks
from allocenv.agents.sb3.base import SB3Agent
from allocenv.agents.shards.agent import ShardedAgent
from allocenv.agents.shards.ranks import local_ranks
from allocenv.core import Problem
from allocenv.problems.registry import is_user_defined


@contextmanager
def agent_builder(config: RunConfig, engine: EngineOptions) -> Iterator[AgentBuilder]:
    """Yield a function that builds the config's agent."""
    if config.train.shards == 1:
        yield partial(_build_with_pool, engine)
    elif engine.engine == "local":
        yield partial(ShardedAgent, start_ranks=partial(local_ranks, n_processes=engine.processes or 1))
    else:
        with ray_connection(engine.address, engine.processes):
            yield partial(ShardedAgent, start_ranks=ray_ranks)


def _build_with_pool(engine: EngineOptions, config: RunConfig, problem: Problem, logger: Logger) -> Trainable:
    agent = build_agent(config, problem, logger)
    agent.open_pool = lambda job, n_tasks: engine.pool(job, n_tasks=n_tasks, inputs=[config])

    # A user's code may not be safe in threads, and the user may have chosen their number.
    n_spare = (engine.processes or 1) - 1 if engine.engine == "local" and config.train.cores_per_process == 1 else 0
    if n_spare and isinstance(agent, SB3Agent) and not is_user_defined(type(problem)):
        agent.env.batch.use_spare_threads(n_spare)
    return agent
