"""What `Task(action="team")` observes of proposed teams and of tasks, by whole arrays instead of kernels."""

import numpy as np

from allocenv.problems.task.rules import CHEBYSHEV, MANHATTAN, NO_TRAVEL
from allocenv.problems.task.state import CLOSED, EMPTY, OPEN


def features(rules, state):
    """Return the features [T, 4] that teams have beyond those of `linear_cma`, and those of tasks [T, 10], in row 0."""
    s, d, proposed = state.model, state.teams, state.proposals.is_legal[0]
    phase, places, unit, tenth = s.phase[0], s.slot_xy[0], s.reward_scale[0], rules.horizon / 10
    left, busy_at = (s.finish_time[0] - s.now[0]) / tenth, s.alloc.bin_of[0]

    def travel(origins, t):
        distance = np.linalg.norm(origins - places[t], {MANHATTAN: 1, CHEBYSHEV: np.inf}.get(rules.metric), axis=1)
        return distance * (rules.metric != NO_TRAVEL) / rules.speed / tenth

    teams, tasks = np.zeros((len(phase), 4)), np.zeros((len(phase), 10))
    tasks[:, :3] = phase[:, None] == [OPEN, CLOSED, EMPTY]
    for t in np.flatnonzero(phase != EMPTY):
        others, is_open, ways = np.arange(len(phase)) != t, phase[t] == OPEN, travel(places, t)
        to_open = ways[others & (phase == OPEN)]
        arrival = np.where(busy_at < 0, travel(s.xy[0], t), (left + ways)[busy_at])
        has_cover = is_open and np.isfinite(d.cover_cost[0, t]) and d.saving[0, t].sum() > 1e-9  # more than rounding
        tasks[t, 3:] = (
            min(s.slot_value[0, t] / unit, 4),
            min((d.cover_cost if is_open else s.team_cost)[0, t] / unit, 4),
            np.clip((s.decay_start[0, t] - s.now[0]) / tenth, -1, 1) if rules.decay < 1 else 1,
            0 if is_open else min(left[t], 3),
            min(to_open.mean(), 3) if len(to_open) else 0,
            ways[others & (phase == CLOSED)].min(initial=3),
            min(np.average(arrival, weights=d.saving[0, t]), 3) if has_cover else 0,
        )
        if proposed[t]:
            on_the_way = (s.rate[0] + s.slot_rate[0, t]) / 2 * np.linalg.norm(s.xy[0] - places[t], axis=1)
            costs, rivals = (s.cost[0] + on_the_way) * d.team[0, t], others & proposed
            shares = d.team[0] @ costs / max(costs.sum(), 1e-9)
            teams[t] = (
                np.clip(4 * d.score[0, t], -2, 2),
                np.clip(8 * (costs.sum() - d.cover_cost[0, t]) / unit, 0, 4),
                min(shares[rivals].sum(), 4),
                min(shares[rivals & (d.score[0] > d.score[0, t])].sum(), 4),
            )
    return teams, tasks
