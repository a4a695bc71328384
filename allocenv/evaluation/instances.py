"""The instances of an evaluation: a named set, or fresh ones drawn as in training."""

from collections.abc import Iterator, Mapping
from dataclasses import fields, replace
from typing import Any

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.problems.registry import spec_of
from allocenv.utils.hashing import fingerprint

TEST = "test"  # drawn with the problem's parameters; no training has seen them or chosen a checkpoint by them
PROBES = 3  # draws that show whether a parameter has an effect


def instances_of(problem: Problem, name: str) -> Iterator[tuple[str, Instance]]:
    """Yield the pairs (label, instance) of a set: one of the problem's own, or `test`.

    Raises:
        ValueError: an unknown name.
    """
    if not is_test(name) or problem.instances_share_data:  # its draws would overlap with the training's
        yield from problem.instance_set(name)
        return

    # A source of one snapshot draws it every time. Copies would pass for independent evidence.
    drawn = set()
    for index, (_, instance) in enumerate(Problem.instance_set(problem, "default")):
        if (key := fingerprint(instance)) not in drawn:
            drawn.add(key)
            yield f"{TEST}-{index}", instance


def is_test(name: str) -> bool:
    """Return whether the name is `test`, with or without a version."""
    return name.partition("-v")[0] == TEST


def version_of(problem: Problem) -> int:
    """Return the version of the problem's instance sets."""
    return spec_of(problem).instance_set_version


def check_params_used(problem: Problem, params: Mapping[str, Any], instances: str) -> None:
    """Raise ValueError if one of the given parameters has no effect on these instances."""
    dataclass: Any = problem
    defaults = {field.name: field.default for field in fields(dataclass)}

    for name, value in params.items():
        if name not in problem.sampling_params or value == instances:
            continue
        if not is_test(instances):
            raise ValueError(
                f"{name}={value} has no effect on the fixed instances `{instances}`. "
                f"Leave it out, or use the instances `{TEST}`, which are drawn with it."
            )

        source = getattr(problem, "source", None)
        if name == "source" or source == defaults.get("source") or value == defaults[name]:
            continue
        if _probe(problem) == _probe(replace(dataclass, **{name: defaults[name]})):
            raise ValueError(f"{name}={value} has no effect with source={source}. Leave it out.")


def _probe(problem: Problem) -> str:
    return fingerprint([problem.sample_instance(np.random.default_rng(seed)) for seed in range(PROBES)])
