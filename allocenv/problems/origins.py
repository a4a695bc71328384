"""Whether the instances of a problem are synthetic, real or the user's."""

import os

from allocenv.core import Problem
from allocenv.core.instances import origin
from allocenv.core.instances.instance_sets import SAMPLED_SETS
from allocenv.core.instances.supply import is_supplied, source_names
from allocenv.core.problem.subclasses import overrides
from allocenv.problems.registry import PROBLEMS, built_in, spec_of


def origin_of(problem: Problem, set_name: str) -> str:
    """Return where the instances of a set come from, such as `synthetic data`. The set is named without its version."""
    spec = spec_of(problem)
    base = built_in(type(problem))
    if set_name not in SAMPLED_SETS:
        return spec.origins.get(
            set_name, origin.SYNTHETIC if base and set_name in spec.instance_sets else origin.SUPPLIED
        )

    source = getattr(problem, "source", None)
    if source is not None and (base is None or is_supplied(source) or not source_names(source)):
        return origin.SUPPLIED
    if base is None or overrides(type(problem), PROBLEMS[base], "sample_instance"):
        return spec.origins.get(set_name, origin.GENERATED)

    entries = source_names(source)
    names = [name.strip() for entry in entries for name in ([entry] if os.path.exists(entry) else entry.split(","))]
    origins = {origin.SUPPLIED if os.path.exists(name) else spec.origins.get(name, origin.SYNTHETIC) for name in names}
    return " and ".join(sorted(origins)) or origin.SYNTHETIC
