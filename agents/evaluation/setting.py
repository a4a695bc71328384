"""The problem and the instances of an evaluation, from what the user asked for and what the agents were trained on."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import fields
from itertools import islice
from typing import Any, NamedTuple

from allocenv.agents.acting import Agent
from allocenv.agents.config import build_problem
from allocenv.core import Instance, Problem
from allocenv.core.instance_sets import full_name
from allocenv.evaluation.benchmark import with_room_for
from allocenv.evaluation.instances import TEST, check_params_used, instances_of, is_test, version_of
from allocenv.problems.registry import PROBLEMS, built_in, spec_of
from allocenv.utils.errors import one_line
from allocenv.wrappers.conversion import as_problem

GIVEN = "given"  # the name of instances that the caller passed as objects


class Setting(NamedTuple):
    """Problem and instances that all methods face."""

    problem_name: str
    problem: Problem  # with room for the instances
    params: Mapping[str, Any]
    set_name: str
    instances: list[tuple[str, Instance]]
    notes: list[str]  # for the reader of the table


def choose_setting(
    problem: str | Problem,
    params: Mapping[str, Any],
    instances: str | os.PathLike[str] | Sequence[Instance],
    limit: int | None,
    lineup: Mapping[str, Sequence[Agent]],
) -> Setting:
    """Return the setting for the arguments of `allocenv.evaluate`.

    Raises:
        ValueError: an unknown problem, parameter or instance set, or a parameter that would have no effect.
    """
    agents = [agent for seeds in lineup.values() for agent in seeds]
    problem_class = PROBLEMS.find(problem) if isinstance(problem, str) else type(problem)
    set_name = os.fspath(instances) if isinstance(instances, str | os.PathLike) else GIVEN
    if set_name != GIVEN and _is_source(set_name, problem_class):
        if "source" in params:
            raise ValueError(f"Expected either source={params['source']} or the instances {set_name}, got both.")
        params = {**params, "source": set_name}
        set_name = TEST

    if isinstance(problem, str):
        name = problem
        all_params = _inherited_params(agents, problem_class, set_name, params) | dict(params)
        problem = build_problem(name, all_params, "--set")
    else:
        problem = as_problem(problem, dict(params))
        name = built_in(problem_class) or problem_class.__name__
        all_params = _changed_fields(problem)

    if isinstance(instances, str | os.PathLike):
        labelled = list(islice(instances_of(problem, set_name), limit))
    else:
        labelled = [(f"{GIVEN}-{index}", instance) for index, instance in enumerate(islice(instances, limit))]
    _check_labels(labelled)

    # Instances from elsewhere may have other resources, so only the problem's own are tried in its present arrays.
    bare = [instance for _, instance in labelled]
    has_fixed_size = any(agent.has_fixed_sizes(problem) for agent in agents)
    fitted = problem.for_instances(bare) if set_name == GIVEN and not has_fixed_size else with_room_for(problem, bare)
    if not (has_fixed_size and fitted is problem):  # else the parameters give the agent its spaces
        check_params_used(problem, params, set_name)

    versioned = GIVEN if set_name == GIVEN else full_name(set_name, version_of(problem))
    return Setting(name, fitted, all_params, versioned, labelled, _notes(problem, all_params, lineup))


def _is_source(name: str, problem_class: type[Problem]) -> bool:
    """Return whether the name is a user's file, not an instance set."""
    known = {TEST, *spec_of(problem_class).instance_sets}
    return "source" in problem_class.sampling_params and name not in known and os.path.exists(name)


def _check_labels(instances: Sequence[tuple[str, Instance]]) -> None:
    labels = [label for label, _ in instances]
    if not labels:
        raise ValueError("instances: expected at least one, got none.")
    if len(set(labels)) < len(labels):
        raise ValueError(f"instances: expected different names, got {max(labels, key=labels.count)} twice.")


def _inherited_params(
    agents: Sequence[Agent], problem_class: type[Problem], set_name: str, given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the parameters that the agents need and, for `test`, those on which their trainings agree.

    A named set keeps its own rules, such as T1's 50 moves, so that its results can be compared with published ones.
    """
    inherited: dict[str, Any] = {}
    if is_test(set_name):
        trainings = [params for agent in agents if (params := agent.training_params(problem_class)) is not None]
        for key, value in trainings[0].items() if trainings else ():
            is_replaced = "source" in given and key in problem_class.sampling_params
            if not is_replaced and all(other.get(key) == value for other in trainings):
                inherited[key] = value

    for agent in agents:
        inherited = agent.required_params(problem_class) | inherited
    return inherited


def _changed_fields(problem: Any) -> dict[str, Any]:
    values = {field.name: getattr(problem, field.name) for field in fields(problem)}
    plain = {key: value for key, value in values.items() if isinstance(value, int | float | str)}
    return {key: value for key, value in plain.items() if value != getattr(type(problem), key, None)}


def _notes(problem: Problem, params: Mapping[str, Any], lineup: Mapping[str, Sequence[Agent]]) -> list[str]:
    """Return the parameters in use, and those in which an agent's training differed."""
    notes = [f"Parameters: {_listed(params)}."] if params else []
    for name, (agent, *_) in lineup.items():
        trained = agent.training_params(type(problem)) or agent.required_params(type(problem))
        differing = {key: value for key, value in trained.items() if getattr(problem, key, None) != value}
        if differing:
            notes.append(f"{name} was trained with {_listed(differing)}.")
    return notes


def _listed(params: Mapping[str, Any]) -> str:
    return one_line(", ".join(f"{key}={value}" for key, value in params.items()))
