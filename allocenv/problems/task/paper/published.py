"""The constants and instances of the published environments.

They are read from the data folder at run time, because the paper's repository has no licence. The data file's README
describes the columns.
"""

import json
from functools import cache
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.jit import by_address
from allocenv.problems.task.instance import NO_OWNER, TaskInstance, build_instance
from allocenv.problems.task.params import PLAIN
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import read_text
from allocenv.utils.files.paths import data_file

PRESETS_FILE = "task/taskalloc_presets.json"

# The columns of `Constants.agents` and `Constants.tasks`. In RBF and Material, the abilities follow the first column.
MONEY = 0  # the cost of an entity, or the value of a task
POWER = 1  # POWER, X and Y exist in Electric only
X = 2
Y = 3

MATERIAL_POSITION = slice(4, 6)  # columns in the data file, after the cost or value and three abilities


@by_address
class Constants(NamedTuple):
    """The constants of a published environment. Read-only."""

    agents: Array  # [M, 1 + K]  cost and abilities; Electric: 0, power, x, y
    start: IntArray  # [M, 2]  start positions
    tasks: Array  # [Q, 1 + K]  value and needs; Electric: value, power, x, y of the request
    cells: IntArray  # [Q, 2]  the positions of the tasks
    requester: IntArray  # [Q]  Electric: the area that makes the request; otherwise NO_OWNER
    rate: Array  # [M]  Electric: the transport cost per unit of distance
    horizon: int
    is_electric: bool
    is_material: bool
    decay: float  # the factor applied to all columns of a task per step
    decay_age: int  # ages count down, and a task decays once its age is at most this


@cache
def read_presets() -> dict[str, Any]:
    """Return the content of the data file. Raises InputError if it is missing."""
    presets: dict[str, Any] = json.loads(read_text(data_file(PRESETS_FILE)))
    return presets


def published_constants(preset: str) -> Constants:
    """Return the constants of `rbf`, `material` or `electric`."""
    table = read_presets()[preset]
    return _electric_constants(table) if preset == "electric" else _grid_constants(table, preset == "material")


def _grid_constants(table: dict[str, Any], is_material: bool) -> Constants:
    agents = np.array(table["agents"], np.float64)
    tasks = np.array(table["tasks"], np.float64)
    if is_material:
        start = agents[:, MATERIAL_POSITION]
        cells = tasks[:, MATERIAL_POSITION]
        agents = agents[:, : MATERIAL_POSITION.start]
        tasks = tasks[:, : MATERIAL_POSITION.start]
    else:
        start = np.full((len(agents), 2), table["grid"] // 2)
        cells = np.array(table["task_cells"])

    return Constants(
        agents=np.ascontiguousarray(agents),
        start=np.array(start, np.int32, order="C"),
        tasks=np.ascontiguousarray(tasks),
        cells=np.array(cells, np.int32, order="C"),
        requester=np.full(len(tasks), NO_OWNER, np.int32),
        rate=np.zeros(len(agents)),
        horizon=int(table["horizon"]),
        is_electric=False,
        is_material=is_material,
        decay=1.0 if is_material else 0.99,  # the published decay of Material has no effect
        decay_age=-15 if is_material else -10,
    )


def _electric_constants(table: dict[str, Any]) -> Constants:
    areas = np.array(table["areas"], np.float64)
    requester = np.array(table["request_order"], np.int32)
    requests = 2 * areas[requester]  # as published, this doubles the position too

    agents = areas.copy()
    agents[:, MONEY] = 0.0

    return Constants(
        agents=agents,
        start=np.array(areas[:, X:], np.int32, order="C"),
        tasks=requests,
        cells=np.array(requests[:, X:], np.int32, order="C"),
        requester=requester,
        rate=np.array(table["convey_cost"], np.float64),
        horizon=int(table["horizon"]),
        is_electric=True,
        is_material=False,
        decay=0.9,
        decay_age=-10,
    )


def published_instance(preset: str, keep_quirks: bool = False) -> TaskInstance:
    """Return the published instance of a preset.

    Electric's positions and owners are corrected unless `keep_quirks` is set, which paper mode requires.
    """
    if preset == "almighty":
        return almighty_instance()
    if preset == PLAIN:
        raise UserError(f"Expected one of the paper's presets for a published instance, got {preset!r}.")

    constants = published_constants(preset)
    agents = constants.agents
    tasks = constants.tasks
    slots = read_presets()[preset]["slots"]
    name = f"{preset}-published"

    if preset != "electric":
        return build_instance(
            cost=agents[:, MONEY],
            ability=agents[:, MONEY + 1 :],
            value=tasks[:, MONEY],
            need=tasks[:, MONEY + 1 :],
            slots=slots,
            xy=constants.start,
            task_xy=constants.cells,
            name=name,
        )

    return build_instance(
        cost=agents[:, MONEY],
        ability=agents[:, [POWER]],
        value=tasks[:, MONEY],
        need=tasks[:, [POWER]],
        slots=slots,
        xy=agents[:, X:],
        rate=constants.rate,
        task_xy=tasks[:, X:] if keep_quirks else tasks[:, X:] / 2,
        task_rate=constants.rate[constants.requester],
        owner=NO_OWNER if keep_quirks else constants.requester,
        name=name,
    )


def almighty_instance(n_abilities: int = 8) -> TaskInstance:
    """Return the `almighty` instance of arXiv 2407.00496, whose optimum is 35 for 8 abilities.

    Each ability has three specialists and a task of value 3. One generalist has all abilities, and one task of value
    20 needs them all. Every entity costs 1.
    """
    single_abilities = np.eye(n_abilities)
    all_abilities = np.ones((1, n_abilities))
    return build_instance(
        cost=np.ones(3 * n_abilities + 1),
        ability=np.concatenate([np.repeat(single_abilities, 3, axis=0), all_abilities]),
        value=[3.0] * n_abilities + [20.0],
        need=np.concatenate([single_abilities, all_abilities]),
        slots=n_abilities + 1,
        name="almighty-published",
    )
