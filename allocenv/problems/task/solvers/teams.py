"""Teams for open tasks: their construction, the execution of plans, and the heuristic rules that decide which leave.

A rule builds a team for every open task from the free entities, sends the accepted team with the best score, rebuilds
the teams that have lost a member, and waits once no team is accepted. The rules differ in score and acceptance.

Kernels take a policy's scratch arrays `d`. Building a team uses `free` [B, M], `price` [B, M] (of each entity, for the
task), `worth` [B, T, K] (of a unit of each ability), `team` [B, T, M], `sums` [B, K] and `members` [B, M]; plans are in
`planned` [B, M] and `expected` [B]. The helpers are merged into their callers, since a call that passes the state takes
a microsecond.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.batch import Batch
from allocenv.core.resource_state import NO_ITEM
from allocenv.core.rollout import rollout
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.model import OPEN, State, contributes, cost_of, cover, is_free, travel, value_at

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task

RANDOM, IN_ORDER, RATE, PATIENCE, LIMIT = range(5)
PATIENCES = (0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.4, 0.6, 1.0)
PRICE_RANGE = 40.0  # of the logarithms of random prices, so that they outweigh abilities


class Plans(NamedTuple):
    """Plans of B rows."""

    planned: LongArray  # [B, M]  slot to join, or -1
    expected: IntArray  # [B]  steps left if no other policy has acted since; else a new decision is due


def no_plans(s: State) -> Plans:
    """Return plans without anything to do for every row of a state."""
    return Plans(np.full(s.cost.shape, -1), np.full(len(s.cost), -1, np.int32))


def plan_actions(batch: Batch, plans: Plans) -> IntArray:
    """Return the next action of each row, [B, 2]: continue its plan, or wait."""
    problem: Task = batch.problem  # type: ignore[assignment]
    actions = np.zeros((batch.n, 2), np.int32)
    _carry_on(problem.rules, batch.state.model, plans, actions, 0, batch.n)
    return actions


@kernel
def _carry_on(rules, s, plans, actions, lo, hi):
    for b in range(lo, hi):
        carry_on(rules, s, plans, actions, b)


@merged
def gather(s, d, b, t):
    """Complete the team of slot t by a greedy cover; return how many join, or -1 if the free entities do not suffice.

    The entity that brings the most worth of lacking abilities per price joins next (Chvatal, "A greedy heuristic for
    the set-covering problem", 1979).
    """
    for i in range(s.n_entities[b]):
        d.team[b, t, i] = False
    for r in range(s.n_abilities[b]):
        d.sums[b, r] = s.alloc.used[b, r, t]
    n: Any = np.int64(0)
    while not enough(s, d, b, t, np.int64(NO_ITEM)):
        i = most_useful(s, d, b, t)
        if i == NO_ITEM:
            return np.int64(-1)
        n = join(s, d, b, t, n, i)
    return n


@merged
def enough(s, d, b, t, but):
    """Return whether the sums cover the need of slot t without one member."""
    for r in range(s.n_abilities[b]):
        have = d.sums[b, r]
        if but != NO_ITEM:
            have -= s.alloc.demand[b, but, 0, r]
        if have < s.alloc.capacity[b, r, t]:
            return False
    return True


@merged
def most_useful(s, d, b, t):
    """Return the free entity that brings the most worth of lacking abilities per price, or NO_ITEM."""
    best: Any = np.int64(NO_ITEM)
    most = 0.0
    for i in range(s.n_entities[b]):
        if not d.free[b, i] or d.team[b, t, i]:
            continue
        brings = 0.0
        for r in range(s.n_abilities[b]):
            lacks = s.alloc.capacity[b, r, t] - d.sums[b, r]
            if lacks > 0:
                brings += d.worth[b, t, r] * min(lacks, s.alloc.demand[b, i, 0, r])
        if brings > most * d.price[b, i]:
            best, most = i, brings / d.price[b, i]
    return best


@merged
def join(s, d, b, t, n, i):
    """Insert entity i into the n members, sorted by decreasing price; return their new number."""
    at = n
    while at > 0 and d.price[b, d.members[b, at - 1]] < d.price[b, i]:
        d.members[b, at] = d.members[b, at - 1]
        at -= 1
    d.members[b, at] = i
    d.team[b, t, i] = True
    for r in range(s.n_abilities[b]):
        d.sums[b, r] += s.alloc.demand[b, i, 0, r]
    return n + 1


@merged
def thin_out(s, d, b, t, n):
    """Drop redundant members, most expensive first; return how many are left."""
    kept: Any = np.int64(0)
    for c in range(n):
        j = d.members[b, c]
        if enough(s, d, b, t, j):
            d.team[b, t, j] = False
            for r in range(s.n_abilities[b]):
                d.sums[b, r] -= s.alloc.demand[b, j, 0, r]
        else:
            d.members[b, kept] = j
            kept += 1
    return kept


@merged
def carry_on(rules, s, d, actions, b):
    """Write the next action of the plan in `d.planned`, remove it from there, and update `d.expected`."""
    nobody, wait = s.cost.shape[1], s.phase.shape[1]
    slot, placement = nobody, wait
    for i in range(s.n_entities[b]):
        t = d.planned[b, i]
        if t >= 0:
            d.planned[b, i] = -1
            if is_free(s, b, i) and contributes(s, b, i, t):
                slot, placement = i, t
                break
    if slot == nobody and not rules.single:
        for t in range(s.n_slots[b]):
            if s.phase[b, t] == OPEN and s.alloc.n_held[b, t] > 0:
                placement = t  # disband a team that the plan does not complete
    waits = slot == nobody
    actions[b, 0], actions[b, 1] = slot, placement
    d.expected[b] = -1 if waits else s.steps_left[b] - 1


@dataclass(frozen=True)
class Rule:
    """Heuristic rule with its parameters; `RULES` lists them by name."""

    kind: int
    amount: float = 0.0  # PATIENCE: excess over the cover cost; RATE: least net by value
    tau: float = 1.0  # RATE: time added to the travel
    haste: float = 0.0  # price per unit of travel when teams are built, in units of an entity's mean cost


RULES: dict[str, Rule] = {
    "random_teams": Rule(RANDOM),  # random teams that cover their task
    "greedy": Rule(IN_ORDER),  # tasks in their order
    "rate": Rule(RATE, 0.0, 20.0, 0.03),  # highest net value per travel time
    "rate_margin": Rule(RATE, 0.1, 5.0, 0.03),  # the same, if the net value is at least a tenth of the value
    "patience": Rule(PATIENCE, 0.3),  # waits for a team within 30 % of the fleet's cover cost
}


class Numbers(NamedTuple):
    """Parameters of a rule for B rows."""

    price: Array  # [B, M]  factor on an entity's cost when teams are built
    limit: Array  # [B, Q]  LIMIT: highest cost of a task's team, travel included
    haste: Array  # [B]  as in `Rule`
    tau: Array  # [B]


class Scratch(NamedTuple):
    """Plans and scratch arrays of B rows."""

    planned: Annotated[LongArray, "B M"]  # slot to join, or -1
    expected: Annotated[IntArray, "B"]  # steps left if no other policy has acted since; -1: plan anew
    free: Annotated[BoolArray, "B M"]  # may still be planned in this round
    team: Annotated[BoolArray, "B T M"]  # best team found for each slot
    score: Annotated[Array, "B T"]  # of that team; -inf: not accepted
    price: Annotated[Array, "B M"]  # price of each entity for the current slot
    worth: Annotated[Array, "B T K"]  # 1: a unit of every ability is worth the same
    sums: Annotated[LongArray, "B K"]  # abilities of the team being built
    members: Annotated[LongArray, "B M"]  # of the team being built, most expensive first
    rng: Annotated[Array, "B", np.uint64]  # for RANDOM


def numbers_of(rule: Rule, s: State) -> Numbers:
    """Return the rule's parameters for every row of a state."""
    n, m = s.cost.shape
    return Numbers(np.ones((n, m)), np.zeros(s.q_value.shape), np.full(n, rule.haste), np.full(n, rule.tau))


class TeamPolicy:
    """Policy that applies a heuristic rule to a batch; `numbers` replaces the rule's own parameters."""

    def __init__(self, rule: Rule, rng: np.random.Generator, numbers: Numbers | None = None) -> None:
        self.rule, self.numbers, self._rng = rule, numbers, rng
        self._scratch: Scratch | None = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        s: State = batch.state.model
        if self._scratch is None or self._scratch.free.shape != s.cost.shape:
            self._scratch = _scratch(s, self._rng)
            self._numbers = self.numbers or numbers_of(self.rule, s)
        actions = np.zeros((batch.n, 2), np.int32)
        problem: Task = batch.problem  # type: ignore[assignment]
        problem.expect_entity_actions()
        rule, work = self.rule, batch.state.work
        choose(problem.rules, s, work, self._scratch, self._numbers, rule.kind, rule.amount, actions, 0, batch.n)
        return actions

    def restart(self) -> None:
        """Forget the plans of all rows."""
        if self._scratch is not None:
            self._scratch.expected[:] = -1


def _scratch(s: State, rng: np.random.Generator) -> Scratch:
    (n, m), (t, k) = s.cost.shape, s.slot_need.shape[1:]
    scratch = allocate_arrays(Scratch, B=n, M=m, T=t, K=k)
    scratch.planned[:], scratch.expected[:], scratch.worth[:] = -1, -1, 1.0
    scratch.rng[:] = rng.integers(1, 2**63, n, dtype=np.uint64)
    return scratch


@kernel
def choose(rules, s, w, h, p, kind, amount, actions, lo, hi):
    """Write the action of each row: continue the round's plan, plan a new round, or wait."""
    for b in range(lo, hi):
        actions[b, 0], actions[b, 1] = s.cost.shape[1], s.phase.shape[1]
        if s.over[b]:
            continue
        if h.expected[b] != s.steps_left[b]:
            plan_round(rules, s, w, h, p, b, kind, amount)
        carry_on(rules, s, h, actions, b)


@kernel
def plan_round(rules, s, w, h, p, b, kind, amount):
    """Write the slot that each free entity joins now."""
    mean_cost = 0.0
    for i in range(s.n_entities[b]):
        h.planned[b, i] = -1
        h.free[b, i] = is_free(s, b, i)
        mean_cost += s.cost[b, i] / s.n_entities[b]
    haste = p.haste[b] * mean_cost
    for t in range(s.n_slots[b]):
        h.score[b, t] = score_team(rules, s, w, h, p, b, t, kind, amount, haste)
    while True:
        best: Any = np.int64(-1)
        for t in range(s.n_slots[b]):
            if h.score[b, t] > -np.inf and (best < 0 or h.score[b, t] > h.score[b, best]):
                best = t
        if best < 0:
            return
        h.score[b, best] = -np.inf
        for i in range(s.n_entities[b]):
            if h.team[b, best, i]:
                h.free[b, i] = False
                h.planned[b, i] = best
        for t in range(s.n_slots[b]):
            if h.score[b, t] == -np.inf:  # fewer free entities cannot make a better team
                continue
            for i in range(s.n_entities[b]):
                if h.team[b, t, i] and h.team[b, best, i]:
                    h.score[b, t] = score_team(rules, s, w, h, p, b, t, kind, amount, haste)
                    break


@kernel
def score_team(rules, s, w, h, p, b, t, kind, amount, haste):
    """Build the team of slot t from the free entities; return its score, or -inf if the rule does not accept it."""
    if s.phase[b, t] != OPEN or (kind == LIMIT and p.limit[b, s.task[b, t]] <= 0.0):
        return -np.inf
    h.rng[b] = shuffled(h.rng[b], np.int64(0))
    for i in range(s.n_entities[b]):
        if kind == RANDOM:
            h.price[b, i] = np.exp(PRICE_RANGE * float(shuffled(h.rng[b], i) >> np.uint64(11)) / 2.0**53)
        elif h.free[b, i] and contributes(s, b, i, t):
            h.price[b, i] = max(p.price[b, i] * cost_of(s, b, i, t) + haste * travel(rules, s, b, i, t), 1e-9)
    n = gather(s, h, b, t)
    if n < 0:
        return -np.inf
    if kind == RANDOM:
        return float(shuffled(h.rng[b], t) >> np.uint64(33))
    thin_out(s, h, b, t, n)
    cost = s.team_cost[b, t]
    felt = way = 0.0
    for i in range(s.n_entities[b]):
        if h.team[b, t, i] or s.alloc.bin_of[b, i] == t:
            far = travel(rules, s, b, i, t)
            way = max(way, far)
            felt += haste * far
            if h.team[b, t, i]:
                cost += cost_of(s, b, i, t)
    when = s.now[b] + way + s.q_work[b, s.task[b, t]]
    value = value_at(rules, s, b, t, when)
    if value <= cost or when > rules.horizon + 1e-9:
        return -np.inf
    if kind == PATIENCE:
        ratio = cost / max(cover(s, w, b, t, False), 1e-9)
        return -ratio if ratio <= 1.0 + amount + 1e-9 else -np.inf
    if kind == RATE:
        return (value - cost) / (way + p.tau[b]) if value - cost >= amount * value else -np.inf
    if kind == LIMIT:
        limit = p.limit[b, s.task[b, t]]
        return (limit - cost - felt) / limit / (way + p.tau[b]) if cost + felt <= limit + 1e-9 else -np.inf
    return -float(t)


@inlined
def shuffled(state, i):
    """Return 64 random bits from a state and a number (splitmix64: Steele et al., 2014)."""
    z = state + np.uint64(i + 1) * np.uint64(0x9E3779B97F4A7C15)
    z = (z ^ (z >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    z = (z ^ (z >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return z ^ (z >> np.uint64(31))


def tune_patience(problem: "Task", missions: Sequence[Mission]) -> Rule:
    """Return the patience rule that does best on these (training) missions."""
    held = problem.for_instances(missions)

    def cost(rule: Rule) -> float:
        return sum(played.cost for played in rollout(held, missions, TeamPolicy(rule, np.random.default_rng(0))))

    return min((replace(RULES["patience"], amount=d) for d in PATIENCES), key=cost)
