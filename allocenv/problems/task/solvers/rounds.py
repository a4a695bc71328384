"""Decision rounds of many rows as padded arrays, and a genetic algorithm that solves each.

The published two-stage approach is compared with such an algorithm. A gene is the task of one entity, or none. There
are tournaments of three, uniform crossover, one or two mutations per child, and elitism (Holland, 1975; Shima et al.,
"Multiple task assignments for cooperating uninhabited aerial vehicles using genetic algorithms", Computers & OR, 2006).
"""

from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel, merged
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.task.mission import travel_times
from allocenv.problems.task.model import OPEN, State
from allocenv.problems.task.solvers.teams import no_plans, plan_actions

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

EPSILON = 1e-9
POPULATION, GENERATIONS = 200, 1000
IDLE = -1
FAR = 1e12  # cost of an entity that does not fit
IDLING = 1e-3  # penalty for teams that do not cover their task, as a share of their cost, so that they dissolve


class Round(NamedTuple):
    """Decision rounds of D rows.

    Costs and values are in units of the mission's mean task value.
    """

    value: FloatArray  # [D, T]  of an open task, minus its team's cost
    cost: FloatArray  # [D, M, T]
    free: BoolArray  # [D, M]
    open: BoolArray  # [D, T]
    fits: BoolArray  # [D, M, T]  the entity is free, helps the open task and arrives in time


class TeamRounds:
    """Decision rounds of a batch: finds the rows that need a decision, and converts decisions to actions."""

    def __init__(self, batch: Batch) -> None:
        problem: Task = batch.problem  # type: ignore[assignment]
        if problem.rules.single:
            raise ValueError(f"Expected a problem whose teams leave together, got the preset {problem.preset!r}.")
        problem.expect_entity_actions()
        self.batch = batch
        shape = problem.shape
        self.plans = no_plans(batch.state.model)
        self._decided = np.full((batch.n, shape.entities + shape.slots * shape.abilities), -1)  # at the last decision
        self._seen = np.zeros(batch.n, np.int32)  # steps left at that time

    def due(self) -> tuple[LongArray, Round]:
        """Return the rows that need a decision, and their rounds.

        A row needs none while it executes a plan, or if only values have changed since its last decision.
        """
        s: State = self.batch.state.model
        live = ~s.over & (s.steps_left > 0)
        rows = np.flatnonzero(live & (self.plans.expected != s.steps_left))
        self.plans.planned[rows] = IDLE
        self._decided[rows[s.steps_left[rows] >= self._seen[rows]]] = -1  # a new episode
        self._seen[rows] = s.steps_left[rows]
        seen = observe_rounds(self.batch, rows)
        if not len(rows):
            return rows, seen
        told = np.concatenate([seen.free, _lacking(s, rows).reshape(len(rows), -1)], axis=1)
        new = seen.fits.any(axis=(1, 2)) & (told != self._decided[rows]).any(axis=1)
        self._decided[rows] = told
        return rows[new], Round(*(array[new] for array in seen))

    def plan(self, rows: LongArray, assignment: LongArray) -> None:
        """Set the plans of the rows: the slot that each entity joins, or -1: [D, M]."""
        self.plans.planned[rows] = assignment

    def actions(self) -> IntArray:
        """Return the next action of each row, [B, 2]: continue its plan, or wait."""
        return plan_actions(self.batch, self.plans)


def observe_rounds(batch: Batch, rows: LongArray) -> Round:
    """Return the current rounds of the rows."""
    s: State = batch.state.model
    problem: Task = batch.problem  # type: ignore[assignment]
    rules = problem.rules
    free = (s.alloc.bin_of[rows] < 0) & (s.blocked[rows] == 0)
    free &= np.arange(free.shape[1]) < s.n_entities[rows, None]
    open_ = s.phase[rows] == OPEN
    offset = s.slot_xy[rows][:, None] - s.xy[rows][:, :, None]  # [D, M, T, 2]
    straight = np.sqrt((offset**2).sum(axis=3))
    rate = s.rate[rows][:, :, None] + s.slot_rate[rows][:, None]
    cost = s.cost[rows][:, :, None] + 0.5 * rate * straight
    work = np.take_along_axis(s.q_work[rows], s.task[rows].clip(0), axis=1)
    done = s.now[rows][:, None, None] + travel_times(rules, offset) + work[:, None]
    ability, lacking = s.alloc.demand[rows][:, :, 0], _lacking(s, rows)  # [D, M, K], [D, T, K]
    helps = ((ability[:, :, None] > 0) & (lacking[:, None] > 0)).any(axis=3)
    fits = free[:, :, None] & open_[:, None] & helps & (done <= rules.horizon + EPSILON)
    money = s.scale[rows][:, None]
    return Round(
        ((s.worth[rows] - s.team_cost[rows]) / money).astype(np.float32),
        (cost / money[..., None]).astype(np.float32),
        free,
        open_,
        fits,
    )


def _lacking(s: State, rows: LongArray) -> LongArray:
    """Return the lacking need of the open tasks: [D, T, K]."""
    lacking = (s.alloc.capacity[rows].astype(np.int64) - s.alloc.used[rows]).clip(0).transpose(0, 2, 1)
    found: LongArray = lacking * (s.phase[rows] == OPEN)[..., None]
    return found


class GeneticPolicy:
    """Policy that assigns the free entities of each round by the genetic algorithm."""

    def __init__(self, rng: np.random.Generator) -> None:
        self.rng = rng
        self._rounds: TeamRounds | None = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        if self._rounds is None or self._rounds.batch is not batch:
            self._rounds = TeamRounds(batch)
        rows, seen = self._rounds.due()
        s: State = batch.state.model
        lacking, assignment = _lacking(s, rows), np.full(seen.free.shape, IDLE)
        for i, b in enumerate(rows.tolist()):
            free, open_ = np.flatnonzero(seen.free[i]), np.flatnonzero(seen.open[i])
            cost = np.where(seen.fits[i], seen.cost[i], FAR)[np.ix_(free, open_)]
            ability, need = s.alloc.demand[b, free, 0].astype(np.int64), lacking[i, open_]
            chosen = genetic(cost, ability, need, seen.value[i, open_], self.rng)
            assignment[i, free] = np.where(chosen == IDLE, IDLE, open_[chosen])
        self._rounds.plan(rows, assignment)
        return self._rounds.actions()


def genetic(
    cost: Array,
    ability: LongArray,
    need: LongArray,
    value: Array,
    rng: np.random.Generator,
    population: int = POPULATION,
    generations: int = GENERATIONS,
) -> LongArray:
    """Return the best assignment found: the task of each entity [F], or IDLE.

    Args:
        cost: of each entity for each task, [F, O].
        ability: [F, K].
        need: [O, K].
        value: [O].
    """
    f, n = cost.shape
    genes = np.zeros((2, population, f), np.int64)  # this generation and the next
    genes[0] = rng.integers(n + 1, size=(population, f))  # n: idle
    sums, fitness = np.zeros((n + 1, ability.shape[1] + 1)), np.zeros(population)
    _evolve(
        np.hstack([cost, np.zeros((f, 1))]), ability, need, value.astype(np.float64), genes, sums, fitness,
        make_rng(int(rng.integers(2**31))), generations,
    )  # fmt: skip
    best = genes[generations % 2, 0]
    return tidied(cost, ability, need, value, np.where(best < n, best, IDLE))


@kernel
def _evolve(cost, ability, need, value, genes, sums, fitness, random, generations):
    """Breed generations; the first assignment of the last one is the best found."""
    (population, f), (n, k) = genes.shape[1:], need.shape
    for generation in range(generations):
        now, after, best = generation % 2, (generation + 1) % 2, 0
        for p in range(population):
            for o in range(n + 1):
                for r in range(k + 1):
                    sums[o, r] = 0.0
            for i in range(f):
                o = genes[now, p, i]
                sums[o, k] += cost[i, o]
                for r in range(k):
                    sums[o, r] += ability[i, r]
            fitness[p] = 0.0
            for o in range(n):
                pays = value[o] > sums[o, k]
                for r in range(k):
                    pays = pays and sums[o, r] >= need[o, r]
                fitness[p] += value[o] - sums[o, k] if pays else -IDLING * sums[o, k]
            best = p if fitness[p] > fitness[best] else best
        for i in range(f):
            genes[after, 0, i] = genes[now, best, i]
        for p in range(1, population):
            a, b = _fittest(fitness, next_bits(random)), _fittest(fitness, next_bits(random))
            bits = np.int64(0)
            for i in range(f):
                bits = next_bits(random) if i % 60 == 0 else bits >> 1
                genes[after, p, i] = genes[now, a if bits & 1 else b, i]
            bits = next_bits(random)
            for _ in range(1 + (bits & 1)):
                genes[after, p, next_bits(random) % f] = next_bits(random) % (n + 1)


@merged
def _fittest(fitness, bits):
    """Return the winner of a tournament of three."""
    n = fitness.size
    a, b, c = (bits & 0xFFFFF) % n, (bits >> 20 & 0xFFFFF) % n, (bits >> 40) % n
    a = b if fitness[b] > fitness[a] else a
    return c if fitness[c] > fitness[a] else a


def tidied(cost: Array, ability: LongArray, need: LongArray, value: Array, assignment: LongArray) -> LongArray:
    """Return the assignment [F] without teams that do not cover or do not pay, and without redundant members.

    The most expensive redundant members are dropped first.
    """
    kept = np.full_like(assignment, IDLE)
    for task in range(len(need)):
        team = np.flatnonzero(assignment == task)
        for i in team[np.argsort(-cost[team, task], kind="stable")].tolist():
            others = team[team != i]
            if (ability[others].sum(axis=0) >= need[task]).all():
                team = others
        if (ability[team].sum(axis=0) >= need[task]).all() and cost[team, task].sum() < value[task]:
            kept[team] = task
    return kept
