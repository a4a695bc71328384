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
from allocenv.agents.registry import agent_class
from allocenv.agents.shards.agent import ShardedAgent
from allocenv.agents.shards.ranks import local_ranks
from allocenv.core import Problem
from allocenv.utils.errors import ArgumentError
from allocenv.utils.workers import default_processes


@contextmanager
def agent_builder(config: RunConfig, engine: EngineOptions) -> Iterator[AgentBuilder]:
    """Yield a function that builds the config's agent. Raises UserError if the agent has no use for Ray."""
    if config.train.shards == 1:
        if engine.engine == "ray" and not agent_class(config.agent).uses_pool:
            advice = "Train several `seeds`, or give a PPO several shards with `widen`"
            raise ArgumentError(f"`engine='ray'`: this training of {config.agent} runs in one process. {advice}.")
        yield partial(_build_with_pool, engine)
    elif engine.engine == "local":
        n_processes = engine.processes or default_processes() // config.train.cores_per_process
        yield partial(ShardedAgent, start_ranks=partial(local_ranks, n_processes=n_processes))
    else:
        with ray_connection(engine.address, engine.processes):
            yield partial(ShardedAgent, start_ranks=ray_ranks)


def _build_with_pool(engine: EngineOptions, config: RunConfig, problem: Problem, logger: Logger) -> Trainable:
    agent = build_agent(config, problem, logger)
    agent.open_pool = lambda job, n_tasks: engine.pool(job, n_tasks=n_tasks)
    return agent
