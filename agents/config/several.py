"""The configs that one call of `train` stands for: `vm/two_stage,maskable_ppo` names two, and so does a user's problem.

Each of the two learners solves problems on which the other fails, and nothing tells in advance which.
"""

import os
from collections.abc import Mapping
from typing import Any

from allocenv.agents.config.overrides import is_overridden
from allocenv.agents.config.resolving import DEFAULT_AGENT, split_agent
from allocenv.agents.config.run import RunConfig
from allocenv.agents.files.sources import find_agent_files
from allocenv.agents.registry import agent_class, agent_settings
from allocenv.problems.registry import PROBLEMS, built_in, split_form
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import UserError

SECOND_LEARNER = "cma_es"


def configs_named(config: Any, settings: Mapping[str, Any], needs_ppo: bool) -> list[Any]:
    """Return the configs to train, each as `RunConfig.load` takes it.

    Args:
        config: the argument of `train`.
        settings: the user's overrides. If only one of the two learners has them all, or fits the weights of their
            `init`, that one is trained alone.
        needs_ppo: whether the call has another option that only `two_stage` takes, such as a callback.
    """
    if isinstance(config, Mapping) or os.path.isfile(config):
        return [config]

    form, agents = split_agent(os.fspath(config))
    problem, _ = split_form(form)
    if problem in PROBLEMS and "," in agents:
        return [f"{form}/{agent.strip()}" for agent in agents.split(",")]

    if problem not in PROBLEMS or agents or needs_ppo or settings.keys() & {"agent", "problem"}:
        return [config]
    if built_in(PROBLEMS.find(problem)):
        return [config]

    first, second = (f"{problem}/{agent}" for agent in (DEFAULT_AGENT, SECOND_LEARNER))
    if init := settings.get("init"):
        return [second if _is_of_second_learner(init) else config]
    if not _takes_settings(second, settings) or not _suits_problem(second, settings):
        return [config]
    return [first, second] if _takes_settings(first, settings) else [second]


def _takes_settings(name: str, settings: Mapping[str, Any]) -> bool:
    try:
        config = RunConfig.load(name, settings)
    except UserError:
        return False
    return not any(is_overridden(f"train.{key}", settings) for key in agent_settings(config.agent).unused_settings)


def _suits_problem(name: str, settings: Mapping[str, Any]) -> bool:
    """Return whether the second learner can train on the problem. If not, say so."""
    config = RunConfig.load(name, settings)
    problem = config.make_problem()
    if problem.shapes_reward:  # cma_es would ignore the reward
        return False

    try:
        agent_class(config.agent).validate_problem(config, problem)
    except UserError:
        warn_once(f"Note: only {DEFAULT_AGENT} is trained. To see why {SECOND_LEARNER} cannot be, train {name}.")
        return False
    return True


def _is_of_second_learner(init: Any) -> bool:
    files = find_agent_files(os.fspath(init)) if isinstance(init, str | os.PathLike) else None
    return files is not None and files.kind == "run" and RunConfig.of_run(files.path).base_agent == SECOND_LEARNER
