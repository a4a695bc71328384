"""`allocenv evaluate RUN`: the problem and its parameters are those that the run was trained for."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from allocenv.agents.acting import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.files.runs import find_runs
from allocenv.agents.files.sources import find_agent_files
from allocenv.agents.training_data import has_seen_all_its_data
from allocenv.core import Problem
from allocenv.core.instances.instance_sets import SAMPLED_SETS, full_name
from allocenv.core.instances.supply import is_supplied
from allocenv.evaluation.inputs.instances import is_ignored_by_source
from allocenv.evaluation.inputs.setting import Instances
from allocenv.problems.registry import PROBLEMS, spec_of, split_form
from allocenv.problems.variants import added_params, changed_defaults, control_name
from allocenv.utils.errors import UserError
from allocenv.utils.spelling import did_you_mean


def names_runs(name: str) -> bool:
    """Return whether the first argument of `evaluate` is a path, and not the name of a problem."""
    problem, _ = split_form(name)
    if problem in PROBLEMS and ":" not in name:
        return False
    return os.path.exists(os.path.expanduser(name)) or (bool(os.path.dirname(name)) and problem not in PROBLEMS)


def evaluation_params(config: RunConfig) -> dict[str, Any]:
    """Return the parameters that define a run's problem, without those that only shape its training."""
    problem = config.make_validation_problem()
    all_params = changed_defaults(type(problem)) | dict(config.params)

    # Each agent keeps its own values of the parameters that its variant adds.
    unused_names = {*added_params(type(problem)), *(problem.generator_params if problem.instance_supply else ())}
    params = {name: value for name, value in all_params.items() if name not in unused_names}

    # A file decides its own sizes, so `evaluate` would refuse those of the config.
    for name in problem.sampling_params:
        if name in params and is_ignored_by_source(problem, name, params[name]):
            del params[name]

    if has_seen_all_its_data(config):
        del params["source"]
    return params


def setting_of_runs(
    path: str,
    params: Mapping[str, Any],
    instances: Instances,
    other_groups: Mapping[str, list[Agent]],
) -> tuple[str, dict[str, Any], dict[str, list[Agent]]]:
    """Return the name of the problem, its parameters, and the agents of each row.

    Args:
        path: a run, one of its checkpoints, its exported weights, or a folder of runs.
        params: the user's parameters, which override those of the runs.
        instances: the instances to evaluate on.
        other_groups: further agents by the name of their row.

    Raises:
        UserError: there is no run, or the runs were trained for different problems or parameters.
    """
    files = find_agent_files(path)
    if files is None and not Path(path).expanduser().exists():
        raise UserError(f"{path}: expected a run, but there is no such folder{_similar_path(Path(path))}.")
    if not (find_runs(Path(path).expanduser()) if files is None else files.kind != "sb3"):
        advice = "For any other agent, name the problem first"
        raise UserError(f"{path}: expected a problem ({', '.join(PROBLEMS)}) or a run, but found no run. {advice}.")

    # Both import torch.
    from allocenv.agents.loading.trained import TrainedAgent
    from allocenv.evaluation.inputs.grouping import load_agent_groups

    groups = load_agent_groups(path)
    if duplicates := groups.keys() & other_groups.keys():
        raise UserError(f"Two agents are called {min(duplicates)}; give one of them another name.")

    configs = [agent.config for agent, *_ in groups.values() if isinstance(agent, TrainedAgent)]
    names = [config.problem for config in configs]
    if len(set(names)) > 1:
        names = [control_name(name) for name in names]

    problem_name, *other_names = dict.fromkeys(names)
    if other_names:
        found = ", ".join([problem_name, *other_names])
        raise UserError(f"{path}: expected runs of one problem, found {found}. Name the folder of one of them.")

    params_by_config = [_params_on(instances, config, params) for config in configs]
    _validate_same_params(path, params_by_config, PROBLEMS[problem_name])
    return problem_name, params_by_config[0], {**groups, **other_groups}


def _similar_path(path: Path) -> str:
    """Return a hint with an existing folder whose name is like that of the path; empty if there is none."""
    siblings = [sibling.as_posix() for sibling in path.parent.glob("*") if sibling.is_dir()]
    return did_you_mean(path.as_posix(), siblings)


def _params_on(instances: Instances, config: RunConfig, user_params: Mapping[str, Any]) -> dict[str, Any]:
    """Return a run's parameters under the user's. Its way of sampling is left out if the user names other data."""
    problem_class = PROBLEMS[config.problem]
    version = spec_of(problem_class).instance_set_version
    sampled_sets = [*SAMPLED_SETS, *(full_name(name, version) for name in SAMPLED_SETS)]

    params = evaluation_params(config)
    if not isinstance(instances, str) or instances not in sampled_sets or "source" in user_params:
        params = {name: value for name, value in params.items() if name not in problem_class.sampling_params}
    if is_supplied(user_params.get("source")) or is_supplied(instances):
        params = {name: value for name, value in params.items() if name not in problem_class.generator_params}
    return params | dict(user_params)


def _validate_same_params(
    path: str, params_by_config: Sequence[Mapping[str, Any]], problem_class: type[Problem]
) -> None:
    first, *others = params_by_config
    for other in others:
        for name in sorted(first.keys() | other.keys()):
            default = getattr(problem_class, name, None)
            if first.get(name, default) != other.get(name, default):
                values = " and ".join(str(params.get(name, "the default")) for params in (first, other))
                raise UserError(f"{path}: expected runs with the same {name}, found {values}. Set it, or name one run.")
