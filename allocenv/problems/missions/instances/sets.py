"""The named sets of missions for evaluation and tuning."""

from collections.abc import Iterator

from allocenv.core.instances.instance_sets import SAMPLED_SETS, TEST, sample_set, unknown_set
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import MissionGenerator
from allocenv.problems.missions.readers.aircraft import AIRCRAFT_SETS, aircraft_missions
from allocenv.problems.missions.readers.benchmarks import BENCHMARK_FILES, benchmark_missions

VERSION = 3  # incremented whenever the contents of a set change

# Training episodes are seeded with [seed, row], both small numbers, so they never draw these missions.
HELD_OUT_SEED = 930_000
N_HELD_OUT = 256  # for a score within 0.1
N_TECHNICIANS = 100

# name -> description, for `allocenv list missions`
INSTANCE_SETS = SAMPLED_SETS | {
    TEST: f"{N_HELD_OUT} held-out missions, generated with the problem's parameters; or all those of `source`",
    "technicians": f"{N_TECHNICIANS} generated working days with time windows, shifts and precedences; needs no data",
    "dcmrta": "34 of 50 published missions of 20 identical robots and 50 tasks, with published results",
    "heteromrta": "34 of 50 published missions of 15 robots with five skills and 20 tasks, with published results",
    "aircraft": "18 real projects of up to 600 tasks that take an aircraft apart, with their best known makespans",
    "aircraft_large": "6 more of these, with 729 to 1,459 tasks",
}


def named_set(name: str) -> Iterator[tuple[str, MissionInstance]]:
    """Yield the label and the mission of each member of a set that does not depend on the problem's parameters.

    Raises:
        UserError: there is no set of this name, or its data is missing.
    """
    if name == "technicians":
        return sample_set(name, MissionGenerator("technicians").sample, HELD_OUT_SEED + 1, N_TECHNICIANS)
    if name in BENCHMARK_FILES:
        return ((mission.name, mission) for mission in benchmark_missions(name))
    if name in AIRCRAFT_SETS:
        return ((mission.name, mission) for mission in aircraft_missions(name))
    raise unknown_set(name, INSTANCE_SETS)
