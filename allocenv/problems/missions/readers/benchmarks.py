"""The published instances of DCMRTA and HeteroMRTA, with the makespans that their repositories report.

Sources: Dai et al., "Dynamic coalition formation and routing for multirobot task allocation via reinforcement
learning", ICRA 2024; "Heterogeneous multi-robot task allocation and scheduling via reinforcement learning", RA-L 2025.
"""

import os
from collections.abc import Mapping

import numpy as np

from allocenv.core import Array
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.routing.model import Routing
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.paths import data_file

BENCHMARK_FILES = {"dcmrta": "task/dcmrta_20a50t.json", "heteromrta": "task/heteromrta_15r20t.json"}

#: The published methods: their names in our tables, and their keys in the data files.
PUBLISHED_METHODS = {
    "dcmrta": {"rl_lf": "REINFORCE_LF", "rl_ia": "REINFORCE_IA", "ctas_d": "CTAS-D_300s", "or_tools": "OR-Tools"},
    "heteromrta": {"ctas_d": "CTASD_600s", "sas": "SAS", "taco": "TACO"},
}
MAKESPAN_KEYS = {"dcmrta": "makespan", "heteromrta": "reference_makespan"}


def benchmark_missions(benchmark: str) -> list[MissionInstance]:
    """Return the instances of `dcmrta` or `heteromrta`. Raises InputError if the data is missing or damaged."""
    from allocenv.problems.missions.readers.mission import read_json

    source = os.fspath(data_file(BENCHMARK_FILES[benchmark]))
    records = read_json(source)
    if not isinstance(records, list):
        raise InputError(source, "content", type(records).__name__, "a list of missions")

    missions = []
    for index, record in enumerate(records):
        try:
            missions.append(_parse_record(benchmark, record))
        except (KeyError, TypeError, ValueError) as error:
            expected = f"a mission of {benchmark}; `allocenv data get {benchmark}` restores the file"
            raise InputError(source, f"record {index}", f"{type(error).__name__}: {error}", expected) from None
    return missions


def _parse_record(benchmark: str, record: Mapping[str, object]) -> MissionInstance:
    def numbers(key: str) -> Array:
        array = np.array(record[key], np.float64)
        if not (np.isfinite(array) & (array >= 0)).all():
            raise UserError(f"{key} is not a finite number of at least 0")
        return array

    if benchmark == "dcmrta":  # identical robots at one depot; a need is a number of robots
        depots = numbers("depot")
        ability: Array = np.ones((int(numbers("n_agents")), 1))
        need = numbers("task_req").reshape(-1, 1)
    else:  # each robot has one skill; a task needs each of its skills once
        depots = numbers("robot_xy")
        ability = numbers("robot_skill").reshape(len(depots), -1)
        need = numbers("task_need").reshape(-1, ability.shape[1])
    routing = Routing.create(depots, ability, numbers("task_xy"), need, numbers("task_time"), objective="makespan")

    makespans = record[MAKESPAN_KEYS[benchmark]]
    if not isinstance(makespans, dict):
        raise TypeError("the makespans are not an object")
    published = {name: float(makespans[key]) for name, key in PUBLISHED_METHODS[benchmark].items()}
    return MissionInstance(routing, f"{benchmark}-{record['id']}", published=published)
