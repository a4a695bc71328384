"""Random instances, calibrated to the published instances of each preset.

Each generator takes a random number generator, the instance sizes, and the task arrival times, [Q].
"""

import math
from collections.abc import Callable

import numpy as np

from allocenv.core import Array
from allocenv.problems.task.instance import TaskInstance, build_instance
from allocenv.problems.task.paper.published import almighty_instance
from allocenv.problems.task.params import PLAIN
from allocenv.problems.task.state import Shape

# Statistics of RBF's entities and tasks. Material's tasks have the same needs. See the data file's README.
PUBLISHED_ABILITIES = 3.0  # totals are rescaled for instances with a different number of abilities
RBF_COSTS = np.repeat(np.arange(1, 9) / 10.0, (6, 13, 12, 8, 6, 8, 2, 5))  # repeated by frequency
RBF_ABILITY_PER_COST = (46.0, 12.0)  # mean and standard deviation of total ability / cost
RBF_ABILITY_PER_COST_RANGE = (22.0, 95.0)
ABILITY_CONCENTRATION = 3.3  # Dirichlet parameter for an entity's abilities: standard deviation 0.15 for three
NEED_CONCENTRATIONS = (4.8, 5.8, 3.8)  # Dirichlet parameters of a task's needs: means 0.33, 0.40, 0.26; deviation 0.10
TOTAL_NEED = (4.8, 0.55)  # log-normal parameters of a task's total need: the median is 122
TOTAL_NEED_RANGE = (30.0, 350.0)
NEED_STEP = 5.0  # needs are multiples of this
MAX_NEED_FRACTION = 0.45  # cap relative to the fleet's ability; in RBF the largest need is 150 out of 356
RBF_VALUE_PER_NEED = 0.038  # the median
MATERIAL_VALUE_PER_NEED = 10.0 * RBF_VALUE_PER_NEED  # the median is 0.40
VALUE_NOISE = 0.16  # the standard deviation of the multiplicative noise on values
VALUE_NOISE_RANGE = (0.6, 1.6)

RBF_GRID = 7
MATERIAL_MAP = 100
MATERIAL_TASK_AREA = 61


def rbf(rng: np.random.Generator, shape: Shape, arrival: Array) -> TaskInstance:
    """Generate an RBF instance: the tasks lie on a 7 x 7 grid, and the entities start at its centre."""
    cost = rng.choice(RBF_COSTS, shape.entities)
    ability_per_cost = np.clip(rng.normal(*RBF_ABILITY_PER_COST, shape.entities), *RBF_ABILITY_PER_COST_RANGE)
    ability = _sample_abilities(rng, shape, cost * ability_per_cost)
    need, value = _sample_tasks(rng, shape, ability, RBF_VALUE_PER_NEED)

    return build_instance(
        cost,
        ability,
        value,
        need,
        slots=shape.bins,
        xy=np.full((shape.entities, 2), RBF_GRID // 2),
        task_xy=rng.integers(0, RBF_GRID, (shape.tasks, 2)),
        arrival=arrival,
        name="rbf",
    )


def material(rng: np.random.Generator, shape: Shape, arrival: Array) -> TaskInstance:
    """Generate a Material instance: trucks on a 100 x 100 map, whose abilities sum to five times their cost."""
    cost = rng.integers(1, 15, shape.entities).astype(np.float64)
    ability = _sample_abilities(rng, shape, 5.0 * cost)
    need, value = _sample_tasks(rng, shape, ability, MATERIAL_VALUE_PER_NEED)

    return build_instance(
        cost,
        ability,
        value,
        need,
        slots=shape.bins,
        xy=rng.integers(0, MATERIAL_MAP, (shape.entities, 2)),
        task_xy=rng.integers(0, MATERIAL_TASK_AREA, (shape.tasks, 2)),
        arrival=arrival,
        name="material",
    )


def _sample_abilities(rng: np.random.Generator, shape: Shape, totals: Array) -> Array:
    """Divide each entity's total [M] at random among the abilities, [M, K]."""
    totals = totals * (shape.abilities / PUBLISHED_ABILITIES)
    fractions = rng.dirichlet(np.full(shape.abilities, ABILITY_CONCENTRATION), shape.entities)
    ability: Array = np.maximum(np.rint(totals[:, None] * fractions), 1.0)
    return ability


def _sample_tasks(rng: np.random.Generator, shape: Shape, ability: Array, value_per_need: float) -> tuple[Array, Array]:
    """Return needs [Q, K] that a fleet with these abilities [M, K] can cover, and roughly proportional values [Q]."""
    totals = np.clip(rng.lognormal(*TOTAL_NEED, shape.tasks), *TOTAL_NEED_RANGE)
    totals *= shape.abilities / PUBLISHED_ABILITIES
    fractions = rng.dirichlet(np.resize(NEED_CONCENTRATIONS, shape.abilities), shape.tasks)
    need = np.maximum(np.rint(totals[:, None] * fractions / NEED_STEP) * NEED_STEP, NEED_STEP)
    need = limit_needs(need, ability)

    noise = np.clip(rng.normal(1.0, VALUE_NOISE, shape.tasks), *VALUE_NOISE_RANGE)
    value = value_per_need * need.sum(axis=1) * (PUBLISHED_ABILITIES / shape.abilities) * noise
    return need, np.maximum(np.rint(value), 1.0)


def limit_needs(need: Array, ability: Array) -> Array:
    """Clip the needs [Q, K] to between 1 and MAX_NEED_FRACTION of the fleet's total `ability` [M, K]."""
    max_need = np.floor(MAX_NEED_FRACTION * ability.sum(axis=0))
    limited: Array = np.maximum(np.minimum(need, max_need), 1.0)
    return limited


def electric(rng: np.random.Generator, shape: Shape, arrival: Array) -> TaskInstance:
    """Generate an Electric instance, in which areas lend each other power.

    An area cannot lend power while it has an open request. A request is for twice the area's power, and is worth twice
    the area's value. The distributions are fitted to the 20 published areas.
    """
    n_areas = shape.entities
    value = np.clip(np.rint(rng.normal(5.15, 2.3, n_areas) * 2) / 2, 2.0, 10.0)
    power = np.clip(np.rint(18.0 + 4.5 * value + rng.normal(0.0, 11.0, n_areas)), 10.0, 80.0)

    factors = np.ones((n_areas, 1))
    if shape.abilities > 1:
        factors = rng.dirichlet(np.full(shape.abilities, ABILITY_CONCENTRATION), n_areas) * shape.abilities
    ability = np.maximum(np.rint(power[:, None] * factors), 1.0)

    xy = np.stack([rng.integers(16, 77, n_areas), rng.integers(18, 99, n_areas)], axis=1)
    rate = rng.integers(2, 6, n_areas) / 100.0

    # The areas take turns, in a new order each time.
    turns = [rng.permutation(n_areas) for _ in range(math.ceil(shape.tasks / n_areas))]
    owner = np.concatenate(turns)[: shape.tasks]

    return build_instance(
        cost=np.zeros(n_areas),
        ability=ability,
        value=2.0 * value[owner],
        need=2.0 * ability[owner],
        slots=shape.bins,
        xy=xy,
        rate=rate,
        task_xy=xy[owner],
        task_rate=rate[owner],
        owner=owner,
        arrival=arrival,
        name="electric",
    )


def almighty(rng: np.random.Generator, shape: Shape, arrival: Array) -> TaskInstance:
    """Return the `almighty` instance. It is deterministic, and its sizes depend only on the number of abilities."""
    return almighty_instance(shape.abilities)


GENERATORS: dict[str, Callable[[np.random.Generator, Shape, Array], TaskInstance]] = {
    "rbf": rbf,
    "material": material,
    "electric": electric,
    "almighty": almighty,
    PLAIN: rbf,
}
