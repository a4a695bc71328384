"""The agents of an evaluation: a name for each row of the table, and the seeds that it stands for."""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeAlias

from allocenv.agents.acting import Agent
from allocenv.agents.loading import load
from allocenv.agents.runs import find_runs, group_names, group_seeds
from allocenv.agents.trained import TrainedAgent

Lineup: TypeAlias = dict[str, list[Agent]]  # name of a row -> one agent for each training seed


def line_up(agents: Any) -> Lineup:
    """Load the agents that `allocenv.evaluate` was given.

    Raises:
        ValueError: one cannot be loaded, or those under one name are not different seeds of one experiment.
    """
    if isinstance(agents, Mapping):
        return {str(name): _seeds_of(name, sources) for name, sources in agents.items()}

    sources = _expand(agents)
    loaded = [load(source) for source in sources]
    paths = [Path(source) if _is_path(source) else Path() for source in sources]
    recipes = [_recipe(agent) for agent in loaded]
    seeds = [agent.config.seed if isinstance(agent, TrainedAgent) else 0 for agent in loaded]
    groups = group_seeds(recipes, seeds, paths)

    names = group_names(groups, [agent.name for agent in loaded], paths)
    return {name: [loaded[index] for index in group] for name, group in zip(names, groups, strict=True)}


def _recipe(agent: Agent) -> object:
    if isinstance(agent, TrainedAgent):
        return agent.config.recipe, agent.name.partition("@")[2]  # the checkpoint, unless it is the best
    return id(agent)


def _seeds_of(name: str, sources: Any) -> list[Agent]:
    sources = _expand(sources)
    if not sources:
        raise ValueError(f"{name}: expected at least one agent, got an empty list.")
    agents = [load(source) for source in sources]

    configs = [agent.config for agent in agents if isinstance(agent, TrainedAgent)]
    if len({config.recipe for config in configs}) > 1:
        raise ValueError(f"{name}: expected seeds of one config, got runs of several. Give each config its own name.")

    identities = {Path(source).resolve() if _is_path(source) else id(source) for source in sources}
    if len(identities) < len(sources) or len({config.seed for config in configs}) < len(configs):
        raise ValueError(f"{name}: expected different seeds, got the same one twice; the interval would be too narrow.")
    return agents


def _expand(sources: Any) -> list[Any]:
    """Return one source or many as a list, with each folder of runs replaced by the runs in it."""
    if isinstance(sources, list | tuple | set | Iterator):
        return [expanded for source in sources for expanded in _expand(source)]
    if _is_path(sources):
        return find_runs(Path(sources).expanduser()) or [sources]
    return [sources]


def _is_path(source: Any) -> bool:
    return isinstance(source, str | os.PathLike)
