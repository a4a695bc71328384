"""Loading the agents to evaluate, grouped by table row: all seeds of one config share a row."""

import os
from collections.abc import Hashable, Iterator, Mapping, Sequence
from pathlib import Path

from allocenv.agents.acting.agent import Agent
from allocenv.agents.files.labels import group_names
from allocenv.agents.files.runs import find_runs, group_seeds
from allocenv.agents.loading.load import load
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.run_code import experiment_keys
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError


def load_agent_groups(agents: object) -> dict[str, list[Agent]]:
    """Return a mapping from row name to the row's agents, one per training seed.

    Args:
        agents: a source accepted by `allocenv.load`, a folder of runs, or a collection of these, in which case runs are
            grouped by config. Alternatively, a mapping from row names to any of the above.

    Raises:
        UserError: an agent cannot be loaded, or the agents in a named group are not distinct seeds of one config.
    """
    if isinstance(agents, Mapping):
        return {str(name): _load_named_group(name, _flatten(sources)) for name, sources in agents.items()}

    sources = _flatten(agents)
    return group_agents([load(source) for source in sources], sources)


def group_agents(agents: Sequence[Agent], sources: Sequence[object]) -> dict[str, list[Agent]]:
    """Return the agents by the name of their row, without the copies of a run.

    Their settings tell equal names apart, or else the sources that they were loaded from.
    """
    agents, sources = _without_copies(agents, sources)
    paths = [Path(source) if isinstance(source, str | os.PathLike) else Path() for source in sources]
    settings = [agent.config.shown_settings if isinstance(agent, TrainedAgent) else {} for agent in agents]
    seeds = [agent.config.seed if isinstance(agent, TrainedAgent) else 0 for agent in agents]
    codes = [agent.checkpoint.code if agent.checkpoint else {} for agent in agents]

    groups = group_seeds(experiment_keys([_recipe_of(agent) for agent in agents], codes), seeds, paths)
    names = group_names(groups, [agent.name for agent in agents], paths, settings)
    return {name: [agents[index] for index in group] for name, group in zip(names, groups, strict=True)}


def _without_copies(agents: Sequence[Agent], sources: Sequence[object]) -> tuple[list[Agent], list[object]]:
    """Return the agents and their sources, with only the first of several copies of a run's checkpoint."""
    first_by_identity: dict[Hashable, int] = {}
    for index, agent in enumerate(agents):
        _, _, checkpoint_name = agent.name.partition("@")
        identity = (agent.checkpoint.identity, checkpoint_name) if agent.checkpoint else index

        first = first_by_identity.setdefault(identity, index)
        if first != index:
            warn_once(f"Skipped: {sources[index]}, which is the same run as {sources[first]}.")

    kept = first_by_identity.values()
    return [agents[index] for index in kept], [sources[index] for index in kept]


def _recipe_of(agent: Agent) -> Hashable:
    """Return a value that is equal for agents that differ only in their training seed and their code."""
    if not isinstance(agent, TrainedAgent):
        return id(agent)

    _, _, checkpoint = agent.name.partition("@")  # empty for the best checkpoint
    return agent.config.recipe, checkpoint, agent.training_record.environment


def _load_named_group(name: str, sources: Sequence[object]) -> list[Agent]:
    if not sources:
        raise UserError(f"{name}: expected at least one agent, got an empty list.")
    agents = [load(source) for source in sources]

    configs = [agent.config for agent in agents if isinstance(agent, TrainedAgent)]
    if len({config.recipe for config in configs}) > 1:
        raise UserError(f"{name}: expected seeds of one config, got runs of several. Give each config its own name.")

    repeats_source = len({_identity(source) for source in sources}) < len(sources)
    repeats_seed = len({config.seed for config in configs}) < len(configs)
    if repeats_source or repeats_seed:
        raise UserError(f"{name}: expected different seeds, got the same one twice; the interval would be too narrow.")
    return agents


def _identity(source: object) -> Hashable:
    return Path(source).resolve() if isinstance(source, str | os.PathLike) else id(source)


def _flatten(sources: object) -> list[object]:
    """Flatten one or more sources into a list, expanding each folder of runs."""
    if isinstance(sources, list | tuple | set | Iterator):
        return [source for item in sources for source in _flatten(item)]

    if isinstance(sources, str | os.PathLike):
        runs = find_runs(Path(sources).expanduser())
        if runs:
            return list(runs)
    return [sources]
