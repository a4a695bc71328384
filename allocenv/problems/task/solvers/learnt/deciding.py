"""Planning of rounds with learned weights, and evaluation of many weight vectors on whole missions.

The policy builds the cheapest team for every open task and sends the one with the highest score. It rebuilds the other
teams from the remaining entities until no score is above 0, and then waits. Each row of `weights` is one weight vector:
first the weights of the score (N_FEATURES), then those of the prices for building teams (N_PRICES), then those of the
price of slot time (SLOT_TIME), which trades an expensive team nearby against a cheap one far away.

Teams are built greedily by dual prices, then improved by branch and bound. The dual prices of the cheapest cover by the
whole fleet (`cover.py`) are the worth of a unit of each ability to the task. Entities join by decreasing worth per
price (Dobson, "Worst-case analysis of greedy heuristics for integer programming", 1982).
"""

from typing import Any

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.task.cover import cheaper_team, cover_cost
from allocenv.problems.task.mission import NONE
from allocenv.problems.task.model import OPEN, STALE, advance, commit, cost_of, cover, is_free, travel
from allocenv.problems.task.solvers.learnt.features import (
    LOAD,
    N_FEATURES,
    OPEN_SLOTS,
    PRESSURE,
    QUEUE,
    TENTH,
    after_refill,
    describe_round,
    describe_team,
)
from allocenv.problems.task.solvers.teams import carry_on, gather, thin_out

FLOOR = 0.1  # share of the mean dual price that is added, so that no ability is worth nothing
REFRESH = 0.95  # covers are recomputed once the need has shrunk to this share


@kernel
def value_abilities(rules, s, w, d, b, t):
    """Update the cover cost of slot t; if it is due, recompute the worth of abilities and entities as well.

    In between, the cover cost is scaled with the need, because the linear program takes most of a decision's time.
    """
    need = 0.0
    for r in range(s.n_abilities[b]):
        need += s.slot_need[b, t, r]
    moving = False
    if rules.metric != NONE:
        for i in range(s.n_entities[b]):
            moving = moving or s.rate[b, i] + s.slot_rate[b, t] > 0.0
    if not moving and d.task[b, t] == s.task[b, t] and need >= REFRESH * d.need[b, t]:
        d.cover[b, t] = d.found[b, t] * need / d.need[b, t]
        return
    s.full_cover[b, t] = STALE  # the dual prices are available only right after the computation
    d.found[b, t] = d.cover[b, t] = cover(s, w, b, t, False)
    d.task[b, t] = s.task[b, t]
    d.need[b, t] = need
    if d.cover[b, t] < np.inf:
        read_prices(s, w, d, b, t)


@kernel
def read_prices(s, w, d, b, t):
    """Write how much a unit of each ability, and each entity, saves in the cover just computed."""
    row = s.n_entities[b]  # column of the first ability's surplus in the linear program
    if s.q_owner[b, s.task[b, t]] >= 0:
        row -= 1
    total = 0.0
    n = 0
    for r in range(s.n_abilities[b]):
        d.worth[b, t, r] = 0.0
        if s.alloc.capacity[b, r, t] > 0:
            d.worth[b, t, r] = max(w.reduced[b, row + n], 0.0)
            total += d.worth[b, t, r]
            n += 1
    for i in range(s.n_entities[b]):
        saves = -cost_of(s, b, i, t)
        for r in range(s.n_abilities[b]):
            if s.alloc.capacity[b, r, t] > 0:
                saves += d.worth[b, t, r] * min(s.alloc.demand[b, i, 0, r] / s.alloc.capacity[b, r, t], 1.0)
        d.gain[b, t, i] = max(saves, 0.0)
    for r in range(s.n_abilities[b]):
        if s.alloc.capacity[b, r, t] > 0:
            d.worth[b, t, r] = (d.worth[b, t, r] + FLOOR * total / n + 1e-9) / s.alloc.capacity[b, r, t]


@kernel
def build_team(s, w, d, b, t, limit):
    """Write the cheapest completion found for the team of slot t, by `price`.

    Return whether there is one. If none can cost less than `limit`, the search is skipped and False is returned.
    """
    m: Any = np.int64(0)
    k: Any = np.int64(0)
    for i in range(s.n_entities[b]):
        if d.free[b, i] and d.price[b, i] < np.inf:
            d.column[b, m], w.cost[b, m] = i, d.price[b, i]
            k = 0
            for r in range(s.n_abilities[b]):
                lacks = s.alloc.capacity[b, r, t] - s.alloc.used[b, r, t]
                if lacks > 0:
                    w.ability[b, m, k] = min(s.alloc.demand[b, i, 0, r] / lacks, 1.0)
                    k += 1
            m += 1
    relaxed = cover_cost(w, b, m, k) if m > 0 else np.inf
    n = gather(s, d, b, t) if relaxed < limit else -1
    if n < 0:
        return False
    thin_out(s, d, b, t, n)
    if cheaper_team(w, b, m, k, min(price_of(s, d, b, t), limit) - relaxed):
        for j in range(m):
            d.team[b, t, d.column[b, j]] = w.member[b, j]
    return True


PRICES = (
    "a tenth of the horizon on the way, in mean costs of an entity",
    "the same x pressure",
    "the same x load",
    "what other open tasks would save by the entity, as a share of the mean over them",
    "the same x pressure",
    "the same x load",
)
SLOT_TIME = (
    "a tenth of the horizon that a slot is taken while tasks queue, in mean values of a task",
    "the same x pressure",
    "the same x load",
    "the same x tasks not yet opened of a slot",
)
STEP = 1.0 / 30.0  # share of the horizon by which reach shrinks if slots are refilled at once
N_PRICES = len(PRICES)
N_WEIGHTS = N_FEATURES + N_PRICES + len(SLOT_TIME)


@kernel
def plan_round(rules, s, w, d, weights, p, b):
    """Write the slot that each free entity joins now, using the weights of row p."""
    begin_round(rules, s, w, d, b)
    prices = team_prices(rules, s, d, weights, p, b)
    while True:
        best: Any = np.int64(-1)
        for t in range(s.n_slots[b]):
            if d.tried[b, t]:
                continue
            d.tried[b, t] = not offer(rules, s, w, d, weights, p, b, t, prices)
            if not d.tried[b, t] and (best < 0 or d.score[b, t] > d.score[b, best]):
                best = t
        if best < 0 or d.score[b, best] <= 0.0:
            return
        send(s, d, b, best)


@kernel
def team_prices(rules, s, d, weights, p, b):
    """Return this round's prices of travel, of what other tasks lose and of slot time, and whether reach is limited."""
    x, f = d.x, N_FEATURES
    haste = weights[p, f] + weights[p, f + 1] * x[b, PRESSURE] + weights[p, f + 2] * x[b, LOAD]
    envy = weights[p, f + 3] + weights[p, f + 4] * x[b, PRESSURE] + weights[p, f + 5] * x[b, LOAD]
    mean_cost = 0.0
    for i in range(s.n_entities[b]):
        mean_cost += s.cost[b, i] / s.n_entities[b]
    haste = max(haste, 0.0) * mean_cost / (TENTH * rules.horizon)
    envy = max(envy, 0.0) / max(round(x[b, OPEN_SLOTS] * s.n_slots[b]), 1)
    f += N_PRICES
    hurry = weights[p, f] + weights[p, f + 1] * x[b, PRESSURE] + weights[p, f + 2] * x[b, LOAD]
    hurry = max(hurry + weights[p, f + 3] * x[b, QUEUE], 0.0) * s.scale[b] / (TENTH * rules.horizon)
    nears = weights[p, f] != 0.0
    if s.next_task[b] >= s.n_tasks[b]:
        hurry = 0.0
    return haste, envy, hurry, nears


@kernel
def begin_round(rules, s, w, d, b):
    """Write the free entities and what each saves the open tasks, and the features of the round."""
    n_open = 0
    for i in range(s.n_entities[b]):
        d.planned[b, i] = -1
        d.free[b, i] = is_free(s, b, i)
        d.wish[b, i] = 0.0
    for t in range(s.n_slots[b]):
        d.tried[b, t] = True
        d.built[b, t] = False
        if s.phase[b, t] != OPEN:
            continue
        value_abilities(rules, s, w, d, b, t)
        if d.cover[b, t] == np.inf:
            continue
        d.tried[b, t] = False
        n_open += 1
        for i in range(s.n_entities[b]):
            d.wish[b, i] += d.gain[b, t, i]
    if n_open > 0:
        describe_round(rules, s, d, b)


@kernel
def offer(rules, s, w, d, weights, p, b, t, prices):
    """Build the team of slot t if it is out of date, and score it; return False if no team may leave."""
    haste, envy, hurry, nears = prices
    if not d.built[b, t]:
        for i in range(s.n_entities[b]):
            if d.free[b, i]:
                others = envy * (d.wish[b, i] - d.gain[b, t, i])
                d.price[b, i] = cost_of(s, b, i, t) + haste * travel(rules, s, b, i, t) + others + 1e-9
        if not (build_near_team(rules, s, w, d, b, t, hurry) if nears else build_team(s, w, d, b, t, np.inf)):
            return False  # fewer free entities cannot make a better team
        d.built[b, t] = True
    if not describe_team(rules, s, d, b, t):
        return False
    score = 0.0
    for f in range(N_FEATURES):
        score += weights[p, f] * d.x[b, f]
    d.score[b, t] = score
    return True


@kernel
def build_near_team(rules, s, w, d, b, t, hurry):
    """Write the team of slot t with the lowest cost plus `hurry` times its slot time; return whether there is one.

    Candidates are built with ever shorter reach. Slot time depends on when the last member arrives, and the slot stays
    occupied until the next refill.
    """
    work = s.q_work[b, s.task[b, t]]
    reach = rules.horizon - s.now[b] - work + 1e-9
    nearest = after_refill(rules, s.now[b] + work) - s.now[b]
    step = rules.refill_every if rules.refill_every > 0.0 else STEP * rules.horizon
    least = np.inf
    for i in range(s.n_entities[b]):
        d.way[b, i] = travel(rules, s, b, i, t)
    while reach >= 0.0:
        for i in range(s.n_entities[b]):
            if d.way[b, i] > reach:
                d.price[b, i] = np.inf  # excluded from every team
        if not build_team(s, w, d, b, t, least - hurry * nearest):
            break
        freed = freed_after(rules, s, d, b, t)
        total = price_of(s, d, b, t) + hurry * freed
        if total < least:
            least = total
            for i in range(s.n_entities[b]):
                d.best[b, i] = d.team[b, t, i]
        if total + hurry * (nearest - freed) >= least:
            break
        reach = min(freed - step - work, reach - 1e-6)
    for i in range(s.n_entities[b]):
        d.team[b, t, i] = least < np.inf and d.best[b, i]
    return least < np.inf


@kernel
def price_of(s, d, b, t):
    """Return the sum of the members' prices for the team of slot t."""
    total = 0.0
    for i in range(s.n_entities[b]):
        if d.team[b, t, i]:
            total += d.price[b, i]
    return total


@kernel
def freed_after(rules, s, d, b, t):
    """Return how long slot t stays occupied if the team leaves now."""
    way = 0.0
    for i in range(s.n_entities[b]):
        if d.team[b, t, i]:
            way = max(way, d.way[b, i])
    return after_refill(rules, s.now[b] + way + s.q_work[b, s.task[b, t]]) - s.now[b]


@kernel
def send(s, d, b, t):
    """Plan the team of slot t, and mark teams that share a member for rebuilding."""
    d.tried[b, t] = True
    for i in range(s.n_entities[b]):
        if not d.team[b, t, i]:
            continue
        d.free[b, i] = False
        d.planned[b, i] = t
        for other in range(s.n_slots[b]):
            if d.team[b, other, i]:
                d.built[b, other] = False


@kernel
def choose(rules, s, w, d, weights, actions, lo, hi):
    """Write the action of each row: continue the round's plan, plan a new round, or wait."""
    for b in range(lo, hi):
        if d.expected[b] != s.steps_left[b]:
            if s.steps_left[b] >= d.seen[b]:
                forget(s, d, b)  # a new episode
            d.seen[b] = s.steps_left[b]
            plan_round(rules, s, w, d, weights, np.int64(0), b)
        carry_on(rules, s, d, actions, b)


@kernel
def forget(s, d, b):
    """Discard the cover costs of an earlier episode."""
    for t in range(s.n_slots[b]):
        d.task[b, t] = -1


@kernel
def play(rules, s, w, d, weights, which, nets, most, lo, hi):
    """Play new episodes to the end, row b with `weights[which[b]]`; write the net value of each."""
    for b in range(lo, hi):
        forget(s, d, b)
        for _ in range(most):
            if s.over[b]:
                break
            plan_round(rules, s, w, d, weights, which[b], b)
            for i in range(s.n_entities[b]):
                t = d.planned[b, i]
                if t >= 0 and s.phase[b, t] == OPEN:
                    commit(rules, s, b, i, t)
            advance(rules, s, b)
        nets[b] = s.net[b]
