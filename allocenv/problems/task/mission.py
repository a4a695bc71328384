"""Task allocation instance: the fleet, the task list, and the number of tasks that may be open at once.

Axes: M entities, Q tasks in the order of their arrival, K abilities.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.utils.errors import InputError

NO_OWNER = -1
MAX_AMOUNT = 10**8  # of an ability: keeps sums over a fleet well within an int32


@dataclass(frozen=True, eq=False)
class Mission:
    """Task allocation instance. Build it with `build_mission`, which validates and fills in defaults.

    The cost of entity i for serving task t is
    `cost[i] + (rate[i] + task_rate[t]) / 2 * distance(xy[i], task_xy[t])`; rates are 0 except for conveyed goods.
    """

    name: str
    slots: int  # tasks that may be open at once
    cost: Array  # [M]
    ability: IntArray  # [M, K]  whole units
    xy: Array  # [M, 2]  start of the entity; if the makespan counts, it also returns there
    rate: Array  # [M]
    value: Array  # [Q]
    need: IntArray  # [Q, K]  whole units
    task_xy: Array  # [Q, 2]
    work: Array  # [Q]  working time of the complete team
    arrival: Array  # [Q]  nondecreasing
    task_rate: Array  # [Q]
    owner: IntArray  # [Q]  the entity that cannot serve while the task is open, or NO_OWNER
    entity_names: tuple[str, ...] = ()
    task_names: tuple[str, ...] = ()
    saved: Mapping[str, Array] | None = field(default=None, repr=False)  # state arrays of a running episode

    @property
    def n_entities(self) -> int:
        return len(self.cost)

    @property
    def n_tasks(self) -> int:
        return len(self.value)

    @property
    def n_abilities(self) -> int:
        return int(self.need.shape[1])

    @property
    def impossible(self) -> LongArray:
        """Indices of the tasks that the whole fleet together cannot cover."""
        fleet = np.tile(self.ability.sum(axis=0, dtype=np.int64), (self.n_tasks, 1))
        owned = np.flatnonzero(self.owner != NO_OWNER)
        fleet[owned] -= self.ability[self.owner[owned]]
        found: LongArray = np.flatnonzero((fleet < self.need).any(axis=1))
        return found

    def task_name(self, task: int) -> str:
        return self.task_names[task] if self.task_names else f"task {task}"

    def entity_name(self, entity: int) -> str:
        return self.entity_names[entity] if self.entity_names else f"entity {entity}"


def build_mission(
    cost: Any,
    ability: Any,
    value: Any,
    need: Any,
    *,
    slots: int,
    xy: Any = None,
    rate: Any = 0.0,
    task_xy: Any = None,
    work: Any = 1.0,
    arrival: Any = 0.0,
    task_rate: Any = 0.0,
    owner: Any = NO_OWNER,
    entity_names: tuple[str, ...] = (),
    task_names: tuple[str, ...] = (),
    name: str = "mission",
) -> Mission:
    """Return a validated mission. Arrays are as in `Mission`; scalars are broadcast. Tasks are sorted by arrival.

    Raises:
        InputError: a number is not finite, negative or out of range, shapes do not match, a task needs nothing, or
            an owner does not exist. Tasks that the fleet cannot cover are allowed: see `Mission.impossible`.
    """
    costs = _floats(name, "cost", cost, None)
    m = len(costs)
    values = _floats(name, "value", value, None)
    q = len(values)
    if m == 0 or q == 0:
        raise InputError(name, "entities and tasks", (m, q), "at least one of each")
    abilities, needs = _whole(name, "ability", ability, m), _whole(name, "need", need, q)
    if abilities.shape[1] != needs.shape[1]:
        raise InputError(name, "need", f"{needs.shape[1]} abilities", f"{abilities.shape[1]}, as the entities have")
    for i in np.flatnonzero(needs.sum(axis=1) == 0):
        raise InputError(name, f"need of task {i}", needs[i].tolist(), "at least one ability above 0")
    if not 1 <= slots <= 10_000:
        raise InputError(name, "slots", slots, "1 to 10000")
    owners = np.broadcast_to(np.asarray(owner, np.int32), q).copy()
    for i in np.flatnonzero((owners < NO_OWNER) | (owners >= m)):
        raise InputError(name, f"owner of task {i}", int(owners[i]), f"{NO_OWNER} or an entity below {m}")
    arrivals = _floats(name, "arrival", arrival, q)
    order = np.argsort(arrivals, kind="stable")
    return Mission(
        name=name,
        slots=int(slots),
        cost=costs,
        ability=abilities,
        xy=_points(name, "xy", xy, m),
        rate=_floats(name, "rate", rate, m),
        value=values[order],
        need=needs[order],
        task_xy=_points(name, "task_xy", task_xy, q)[order],
        work=_floats(name, "work", work, q)[order],
        arrival=arrivals[order],
        task_rate=_floats(name, "task_rate", task_rate, q)[order],
        owner=owners[order],
        entity_names=entity_names,
        task_names=tuple(task_names[i] for i in order) if task_names else (),
    )


def shuffled(mission: Mission, rng: np.random.Generator) -> Mission:
    """Return the mission with the tasks in the second half of its queue shuffled; arrival times stay the same.

    Tasks that are open from the start stay in place. If all are, nothing changes.
    """
    known = max(mission.slots, mission.n_tasks // 2)
    order = np.arange(mission.n_tasks)
    order[known:] = rng.permutation(order[known:])
    names = tuple(mission.task_names[t] for t in order) if mission.task_names else ()
    of_tasks = ("value", "need", "task_xy", "work", "task_rate", "owner")
    return replace(mission, task_names=names, **{field: getattr(mission, field)[order] for field in of_tasks})


def _floats(name: str, field: str, value: Any, n: int | None) -> Array:
    """Return the value as non-negative numbers [n]."""
    array = np.array(value, np.float64)
    if n is not None and array.ndim == 0:
        array = np.full(n, float(array))
    if array.ndim != 1 or (n is not None and len(array) != n):
        raise InputError(name, field, f"shape {array.shape}", f"{'one number each' if n is None else f'{n} numbers'}")
    for i in np.flatnonzero(~(np.isfinite(array) & (array >= 0) & (array <= 1e9))):
        raise InputError(name, f"{field} {i}", float(array[i]), "a number from 0 to 1e9")
    return array


def _points(name: str, field: str, value: Any, n: int) -> Array:
    array = np.zeros((n, 2)) if value is None else np.array(value, np.float64)
    if array.shape != (n, 2):
        raise InputError(name, field, f"shape {array.shape}", f"({n}, 2)")
    for i in np.flatnonzero(~(np.isfinite(array) & (np.abs(array) <= 1e9)).all(axis=1)):
        raise InputError(name, f"{field} {i}", array[i].tolist(), "two finite numbers")
    return array


def _whole(name: str, field: str, value: Any, n: int) -> IntArray:
    array = np.array(value, np.float64)
    if array.ndim != 2 or len(array) != n or array.shape[1] == 0:
        raise InputError(name, field, f"shape {array.shape}", f"({n}, abilities)")
    bad = ~(np.isfinite(array) & (array >= 0) & (array <= MAX_AMOUNT) & (array == np.rint(array)))
    for i in np.flatnonzero(bad.any(axis=1)):
        raise InputError(name, f"{field} {i}", array[i].tolist(), f"whole numbers from 0 to {MAX_AMOUNT}")
    return array.astype(np.int32)


# Distance metrics; travel takes distance / speed.
NONE, MANHATTAN, CHEBYSHEV, EUCLID = 0, 1, 2, 3

# Step functions: event-driven (ours), or one of the published ones.
EVENTS, PAPER_GRID, PAPER_ELECTRIC = 0, 1, 2


class Rules(NamedTuple):
    """Rules of time, travel and reward."""

    horizon: float = 100.0  # end of the episode
    refill_every: float = 0.0  # empty slots are refilled at multiples of this; 0: at once
    period: float = 0.0  # waiting ends at the next multiple of this at the latest; 0: at events only
    decay: float = 1.0  # factor on the value per unit of time, after `grace` in the slot
    grace: float = 0.0
    decay_needs: bool = False  # needs shrink by the same factor (rounded up), until the team is complete
    metric: int = NONE
    speed: float = 1.0
    single: bool = False  # an entity leaves on its own and waits at the task; else the complete team leaves
    makespan: bool = False  # minimise the time at which the last entity is home; else maximise value minus cost
    wait_limit: float = np.inf  # longest wait of an entity for its team, if `single`
    gamma: float = 1.0  # rewards earned at time t are multiplied by gamma ** t
    stepping: int = EVENTS


# The constants are those of arXiv 2407.00496 and of the public code of DCMRTA and HeteroMRTA.
# Material's published decay (0.95 a step after 15) never took effect. With it, travel of 50 steps leaves nothing to
# earn (2 of 1,680 by the best rule), so it is off here too; `decay` turns it on.
PRESET_RULES: dict[str, Rules] = {
    "rbf": Rules(100.0, 5.0, 1.0, 0.99, 10.0, True, MANHATTAN),
    "material": Rules(150.0, 5.0, 5.0, 1.0, 15.0, False, CHEBYSHEV),
    "electric": Rules(100.0, 5.0, 1.0, 0.9, 10.0, True, NONE),
    "almighty": Rules(1.0),
    "dcmrta": Rules(200.0, metric=EUCLID, speed=0.2, single=True, makespan=True, wait_limit=10.0),
    "heteromrta": Rules(200.0, metric=EUCLID, speed=0.2, single=True, makespan=True, wait_limit=10.0),
}
ROUTING = ("dcmrta", "heteromrta")
MODES = ("fixed", "paper")
STEPPING = {"rbf": PAPER_GRID, "material": PAPER_GRID, "electric": PAPER_ELECTRIC, "almighty": EVENTS}


def rules_of(preset: str, mode: str) -> Rules:
    """Return the rules of a preset. Raises ValueError for an unknown preset or a mode that it does not support."""
    if preset not in PRESET_RULES:
        raise ValueError(f"Expected a preset among {', '.join(PRESET_RULES)}, got {preset!r}.")
    if mode not in MODES:
        raise ValueError(f"Expected a mode among {', '.join(MODES)}, got {mode!r}.")
    if mode == "fixed":
        return PRESET_RULES[preset]
    if preset in ROUTING:
        raise ValueError(f"Expected mode 'fixed' of {preset}: paper mode is of {', '.join(STEPPING)}.")
    return PRESET_RULES[preset]._replace(stepping=STEPPING[preset], period=1.0)  # its controller acts at each step


def travel_times(rules: Rules, offset: Array) -> Array:
    """Return the travel times [...] for offsets [..., 2]. Kernels use `model.travel`."""
    if rules.metric == NONE:
        return np.zeros(offset.shape[:-1])
    sizes = np.abs(offset)
    if rules.metric == MANHATTAN:
        lengths = sizes.sum(axis=-1)
    elif rules.metric == CHEBYSHEV:
        lengths = sizes.max(axis=-1)
    else:
        lengths = np.sqrt((offset**2).sum(axis=-1))
    return np.asarray(lengths / rules.speed)
