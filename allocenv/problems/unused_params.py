"""Refusing parameters that have no effect on the instances of an evaluation or a training."""

from collections.abc import Mapping
from dataclasses import fields, replace
from typing import Any

import numpy as np

from allocenv.core import Problem
from allocenv.core.instances.instance_sets import SAMPLED_SETS, TEST
from allocenv.core.instances.supply import describe_source
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

N_PROBES = 3  # the number of instances that are sampled to see whether a parameter has an effect


def validate_params_used(problem: Problem, params: Mapping[str, Any], set_name: str) -> None:
    """Raise UserError if one of the parameters that the user gave has no effect on this instance set."""
    for name, value in params.items():
        if name not in problem.sampling_params or value == set_name:
            continue

        if set_name not in SAMPLED_SETS:
            shown = describe_source(value) if name == "source" else value
            raise UserError(
                f"{name}={shown} has no effect on the fixed instances `{set_name}`. "
                f"Leave it out, or use the instances `{TEST}`, which are sampled with it."
            )
        if is_ignored_by_source(problem, name, value):
            source = getattr(problem, "source", None)
            raise UserError(f"{name}={value} has no effect with source={source}. Leave it out.")


def is_ignored_by_source(problem: Any, name: str, value: object) -> bool:
    """Return whether the problem has a custom source that ignores this non-default parameter."""
    defaults = {field.name: field.default for field in fields(problem)}
    has_default_source = getattr(problem, "source", None) == defaults.get("source")
    if name == "source" or has_default_source or value == defaults[name]:
        return False

    own_fingerprint = _sample_fingerprint(problem)
    try:
        return own_fingerprint == _sample_fingerprint(replace(problem, **{name: defaults[name]}))
    except UserError:  # the files cannot be read without it
        return False


def _sample_fingerprint(problem: Problem) -> str:
    return fingerprint([problem.sample_instance(np.random.default_rng(seed)) for seed in range(N_PROBES)])
