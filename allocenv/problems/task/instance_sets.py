"""Sources of missions (generators calibrated to the published presets, published and given missions) and named sets."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np

from allocenv.core import Array
from allocenv.core.instance_sets import bare_name
from allocenv.problems.task.mission import ROUTING, Mission, build_mission
from allocenv.problems.task.model import Shape
from allocenv.problems.task.paper import almighty, published

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

Range = tuple[int, int]


class Source(Protocol):
    """Source of missions for episodes."""

    @property
    def shape(self) -> Shape:
        """Largest sizes of its missions."""

    def sample_instance(self, rng: np.random.Generator) -> Mission:
        """Draw a mission."""


@dataclass(frozen=True, eq=False)
class Given:
    """Given missions, drawn uniformly."""

    missions: tuple[Mission, ...]

    def __post_init__(self) -> None:
        if not self.missions:
            raise ValueError("Expected at least one mission, got none.")

    @property
    def shape(self) -> Shape:
        return Shape(
            max(m.n_entities for m in self.missions),
            max(m.slots for m in self.missions),
            max(m.n_tasks for m in self.missions),
            max(m.n_abilities for m in self.missions),
        )

    def sample_instance(self, rng: np.random.Generator) -> Mission:
        return self.missions[int(rng.integers(len(self.missions)))]


@dataclass(frozen=True)
class Ranges:
    """Size ranges, ends included, from which each mission draws its sizes."""

    entities: Range
    slots: Range  # 0: as many as tasks
    tasks: Range
    abilities: Range

    def __post_init__(self) -> None:
        for name, most in (("entities", 10_000), ("slots", 10_000), ("tasks", 100_000), ("abilities", 64)):
            low, high = getattr(self, name)
            least = 0 if name == "slots" else 1
            if not least <= low <= high <= most:
                raise ValueError(f"Expected {name} from {least} to {most}, low before high, got {low} to {high}.")

    @property
    def shape(self) -> Shape:
        return Shape(self.entities[1], self.slots[1] or self.tasks[1], self.tasks[1], self.abilities[1])


@dataclass(frozen=True)
class Generated:
    """Randomly generated missions of one kind.

    `arrivals` is the number of tasks that arrive per unit of time (Poisson); 0: all are there at the start.
    """

    kind: str
    sizes: Ranges
    arrivals: float = 0.0

    def __post_init__(self) -> None:
        if self.kind not in GENERATORS:
            raise ValueError(f"Expected a kind among {', '.join(GENERATORS)}, got {self.kind!r}.")
        if not 0 <= self.arrivals < 1e6:
            raise ValueError(f"Expected arrivals from 0 to 1e6 in a unit of time, got {self.arrivals}.")

    @property
    def shape(self) -> Shape:
        return self.sizes.shape

    def sample_instance(self, rng: np.random.Generator) -> Mission:
        m, t, q, k = (
            low if low == high else int(rng.integers(low, high + 1))
            for low, high in (self.sizes.entities, self.sizes.slots, self.sizes.tasks, self.sizes.abilities)
        )
        arrival = np.cumsum(rng.exponential(1.0 / self.arrivals, q)) if self.arrivals else np.zeros(q)
        return GENERATORS[self.kind](rng, m, t or q, q, k, arrival)


# Statistics of RBF's entities and tasks; Material's tasks have the same needs (taskalloc_presets.json, data README).
RBF_COSTS = np.repeat(np.arange(1, 9) / 10.0, (6, 13, 12, 8, 6, 8, 2, 5))  # how often each cost occurs
RBF_ABILITY = 46.0, 12.0  # total abilities per unit of cost: mean, deviation
SHARE = 3.3  # Dirichlet concentration of an entity's abilities: shares deviate by 0.15 (3 abilities)
NEED_SHARE = (4.8, 5.8, 3.8)  # Dirichlet parameters of a task's needs: means 0.33, 0.40, 0.26, deviation 0.10
NEED = 4.8, 0.55, 30.0, 350.0  # total need of a task: log-normal mean and deviation, lower and upper limit (median 122)
VALUE_PER_NEED = 0.038, 0.16  # RBF: median and relative deviation; Material: ten times as much (median 0.40)
GRID, MAP, MAP_TASKS = 7, 100, 61


def _rbf_like(
    rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array, cost: Array, total: Array, price: float
) -> dict[str, Any]:
    """Return entities with the given costs and total abilities, and tasks whose values follow their needs."""
    ability = np.maximum(np.rint(total[:, None] * rng.dirichlet(np.full(k, SHARE), m)), 1.0)
    mean, deviation, low, high = NEED
    needs = np.clip(rng.lognormal(mean, deviation, q), low, high) * (k / 3.0)
    spread = np.resize(NEED_SHARE, k)
    # a fleet of 60 RBF entities has 356 of each ability, the largest need is 150
    largest = 0.45 * ability.sum(axis=0)
    need = np.maximum(np.rint(needs[:, None] * rng.dirichlet(spread, q) / 5.0) * 5.0, 5.0)
    need = np.maximum(np.minimum(need, np.floor(largest)), 1.0)
    value = price * need.sum(axis=1) * (3.0 / k) * np.clip(rng.normal(1.0, VALUE_PER_NEED[1], q), 0.6, 1.6)
    return {"cost": cost, "ability": ability, "need": need, "value": np.maximum(np.rint(value), 1.0)}


def rbf(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Generate an RBF mission: entities start at the centre of a 7 x 7 grid, tasks lie on it."""
    cost = rng.choice(RBF_COSTS, m)
    total = cost * np.clip(rng.normal(*RBF_ABILITY, m), 22.0, 95.0) * (k / 3.0)
    parts = _rbf_like(rng, m, t, q, k, arrival, cost, total, VALUE_PER_NEED[0])
    cells = rng.integers(0, GRID, (q, 2))
    return build_mission(
        **parts, slots=t, xy=np.full((m, 2), GRID // 2), task_xy=cells, arrival=arrival, name="rbf"
    )  # fmt: skip


def material(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Generate a Material mission: trucks on a 100 x 100 map, whose abilities sum to five times their cost."""
    cost = rng.integers(1, 15, m).astype(np.float64)
    parts = _rbf_like(rng, m, t, q, k, arrival, cost, 5.0 * cost * (k / 3.0), 10.0 * VALUE_PER_NEED[0])
    return build_mission(
        **parts,
        slots=t,
        xy=rng.integers(0, MAP, (m, 2)),
        task_xy=rng.integers(0, MAP_TASKS, (q, 2)),
        arrival=arrival,
        name="material",
    )


def electric(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Generate an Electric mission: areas lend each other power.

    An area with an open request lends none. A request is twice the area's power and value.
    """
    value = np.clip(np.rint(rng.normal(5.15, 2.3, m) * 2) / 2, 2.0, 10.0)
    power = np.clip(np.rint(18.0 + 4.5 * value + rng.normal(0.0, 11.0, m)), 10.0, 80.0)
    share = rng.dirichlet(np.full(k, SHARE), m) * k if k > 1 else np.ones((m, 1))
    ability = np.maximum(np.rint(power[:, None] * share), 1.0)
    xy = np.stack([rng.integers(16, 77, m), rng.integers(18, 99, m)], axis=1)
    rate = rng.integers(2, 6, m) / 100.0
    owner = np.concatenate([rng.permutation(m) for _ in range(-(-q // m))])[:q]
    return build_mission(
        np.zeros(m), ability, 2.0 * value[owner], 2.0 * ability[owner],
        slots=t, xy=xy, rate=rate, task_xy=xy[owner], task_rate=rate[owner], owner=owner, arrival=arrival,
        name="electric",
    )  # fmt: skip


def static(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Return the `almighty` mission with k abilities, which determine its other sizes. Nothing in it is random."""
    return almighty(k)


def dcmrta(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Generate a mission like DCMRTA's test set: 1 to 5 identical robots per task, work of 0 to 5, one depot.

    Positions lie in the unit square.
    """
    depot = rng.random(2)
    return build_mission(
        np.zeros(m), np.ones((m, 1)), np.ones(q), rng.integers(1, min(5, m) + 1, (q, 1)),
        slots=t, xy=np.tile(depot, (m, 1)), task_xy=rng.random((q, 2)), work=rng.uniform(0.0, 5.0, q),
        arrival=arrival, name="dcmrta",
    )  # fmt: skip


def heteromrta(rng: np.random.Generator, m: int, t: int, q: int, k: int, arrival: Array) -> Mission:
    """Generate a mission like HeteroMRTA's test set: species of equal size, each with one skill and one depot."""
    skill = np.arange(m) * k // m if m >= k else np.arange(m)
    depots = rng.random((k, 2))
    need = (rng.random((q, k)) < 0.5) & (np.bincount(skill, minlength=k) > 0)
    have = np.unique(skill)
    nothing = ~need.any(axis=1)
    need[nothing, rng.choice(have, int(nothing.sum()))] = True
    return build_mission(
        np.zeros(m), np.eye(k)[skill], np.ones(q), need,
        slots=t, xy=depots[skill], task_xy=rng.random((q, 2)), work=rng.uniform(0.0, 5.0, q),
        arrival=arrival, name="heteromrta",
    )  # fmt: skip


GENERATORS = {
    "rbf": rbf,
    "material": material,
    "electric": electric,
    "almighty": static,
    "dcmrta": dcmrta,
    "heteromrta": heteromrta,
}
PRESET_RANGES: dict[str, Ranges] = {
    "rbf": Ranges((60, 60), (5, 5), (30, 30), (3, 3)),
    "material": Ranges((100, 100), (5, 5), (30, 30), (3, 3)),
    "electric": Ranges((20, 20), (5, 5), (30, 30), (1, 1)),
    "almighty": Ranges((25, 25), (9, 9), (9, 9), (8, 8)),
    "dcmrta": Ranges((20, 20), (0, 0), (50, 50), (1, 1)),
    "heteromrta": Ranges((15, 15), (0, 0), (20, 20), (5, 5)),
}


def ranges_of(preset: str, given: dict[str, int | tuple[int, ...] | None]) -> Ranges:
    """Return the size ranges of a preset, with those given as a number or as (low, high) replaced."""
    changed = {name: _range(name, value) for name, value in given.items() if value is not None}
    sizes = replace(PRESET_RANGES[preset], **changed)
    if preset != "almighty":
        return sizes
    if changed.keys() - {"abilities"}:
        raise ValueError(f"Expected n_abilities alone of almighty, which decides its size, got {', '.join(changed)}.")
    low, high = sizes.abilities
    return Ranges((3 * low + 1, 3 * high + 1), (low + 1, high + 1), (low + 1, high + 1), (low, high))


def _range(name: str, value: int | tuple[int, ...]) -> tuple[int, int]:
    pair = (value, value) if isinstance(value, int) else tuple(value)
    if len(pair) != 2 or not all(isinstance(v, int) for v in pair):
        raise ValueError(f"Expected n_{name} to be a number or two, low and high; got {value!r}.")
    return pair[0], pair[1]


def find_source(preset: str, mode: str, source: str, sizes: Ranges, arrivals: float) -> Source:
    """Return the mission source.

    `source` is `generated`, `published`, or the name of a file of missions.
    """
    if mode == "paper":
        return Given((published(preset, faithful=True),))
    if source == "generated":
        return Generated(preset, sizes, arrivals)
    if preset not in ROUTING and source == "published":
        return Given((published(preset),))
    from allocenv.problems.task.readers.benchmarks import read_missions

    return Given(read_missions(preset, source))


N_DEFAULT, N_HELD_OUT = 20, 200
HELD_OUT, TRAINING = 910_000, 920_000  # seeds; problems draw with [seed, row], both small

VERSION = 1  # increased whenever the contents of a name change
# Name -> contents, for `allocenv list task`.
INSTANCE_SETS = {
    "default": f"{N_DEFAULT} made-up missions of the preset; needs no data",
    "held_out": f"{N_HELD_OUT} made-up missions of the preset, other seeds",
    "training": f"{N_DEFAULT} more: to choose and tune by",
    "published": "the published instance of rbf, material, electric, almighty",
    "benchmark": "the instances of dcmrta or heteromrta with published results (34 each)",
}


def instance_set(problem: "Task", name: str) -> Iterator[tuple[str, Mission]]:
    """Yield pairs (label, mission). Raises ValueError for an unknown name or version, InputError for missing data."""
    name, preset = bare_name(name, VERSION), problem.preset
    seeds = {
        "default": (HELD_OUT, N_DEFAULT),
        "held_out": (HELD_OUT, N_HELD_OUT),
        "training": (TRAINING, N_DEFAULT),
    }
    if name in seeds:
        source, (seed, n) = Generated(preset, PRESET_RANGES[preset]), seeds[name]
        for i in range(n):
            yield f"{name}-{i}", source.sample_instance(np.random.default_rng([seed, i]))
    elif name == "published" and preset not in ROUTING:
        yield f"{preset}-published", published(preset, faithful=problem.mode == "paper")
    elif name == "benchmark" and preset in ROUTING:
        from allocenv.problems.task.readers.benchmarks import benchmark

        for mission in benchmark(preset):
            yield mission.name, mission
    else:
        raise ValueError(f"Expected an instance set of {preset}, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
