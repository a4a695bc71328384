"""Random missions: two kinds that follow published benchmarks, a working day of technicians, and projects.

Each generator takes a random number generator and the numbers of entities and tasks.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.instances.size_ranges import Range, sample_size
from allocenv.problems.missions.instance import MissionInstance, Shape, largest_shape
from allocenv.problems.missions.instances.projects import MAX_PREDECESSORS, MAX_SKILLS, plain_project, project
from allocenv.problems.missions.routing.model import Precedence, Routing

# The benchmarks, in the unit square. Their speed is the default of `Routing.create`.
MAX_TEAM_SIZE = 5
MAX_WORK = 5.0
N_SPECIES = 5

# Technicians, in kilometres and working days. In hours, their objectives would dominate the mean of a mixed set.
DAY = 1.0
HOUR = DAY / 8
N_TRADES = 3
SPEED_RANGE = (15.0 / HOUR, 60.0 / HOUR)
TOWN_RADIUS = 5.0  # the standard deviation of the coordinates
WORK_RANGE = (0.25 * HOUR, 2.0 * HOUR)
WINDOW_RANGE = (0.5 * HOUR, 4.0 * HOUR)  # how much longer than its work a task's time window is
VALUES = (1.0, 2.0, 5.0, 10.0)
TRADE_PROBABILITY = 0.4  # that a technician has a trade besides the main one
TWO_PERSON_PROBABILITY = 0.2
MAX_WINDOW_PROBABILITY = 0.8  # each mission draws its own probability, up to this
HALF_SHIFT_PROBABILITY = 0.2
PRECEDENCE_PROBABILITY = 0.1
OPTION_PROBABILITY = 0.5  # of each of: one common depot, journeys home, and tasks of different values
RARE_OPTION_PROBABILITY = 0.2  # of each of: costs, and the objective `travel`


def dcmrta(rng: np.random.Generator, n_entities: int, n_tasks: int) -> Routing:
    """Generate a mission like DCMRTA's test set: identical robots at one depot, and tasks for one to five of them."""
    return Routing.create(
        start_xy=rng.random(2),
        ability=np.ones((n_entities, 1)),
        need=rng.integers(1, min(MAX_TEAM_SIZE, n_entities) + 1, (n_tasks, 1)),
        task_xy=rng.random((n_tasks, 2)),
        duration=rng.uniform(0.0, MAX_WORK, n_tasks),
        objective="makespan",
    )


def heteromrta(rng: np.random.Generator, n_entities: int, n_tasks: int) -> Routing:
    """Generate a mission like HeteroMRTA's test set: species of equal size, each with one skill and one depot."""
    n_species = min(N_SPECIES, n_entities)
    species = np.arange(n_entities) * n_species // n_entities
    depots = rng.random((n_species, 2))

    # A task needs each skill with probability 1/2, and at least one.
    need = rng.random((n_tasks, n_species)) < 0.5
    needs_nothing = ~need.any(axis=1)
    need[needs_nothing, rng.integers(n_species, size=needs_nothing.sum())] = True

    return Routing.create(
        start_xy=depots[species],
        ability=np.eye(n_species)[species],
        need=need,
        task_xy=rng.random((n_tasks, 2)),
        duration=rng.uniform(0.0, MAX_WORK, n_tasks),
        objective="makespan",
    )


def technicians(rng: np.random.Generator, n_entities: int, n_tasks: int) -> Routing:
    """Generate a working day with trades, appointments, shifts and precedences. Often not all tasks fit."""
    has_one_depot, returns_home, has_values = rng.random(3) < OPTION_PROBABILITY
    has_costs, minimises_travel = rng.random(2) < RARE_OPTION_PROBABILITY

    ability, need = _sample_trades(rng, n_entities, n_tasks)
    duration = rng.uniform(*WORK_RANGE, n_tasks)
    earliest_start, latest_end = _sample_windows(rng, duration)

    return Routing.create(
        start_xy=0.0 if has_one_depot else rng.normal(0.0, TOWN_RADIUS, (n_entities, 2)),
        ability=ability,
        need=need,
        task_xy=rng.normal(0.0, TOWN_RADIUS, (n_tasks, 2)),
        duration=duration,
        speed=rng.uniform(*SPEED_RANGE),
        return_home=bool(returns_home),
        value=rng.choice(VALUES, n_tasks) if has_values else 1.0,
        cost=rng.random(n_entities) if has_costs else 0.0,
        earliest_start=earliest_start,
        latest_end=latest_end,
        shift=_sample_shifts(rng, n_entities),
        precedences=_sample_precedences(rng, n_tasks),
        objective="travel" if minimises_travel else "finish",
    )


def _sample_trades(rng: np.random.Generator, n_entities: int, n_tasks: int) -> tuple[LongArray, LongArray]:
    """Return the abilities [M, K] and the needs [T, K]. A task needs one trade, once or twice."""
    n_trades = min(N_TRADES, n_entities)
    ability = (rng.random((n_entities, n_trades)) < TRADE_PROBABILITY).astype(np.int64)
    ability[np.arange(n_entities), np.arange(n_entities) % n_trades] = 1

    need = np.zeros((n_tasks, n_trades), np.int64)
    need[np.arange(n_tasks), rng.integers(n_trades, size=n_tasks)] = 1 + (rng.random(n_tasks) < TWO_PERSON_PROBABILITY)
    return ability, np.minimum(need, ability.sum(axis=0))


def _sample_windows(rng: np.random.Generator, duration: Array) -> tuple[Array, Array]:
    """Return the earliest start and the latest end of each task, [T]."""
    n_tasks = len(duration)
    length = duration + rng.uniform(*WINDOW_RANGE, n_tasks)
    opens = rng.uniform(0.0, DAY - length)
    has_window = rng.random(n_tasks) < rng.uniform(0.0, MAX_WINDOW_PROBABILITY)
    return np.where(has_window, opens, 0.0), np.where(has_window, opens + length, DAY)


def _sample_shifts(rng: np.random.Generator, n_entities: int) -> Array:
    """Return the shifts, [M, 2]. Some cover only the morning or the afternoon."""
    is_half = rng.random(n_entities) < HALF_SHIFT_PROBABILITY
    start = np.where(is_half, rng.integers(2, size=n_entities) * DAY / 2, 0.0)
    return np.column_stack([start, np.where(is_half, start + DAY / 2, DAY)])


def _sample_precedences(rng: np.random.Generator, n_tasks: int) -> tuple[Precedence, ...]:
    """Let some tasks wait for the one before them."""
    firsts = np.flatnonzero(rng.random(n_tasks - 1) < PRECEDENCE_PROBABILITY)
    return tuple((first, first + 1) for first in firsts.tolist())


class Kind(NamedTuple):
    """A generator, with the default ranges of its sizes."""

    generate: Callable[[np.random.Generator, int, int], Routing]
    entities: Range
    tasks: Range
    skills: int  # at most
    predecessors: int = 0  # of one task, at most


KINDS = {
    "dcmrta": Kind(dcmrta, entities=(20, 20), tasks=(50, 50), skills=1),
    "heteromrta": Kind(heteromrta, entities=(15, 15), tasks=(20, 20), skills=N_SPECIES),
    "technicians": Kind(technicians, entities=(6, 14), tasks=(15, 45), skills=N_TRADES, predecessors=1),
    "projects": Kind(project, entities=(5, 40), tasks=(15, 50), skills=MAX_SKILLS, predecessors=MAX_PREDECESSORS),
}

#: The kinds of mission in each preset, by name. They are equally likely.
PRESETS = {
    "mixed": KINDS,
    **{name: {name: kind} for name, kind in KINDS.items()},
    "plain_projects": {"projects": KINDS["projects"]._replace(generate=plain_project)},
}


class MissionGenerator:
    """The random missions of a preset. `entities` and `tasks` override the size ranges of all its kinds."""

    def __init__(self, preset: str, entities: Range | None = None, tasks: Range | None = None) -> None:
        self.kinds = {
            name: kind._replace(entities=entities or kind.entities, tasks=tasks or kind.tasks)
            for name, kind in PRESETS[preset].items()
        }

    @property
    def shape(self) -> Shape:
        """The sizes of a state that can hold every mission. The table of predecessors has one column of padding."""
        return largest_shape(
            Shape(kind.tasks[1], kind.entities[1], kind.skills, kind.predecessors + 1) for kind in self.kinds.values()
        )

    def sample(self, rng: np.random.Generator) -> MissionInstance:
        """Return a random mission."""
        name = list(self.kinds)[rng.integers(len(self.kinds))]
        kind = self.kinds[name]
        routing = kind.generate(rng, sample_size(rng, *kind.entities), sample_size(rng, *kind.tasks))
        return MissionInstance(routing, name)
