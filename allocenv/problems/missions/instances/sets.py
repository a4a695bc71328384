"""The named sets of missions for evaluation and tuning."""

from collections.abc import Iterator

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import MissionGenerator
from allocenv.problems.missions.readers.benchmarks import BENCHMARK_FILES, benchmark_missions
from allocenv.utils.errors import UserError

VERSION = 1  # incremented whenever the contents of a set change

# Training episodes are seeded with [seed, row], both small numbers, so they never draw these missions.
HELD_OUT_SEED = 930_000
VALIDATION_SEED = 940_000

# name -> preset, seed and size
GENERATED_SETS = {
    "default": ("mixed", HELD_OUT_SEED, 20),
    "validation": ("mixed", VALIDATION_SEED, 20),
    "technicians": ("technicians", HELD_OUT_SEED + 1, 100),
}

# name -> description, for `allocenv list missions`
INSTANCE_SETS = {
    "default": "20 generated missions of all three kinds; needs no data",
    "validation": "20 other generated missions, for tuning and model selection",
    "technicians": "100 generated working days with time windows, shifts and precedences; needs no data",
    "dcmrta": "34 published missions of 20 identical robots and 50 tasks, with published results",
    "heteromrta": "34 published missions of 15 robots with five skills and 20 tasks, with published results",
}


def instance_set(name: str) -> Iterator[tuple[str, MissionInstance]]:
    """Yield the label and the mission of each instance in a set.

    Raises:
        ValueError: there is no set of this name and version.
        InputError: the set's data is missing.
    """
    name = bare_name(name, VERSION)

    if name in GENERATED_SETS:
        preset, seed, n_missions = GENERATED_SETS[name]
        generator = MissionGenerator(preset)
        for index in range(n_missions):
            yield f"{name}-{index}", generator.sample(np.random.default_rng([seed, index]))
    elif name in BENCHMARK_FILES:
        for mission in benchmark_missions(name):
            yield mission.name, mission
    else:
        choices = ", ".join(INSTANCE_SETS)
        raise UserError(f"Expected a mission file, a folder or an instance set, one of {choices}; got {name!r}.")
