"""Whole teams as actions (`action="team"`): send the team that is proposed for an open task, or wait.

Finding the cheapest team is a covering problem, which branch and bound solves better than a network. What is left to
learn is which team leaves first, and when a cheaper one is worth waiting for. Teams and their features are those of the
policy `linear_cma`, the teacher in imitation. Its score gives its choice away, so it is observed only with `teacher_score`.

Slot t is the team for task slot t, which is its only placement; the last slot waits. Times are in tenths of the
horizon, costs and values in units of the mission's mean task value.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.batch import Batch
from allocenv.jit import kernel, merged
from allocenv.problems.task.model import (
    CLOSED,
    EMPTY,
    ILLEGAL_REWARD,
    NEVER,
    OPEN,
    Shape,
    advance,
    commit,
    cost_of,
    length,
    travel,
    value_at,
)
from allocenv.problems.task.solvers.learnt.deciding import begin_round, offer, send, team_prices
from allocenv.problems.task.solvers.learnt.features import (
    N_FEATURES,
    N_ROUND,
    ROUND_FEATURES,
    TEAM_FEATURES,
    TENTH,
    after_refill,
    clip,
)

SLOT_FEATURES = (
    *ROUND_FEATURES,
    *TEAM_FEATURES,
    "cost above the cover cost, x 8 (up to 4)",
    "other proposed teams that a member is in, mean by cost (up to 4)",
    "is the slot that waits",
)
TEACHER_FEATURES = (  # follow SLOT_FEATURES, with `teacher_score`
    "score of the policy `linear_cma`, x 4 (-2 to 2)",
    "teams with a higher score that a member is in, mean by cost (up to 4)",
)
BIN_FEATURES = (
    "open",
    "its team has left",
    "empty",
    "value (up to 4)",
    "cover cost of the whole fleet, or the cost of the team that has left (up to 4)",
    "time until the value decays (-1 to 1)",
    "time until it is done (up to 3)",
    "mean travel to the other open tasks (up to 3)",
    "travel to the nearest task whose team has left (up to 3)",
    "mean time until the entities of its cheapest cover can be there, by what they save (up to 3)",
)
CONTEXT = (*ROUND_FEATURES, "time until slots are refilled (up to 1), x 2")
PLACEMENT_FEATURES = ("0: a team has one placement",)
EXTRA_COST, SHARED, WAITS, SCORE, OUTRANKED = range(N_FEATURES, len(SLOT_FEATURES + TEACHER_FEATURES))


class Proposals(NamedTuple):
    """Proposed teams of B rows. Their members are in `Scratch.team`."""

    legal: Annotated[BoolArray, "B T"]  # a team is proposed: it earns something, and is done before the horizon
    features: Annotated[FloatArray, "B T F"]  # of the policy `linear_cma`
    bound: Annotated[Array, "B Q"]  # the most that each task can earn before it decays


def empty_proposals(n: int, shape: Shape) -> Proposals:
    """Return blank arrays for n rows."""
    return allocate_arrays(Proposals, B=n, T=shape.slots, Q=shape.tasks, F=N_FEATURES)


@kernel
def propose(rules, s, w, d, p, weights, b, sent):
    """Propose a team for each open task, by the weights [1, N_WEIGHTS]; return whether there is any.

    `sent` is the slot whose team has just left, or -1 after a wait. A round keeps its prices and features throughout.
    """
    if sent < 0:
        begin_round(rules, s, w, d, b)
    else:
        send(s, d, b, sent)
    first, some = np.int64(0), False
    prices = team_prices(rules, s, d, weights, first, b)
    for t in range(p.legal.shape[1]):
        is_open = t < s.n_slots[b] and not d.tried[b, t] and not s.over[b]
        p.legal[b, t] = is_open and offer(rules, s, w, d, weights, first, b, t, prices)
        d.tried[b, t], some = not p.legal[b, t], some or p.legal[b, t]
        for f in range(N_FEATURES):
            p.features[b, t, f] = d.x[b, f] if p.legal[b, t] else 0.0
    return some


@kernel
def step(rules, s, w, d, p, weights, actions, out, lo, hi):
    """Carry out one action [B, 2] in each row, then let time pass until a team can be proposed.

    The reward is what a team will earn less the bound of its task; at the end, minus the bounds of the tasks left. The
    return differs from the net value by a constant of the mission, and hardly depends on how valuable its tasks are.
    """
    wait = p.legal.shape[1]
    for b in range(lo, hi):
        t, began, reward = np.int64(actions[b, 0]), s.now[b], 0.0
        s.steps_left[b] -= 1
        out.illegal[b] = actions[b, 1] != t or t < 0 or t > wait or (t < wait and not p.legal[b, t])
        s.n_illegal[b] += out.illegal[b]
        if not out.illegal[b] and not s.over[b]:
            if t == wait:
                t = np.int64(-1)
                advance(rules, s, b)
            else:
                for i in range(s.n_entities[b]):
                    if d.team[b, t, i] and s.phase[b, t] == OPEN:
                        commit(rules, s, b, i, t)
                reward = value_at(rules, s, b, t, s.ready[b, t]) - s.team_cost[b, t] - p.bound[b, s.task[b, t]]
            while not propose(rules, s, w, d, p, weights, b, t) and not s.over[b]:
                t = np.int64(-1)
                advance(rules, s, b)
            for q in range(s.n_tasks[b] if s.over[b] else 0):
                reward -= p.bound[b, q] if s.done_at[b, q] == NEVER else 0.0
        s.elapsed[b] = s.now[b] - began
        out.rewards[b] = ILLEGAL_REWARD if out.illegal[b] else reward / s.scale[b]
        out.terminated[b], out.truncated[b] = s.over[b], s.steps_left[b] <= 0


@kernel
def observe(rules, s, d, p, out, lo, hi):
    """Write the observations of rows lo..hi; the arrays must be zero (slot_bin: -1) before."""
    wait = p.legal.shape[1]
    for b in range(lo, hi):
        for t in range(s.n_slots[b]):
            out.bins[b, t, 2] = s.phase[b, t] == EMPTY
            if s.phase[b, t] != EMPTY:
                _describe_task(rules, s, d, b, t, out.bins[b, t])
            if p.legal[b, t]:
                out.slot_mask[b, t], out.slot_bin[b, t] = True, t
                _describe_proposal(s, d, p, b, t, out.slots[b, t])
                for f in range(N_ROUND):
                    out.context[b, f] = p.features[b, t, f]
        out.slot_mask[b, wait], out.slots[b, wait, WAITS] = True, 1.0
        out.context[b, N_ROUND] = 2.0 * min((after_refill(rules, s.now[b]) - s.now[b]) / (TENTH * rules.horizon), 1.0)


@merged
def _describe_proposal(s, d, p, b, t, row):
    for f in range(N_FEATURES):
        row[f] = p.features[b, t, f]
    cost = shared = wanted = 0.0
    for i in range(s.n_entities[b]):
        if d.team[b, t, i]:
            own = cost_of(s, b, i, t)
            cost += own
            for other in range(s.n_slots[b]):
                if other != t and p.legal[b, other] and d.team[b, other, i]:
                    shared += own
                    wanted += own if d.score[b, other] > d.score[b, t] else 0.0
    row[EXTRA_COST] = clip(8.0 * (cost - d.cover[b, t]) / s.scale[b], 0.0, 4.0)
    row[SHARED] = min(shared / max(cost, 1e-9), 4.0)
    if len(row) > SCORE:  # the observation has columns for TEACHER_FEATURES
        row[SCORE] = clip(4.0 * d.score[b, t], -2.0, 2.0)
        row[OUTRANKED] = min(wanted / max(cost, 1e-9), 4.0)


@merged
def _describe_task(rules, s, d, b, t, row):
    tenth, is_open = TENTH * rules.horizon, s.phase[b, t] == OPEN
    row[0], row[1] = is_open, not is_open
    row[3] = min(s.worth[b, t] / s.scale[b], 4.0)
    row[4] = min((d.cover[b, t] if is_open else s.team_cost[b, t]) / s.scale[b], 4.0)
    row[5] = clip((s.fading[b, t] - s.now[b]) / tenth, -1.0, 1.0) if rules.decay < 1.0 else 1.0
    row[6] = 0.0 if is_open else min((s.ready[b, t] - s.now[b]) / tenth, 3.0)
    n_open, ways, nearest = 0, 0.0, np.inf
    for other in range(s.n_slots[b]):
        dx, dy = s.slot_xy[b, t, 0] - s.slot_xy[b, other, 0], s.slot_xy[b, t, 1] - s.slot_xy[b, other, 1]
        way = length(rules.metric, dx, dy) / rules.speed / tenth
        if other != t and s.phase[b, other] == OPEN:
            n_open, ways = n_open + 1, ways + way
        elif other != t and s.phase[b, other] == CLOSED:
            nearest = min(nearest, way)
    row[7], row[8] = min(ways / max(n_open, 1), 3.0), min(nearest, 3.0)
    saved = times = 0.0
    for i in range(s.n_entities[b] if is_open and d.cover[b, t] < np.inf else 0):
        held = np.int64(s.alloc.bin_of[b, i])
        time = travel(rules, s, b, i, t)
        if held >= 0:
            dx, dy = s.slot_xy[b, t, 0] - s.slot_xy[b, held, 0], s.slot_xy[b, t, 1] - s.slot_xy[b, held, 1]
            time = s.ready[b, held] - s.now[b] + length(rules.metric, dx, dy) / rules.speed
        saved, times = saved + d.gain[b, t, i], times + d.gain[b, t, i] * time
    row[9] = min(times / max(saved, 1e-9) / tenth, 3.0)


@kernel
def placement_mask(p, slots, out, lo, hi):
    """Write which placements are legal for the chosen slot: [B, T + 1]."""
    wait = p.legal.shape[1]
    for b in range(lo, hi):
        for t in range(wait + 1):
            out[b, t] = t == slots[b] and (t == wait or p.legal[b, t])


class BestProposal:
    """Policy that sends the team with the highest positive score by linear weights [N_WEIGHTS], or waits."""

    def __init__(self, weights: Array) -> None:
        self.weights = weights[:N_FEATURES]

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        scores = batch.state.proposals.features @ self.weights  # 0 where there is no team
        slots = np.where(scores.max(1) > 0, scores.argmax(1), scores.shape[1])
        return np.stack([slots, slots], 1, dtype=np.int32)
