"""A genetic algorithm that assigns the free entities of each round; a baseline of the published two-stage approach.

A gene is the task of one entity, or none. The algorithm uses tournaments of three, uniform crossover, one or two
mutations per child, and elitism. Axes: F free entities, O open tasks, K abilities, P individuals.

Sources: Holland, 1975; Shima et al., "Multiple task assignments for cooperating uninhabited aerial vehicles using
genetic algorithms", Computers & Operations Research, 2006.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.jit.random import KernelRng, make_rng, next_bits
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.rounds import RoundTracker, lacking_needs
from allocenv.problems.task.state import NO_BIN, NO_TASK, State

POPULATION = 200
GENERATIONS = 1000
PROHIBITIVE_COST = 1e12  # the cost of an entity that cannot serve a task
FAILED_TEAM_PENALTY = 1e-3  # times the cost of an incomplete or unprofitable team, so that such teams dissolve
GENES_PER_DRAW = 60  # crossover uses one random bit per gene
CONTESTANT_BITS = 20  # a tournament takes all three contestants from one draw
CONTESTANT_MASK = 2**CONTESTANT_BITS - 1


class GeneticPolicy:
    """A policy that assigns the free entities of each round by the genetic algorithm."""

    def __init__(self, rng: np.random.Generator) -> None:
        self.rng = rng
        self._tracker: RoundTracker | None = None

    def __call__(self, batch: Batch[TaskAllocation]) -> IntArray:
        """Return one action per row, [B, 2]."""
        if self._tracker is None or self._tracker.batch is not batch:
            self._tracker = RoundTracker(batch)

        state: State = batch.state.model
        rows, rounds = self._tracker.pending_rounds()
        unmet_needs = lacking_needs(state, rows)

        planned_bins = np.full(rounds.is_free.shape, NO_BIN)
        for i, row in enumerate(rows.tolist()):
            # A pending round always has at least one free entity and one open task.
            entities = np.flatnonzero(rounds.is_free[i])
            task_bins = np.flatnonzero(rounds.is_open[i])
            cost = np.where(rounds.can_serve[i], rounds.cost[i], PROHIBITIVE_COST)[np.ix_(entities, task_bins)]
            ability = state.alloc.demand[row, entities, 0].astype(np.int64)

            tasks = evolve_assignment(cost, ability, unmet_needs[i, task_bins], rounds.value[i, task_bins], self.rng)
            planned_bins[i, entities] = np.where(tasks == NO_TASK, NO_BIN, task_bins[tasks])

        self._tracker.set_plans(rows, planned_bins)
        return self._tracker.actions()


@by_address
class _RoundData(NamedTuple):
    """One round. An extra last task stands for "idle"."""

    cost: Array  # [F, O + 1]
    ability: LongArray  # [F, K]
    need: LongArray  # [O, K]
    value: Array  # [O]
    team_cost: Array  # [O + 1]  scratch
    team_ability: Array  # [O + 1, K]  scratch


def evolve_assignment(
    cost: Array,
    ability: LongArray,
    need: LongArray,
    value: Array,
    rng: np.random.Generator,
    population: int = POPULATION,
    generations: int = GENERATIONS,
) -> LongArray:
    """Return the best assignment found: the task of each entity, or NO_TASK, [F].

    Args:
        cost: the cost of each entity for each task, [F, O].
        ability: the abilities of each entity, [F, K].
        need: the needs of each task, [O, K].
        value: the value of each task, [O].
        rng: the random number generator.
        population: the number of individuals.
        generations: the number of generations.
    """
    n_entities, n_tasks = cost.shape
    data = _RoundData(
        cost=np.hstack([cost, np.zeros((n_entities, 1))]),
        ability=ability,
        need=need,
        value=value.astype(np.float64),
        team_cost=np.zeros(n_tasks + 1),
        team_ability=np.zeros((n_tasks + 1, ability.shape[1])),
    )

    genes = np.zeros((2, population, n_entities), np.int64)  # the generations alternate between the two halves
    genes[0] = rng.integers(n_tasks + 1, size=(population, n_entities))
    _evolve(data, genes, np.zeros(population), make_rng(int(rng.integers(2**31))), generations)

    best = genes[generations % 2, 0]
    return prune_assignment(cost, ability, need, value, np.where(best < n_tasks, best, NO_TASK))


def prune_assignment(
    cost: Array, ability: LongArray, need: LongArray, value: Array, assignment: LongArray
) -> LongArray:
    """Return the assignment [F] without redundant members, and without incomplete or unprofitable teams.

    The most expensive redundant members are dropped first. See `evolve_assignment` for the other arguments.
    """
    pruned = np.full_like(assignment, NO_TASK)
    for task in range(len(need)):
        team = np.flatnonzero(assignment == task)
        members_by_cost = team[np.argsort(-cost[team, task], kind="stable")]
        for member in members_by_cost:
            others = team[team != member]
            if (ability[others].sum(axis=0) >= need[task]).all():
                team = others

        covers = (ability[team].sum(axis=0) >= need[task]).all()
        if covers and cost[team, task].sum() < value[task]:
            pruned[team] = task
    return pruned


@kernel
def _evolve(data: _RoundData, genes: LongArray, fitness: Array, rng: KernelRng, generations: int) -> None:
    """Breed `genes` [2, P, F]. The first individual of the last generation is the best one found."""
    population, n_entities = genes.shape[1:]
    n_choices = len(data.team_cost)

    for generation in range(generations):
        parents = genes[generation % 2]
        children = genes[(generation + 1) % 2]

        # Evaluation: score every parent, and find the fittest.
        elite = 0
        for individual in range(population):
            fitness[individual] = _fitness(data, parents[individual])
            if fitness[individual] > fitness[elite]:
                elite = individual

        # Elitism: the fittest parent survives unchanged as the first child.
        for entity in range(n_entities):
            children[0, entity] = parents[elite, entity]

        for child in range(1, population):
            # Selection: one tournament for each parent.
            first_parent = _tournament(fitness, next_bits(rng))
            second_parent = _tournament(fitness, next_bits(rng))

            # Uniform crossover: one random bit per gene decides which parent it comes from.
            bits = as_index(0)
            for entity in range(n_entities):
                bits = next_bits(rng) if entity % GENES_PER_DRAW == 0 else bits >> 1
                children[child, entity] = parents[first_parent if bits & 1 else second_parent, entity]

            # Mutation: reassign one or two random entities.
            n_mutations = 1 + (next_bits(rng) & 1)
            for _ in range(n_mutations):
                new_task = next_bits(rng) % n_choices
                children[child, next_bits(rng) % n_entities] = new_task


@kernel
def _fitness(data: _RoundData, assignment: LongArray) -> float:
    """Return the net value of the complete, profitable teams, minus a penalty for the other teams."""
    n_tasks, n_abilities = data.need.shape
    for task in range(n_tasks + 1):
        data.team_cost[task] = 0.0
        for k in range(n_abilities):
            data.team_ability[task, k] = 0.0

    # Sum the costs and abilities of each team.
    for entity in range(len(assignment)):
        task = assignment[entity]
        data.team_cost[task] += data.cost[entity, task]
        for k in range(n_abilities):
            data.team_ability[task, k] += data.ability[entity, k]

    # Score each team.
    fitness = 0.0
    for task in range(n_tasks):
        cost = data.team_cost[task]
        is_useful = data.value[task] > cost
        for k in range(n_abilities):
            is_useful = is_useful and data.team_ability[task, k] >= data.need[task, k]
        fitness += (data.value[task] - cost) if is_useful else -FAILED_TEAM_PENALTY * cost
    return fitness


@kernel
def _tournament(fitness: Array, bits: int) -> int:
    """Return the fittest of three individuals, chosen by the random bits."""
    winner: int = (bits & CONTESTANT_MASK) % fitness.size
    second = ((bits >> CONTESTANT_BITS) & CONTESTANT_MASK) % fitness.size
    third = (bits >> (2 * CONTESTANT_BITS)) % fitness.size

    if fitness[second] > fitness[winner]:
        winner = second
    if fitness[third] > fitness[winner]:
        winner = third
    return winner
