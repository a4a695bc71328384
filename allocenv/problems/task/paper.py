"""Paper mode: the published environments of arXiv 2407.00496, reproduced step by step, quirks included.

Their constants are read from the data folder at run time, because their repository has no licence. The file is
`taskalloc_presets.json`; its README describes the columns.

The controller moves each entity towards its slot's cell (RBF: second coordinate first; Material: 8 directions) and lets
it work there; areas (Electric) lend at once. The order of a step is as published: moves; payment; decay; end; ages;
refill. Quirks kept: no entity moves towards a cell without a positive coordinate; two slots on one cell share a team
and charge it twice (RBF); needs decay with the value; ages are not reset by a refill. Of Electric: a request's position
is doubled and decays with its value; the conveying cost uses the rate of the area that has the slot's number; a
completion frees the wrong area, because the area is looked up by the request's position; an empty slot 2 ends the
refill.

The environments are driven by the actions of our model: a complete team is sent to its slot and stays there until the
task is paid; all other entities stay where they are. After each `advance`, the model's slots, needs, values and
positions are copied from the published state.
"""

import json
from functools import cache
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.problems.task.mission import Mission, build_mission
from allocenv.problems.task.model import (
    CLOSED,
    EMPTY,
    OPEN,
    STALE,
    close,
    complete,
    is_covered,
    open_task,
    settle,
    step_row,
)
from allocenv.utils.io import read_text
from allocenv.utils.paths import data_file

FILE = "task/taskalloc_presets.json"
REFILL_EVERY = 5
STOPS_AT = 2  # Electric: an empty slot with this number ends the refill
_EPSILON = 1e-9


class Constants(NamedTuple):
    """Constants of the published step functions. Read-only."""

    agents: Array  # [M, 1 + K]  cost and abilities; electric: 0, power, x, y
    start: IntArray  # [M, 2]  start positions
    tasks: Array  # [Q, 1 + K]  value and needs; electric: value, power, x, y of the request
    cells: IntArray  # [Q, 2]
    asks: IntArray  # [Q]  electric: the requesting area
    rate: Array  # [M]  electric: conveying cost
    horizon: int
    electric: bool
    diagonal: bool  # moves in 8 directions (material), else second coordinate first
    decay: float  # factor on whole rows per step, once the age is at most `decay_age`
    decay_age: int


class Paper(NamedTuple):
    """State of B published environments. Axes: M entities, T slots."""

    pos: Annotated[IntArray, "B M 2"]
    idle: Annotated[BoolArray, "B M"]  # electric: may serve
    target: Annotated[IntArray, "B M"]  # slot to which each entity is sent, or -1
    rows: Annotated[Array, "B T C"]  # value and needs; zeros: empty; electric: value, power, x, y
    cells: Annotated[IntArray, "B T 2"]
    age: Annotated[IntArray, "B T"]
    task: Annotated[IntArray, "B T"]  # index in the task list, -1: empty
    paid: Annotated[BoolArray, "B T"]  # paid in the last step
    total: Annotated[Array, "B T C"]  # sums over the entities that work there
    next_task: Annotated[IntArray, "B"]
    epoch: Annotated[IntArray, "B"]
    reward: Annotated[Array, "B"]  # of the last step
    value: Annotated[Array, "B"]  # of the last step
    done: Annotated[BoolArray, "B"]


@cache
def presets() -> dict[str, Any]:
    """Return the contents of the file. Raises MissingData."""
    found: dict[str, Any] = json.loads(read_text(data_file(FILE)))
    return found


def constants(preset: str) -> Constants:
    """Return the constants of rbf, material or electric."""
    table, moves = presets()[preset], (False, False, 0.99, -10)
    if preset == "electric":
        areas, asks = np.array(table["areas"], np.float64), np.array(table["request_order"], np.int32)
        rate, moves = np.array(table["convey_cost"], np.float64), (True, False, 0.9, -10)
        agents = np.concatenate([np.zeros((len(areas), 1)), areas[:, 1:]], axis=1)
        start, tasks, cells = areas[:, 2:], areas[asks] * 2, areas[asks, 2:] * 2  # its position is doubled too
    else:
        agents, tasks = np.array(table["agents"], np.float64), np.array(table["tasks"], np.float64)
        if preset == "rbf":
            start, cells = np.full((len(agents), 2), table["grid"] // 2), np.array(table["task_cells"])
        else:
            start, cells, agents, tasks = agents[:, 4:6], tasks[:, 4:6], agents[:, :4], tasks[:, :4]
            moves = False, True, 1.0, -15  # its decay has no effect
        asks, rate = np.full(len(tasks), -1, np.int32), np.zeros(len(agents))
    agents, tasks = np.ascontiguousarray(agents), np.ascontiguousarray(tasks)
    where = [np.array(xy, np.int32, order="C") for xy in (start, cells)]
    return Constants(agents, where[0], tasks, where[1], asks, rate, int(table["horizon"]), *moves)


def published(preset: str, faithful: bool = False) -> Mission:
    """Return the published instance: unchanged for paper mode (`faithful`), or with position and owner corrected."""
    if preset == "almighty":
        return almighty()
    x = constants(preset)
    parts: dict[str, Any] = {"slots": presets()[preset]["slots"], "name": f"{preset}-published"}
    if preset != "electric":
        return build_mission(
            x.agents[:, 0], x.agents[:, 1:], x.tasks[:, 0], x.tasks[:, 1:], xy=x.start, task_xy=x.cells, **parts
        )
    return build_mission(
        x.agents[:, 0], x.agents[:, 1:2], x.tasks[:, 0], x.tasks[:, 1:2],
        xy=x.agents[:, 2:], rate=x.rate, task_xy=x.tasks[:, 2:] / (1 if faithful else 2), task_rate=x.rate[x.asks],
        owner=-1 if faithful else x.asks, **parts,
    )  # fmt: skip


def almighty(abilities: int = 8) -> Mission:
    """Return the `almighty` mission of arXiv 2407.00496, whose optimum is 35 for 8 abilities.

    Each ability has three specialists and a task of value 3. One generalist has all abilities, and one task of value
    20 needs them all. Every entity costs 1.
    """
    one = np.eye(abilities)
    return build_mission(
        np.ones(3 * abilities + 1),
        np.concatenate([np.repeat(one, 3, axis=0), np.ones((1, abilities))]),
        np.array([3.0] * abilities + [20.0]),
        np.concatenate([one, np.ones((1, abilities))]),
        slots=abilities + 1,
        name="almighty-published",
    )


def empty_paper(n: int, x: Constants | None, slots: int) -> Paper:
    """Return blank arrays for `n` environments; without constants those of none."""
    entities, columns = (0, 0) if x is None else (len(x.agents), x.tasks.shape[1])
    state = allocate_arrays(Paper, B=n, M=entities, T=0 if x is None else slots, C=columns)
    state.target[:] = state.task[:] = -1
    return state


@kernel
def reset_row(x, p, b):
    """Put all entities at their starts and the first tasks into the slots."""
    for i in range(x.start.shape[0]):
        p.pos[b, i, 0], p.pos[b, i, 1] = x.start[i, 0], x.start[i, 1]
        p.idle[b, i] = True
    p.next_task[b] = 0
    p.epoch[b] = 0
    p.reward[b] = p.value[b] = 0.0
    p.done[b] = False
    for t in range(p.age.shape[1]):
        p.age[b, t] = -1
        p.paid[b, t] = False
        take_next(x, p, b, t)


@kernel
def take_next(x, p, b, t):
    """Put the next task of the list into slot t."""
    task = p.next_task[b]
    p.next_task[b] += 1
    p.task[b, t] = task
    for c in range(p.rows.shape[2]):
        p.rows[b, t, c] = x.tasks[task, c]
    p.cells[b, t, 0], p.cells[b, t, 1] = x.cells[task, 0], x.cells[task, 1]
    if x.asks[task] >= 0:
        p.idle[b, x.asks[task]] = False


@kernel
def published_step(x, p, b):
    """Run one published step of row b, with each entity sent to the slot `p.target`."""
    p.epoch[b] += 1
    p.reward[b] = p.value[b] = 0.0
    works = False
    for i in range(x.start.shape[0]):
        if p.target[b, i] >= 0 and (x.electric or move(x, p, b, i)):
            if not works:
                for t in range(p.total.shape[1]):
                    for c in range(p.total.shape[2]):
                        p.total[b, t, c] = 0.0
            works = True
            work(x, p, b, i)
    open_slots = 0
    for t in range(p.age.shape[1]):
        p.paid[b, t] = works and p.task[b, t] >= 0
        for c in range(1, 2 if x.electric else p.rows.shape[2]):
            if p.total[b, t, c] < p.rows[b, t, c]:
                p.paid[b, t] = False
        if p.paid[b, t]:
            p.reward[b] += p.rows[b, t, 0] - p.total[b, t, 0]
            p.value[b] += p.rows[b, t, 0]
            clear_slot(x, p, b, t)
        if p.age[b, t] <= x.decay_age:
            for c in range(p.rows.shape[2]):
                p.rows[b, t, c] *= x.decay
        open_slots += p.task[b, t] >= 0
        p.age[b, t] -= 1
    p.done[b] = (p.next_task[b] >= x.tasks.shape[0] and open_slots == 0) or p.epoch[b] >= x.horizon
    if p.epoch[b] % REFILL_EVERY == 0:
        for t in range(p.age.shape[1]):
            if p.task[b, t] < 0:
                if x.electric and t == STOPS_AT:
                    break
                if p.next_task[b] < x.tasks.shape[0]:
                    take_next(x, p, b, t)


@kernel
def move(x, p, b, i):
    """Move entity i one cell towards its slot; return whether it was there already."""
    t = p.target[b, i]
    cx, cy = p.cells[b, t, 0], p.cells[b, t, 1]
    if cx <= 0 and cy <= 0:
        return False
    dx, dy = cx - p.pos[b, i, 0], cy - p.pos[b, i, 1]
    if dy != 0:
        p.pos[b, i, 1] += 1 if dy > 0 else -1
    if dx != 0 and (dy == 0 or x.diagonal):
        p.pos[b, i, 0] += 1 if dx > 0 else -1
    return dx == 0 and dy == 0


@kernel
def work(x, p, b, i):
    """Let entity i work for its slot (Electric), for every slot on its cell (RBF), or for the first one (Material)."""
    if x.electric:
        t = p.target[b, i]
        dx, dy = x.agents[i, 2] - p.rows[b, t, 2], x.agents[i, 3] - p.rows[b, t, 3]
        p.total[b, t, 0] += 0.5 * (x.rate[i] + x.rate[t]) * np.sqrt(dx * dx + dy * dy)
        p.total[b, t, 1] += x.agents[i, 1]
        return
    for t in range(p.cells.shape[1]):
        if p.cells[b, t, 0] == p.pos[b, i, 0] and p.cells[b, t, 1] == p.pos[b, i, 1]:
            for c in range(p.total.shape[2]):
                p.total[b, t, c] += x.agents[i, c]
            if x.diagonal:
                return


@kernel
def clear_slot(x, p, b, t):
    """Reset a completed slot as published: zeros, an unreachable cell (negated, or zero) and age 1.

    Electric: free the area with the most coordinates equal to the slot's; ties go to the first.
    """
    if x.electric:
        best, most = 0, -1
        for i in range(x.start.shape[0]):
            same = int(x.agents[i, 2] == p.rows[b, t, 2]) + int(x.agents[i, 3] == p.rows[b, t, 3])
            if same > most:
                best, most = i, same
        p.idle[b, best] = True
    for c in range(p.rows.shape[2]):
        p.rows[b, t, c] = 0.0
    p.cells[b, t, 0] *= -1
    p.cells[b, t, 1] *= -1
    p.age[b, t] = 1
    p.task[b, t] = -1


@kernel
def begin(x, rules, s, p, b):
    """Start the published episode in row b, which `model.fill` has prepared."""
    reset_row(x, p, b)
    for t in range(s.phase.shape[1]):
        s.phase[b, t] = EMPTY
        s.task[b, t] = -1
    s.next_task[b] = 0
    mirror(x, rules, s, p, b)


@kernel
def mirror(x, rules, s, p, b):
    """Copy the published state of row b into the model."""
    for i in range(s.n_entities[b]):
        s.blocked[b, i] = not p.idle[b, i]
        if not x.electric:
            s.xy[b, i, 0], s.xy[b, i, 1] = p.pos[b, i, 0], p.pos[b, i, 1]
    for t in range(s.phase.shape[1]):
        task = np.int64(p.task[b, t])
        if task < 0:
            continue
        if s.phase[b, t] == EMPTY:
            open_task(rules, s, b, t)  # both use the same task list
            for other in range(s.n_slots[b]):
                s.free_cover[b, other] = STALE
        s.fading[b, t] = s.now[b] + (p.age[b, t] - x.decay_age) + 1.0
        s.worth[b, t] = p.rows[b, t, 0]
        if x.electric:
            s.slot_xy[b, t, 0], s.slot_xy[b, t, 1] = p.rows[b, t, 2], p.rows[b, t, 3]
            s.slot_rate[b, t] = x.rate[t]
        if s.phase[b, t] == OPEN:
            for r in range(s.n_abilities[b]):  # the decayed need, rounded up because abilities are integers
                if s.slot_need[b, t, r] != p.rows[b, t, 1 + r]:
                    s.slot_need[b, t, r] = p.rows[b, t, 1 + r]
                    s.alloc.capacity[b, r, t] = np.int32(np.ceil(p.rows[b, t, 1 + r] - _EPSILON))
                    s.full_cover[b, t] = s.free_cover[b, t] = STALE
            if is_covered(s, b, t):
                close(rules, s, b, t)


@kernel
def advance(x, rules, s, p, b):
    """Run published steps until a slot is paid or filled, or the period or the episode ends."""
    before = s.now[b]
    until = before + max(rules.period, 1.0)
    happened = False
    for i in range(s.n_entities[b]):
        slot = np.int64(s.alloc.bin_of[b, i])
        p.target[b, i] = slot if slot != UNPLACED and s.phase[b, slot] == CLOSED else -1
    while not happened and s.now[b] < until and not s.over[b]:
        came = p.next_task[b]
        published_step(x, p, b)
        s.now[b] += 1.0
        s.net[b] += p.reward[b]
        s.collected[b] += p.value[b]
        happened = p.next_task[b] > came
        for t in range(s.phase.shape[1]):
            if p.paid[b, t]:
                complete(rules, s, b, t)
                happened = True
        s.over[b] = p.done[b]
    mirror(x, rules, s, p, b)
    s.elapsed[b] = s.now[b] - before


@kernel
def step(x, rules, s, p, actions, out, lo, hi):
    """Carry out one action [B, 2] in each row."""
    for b in range(lo, hi):
        if step_row(rules, s, b, np.int64(actions[b, 0]), np.int64(actions[b, 1]), out):
            net = s.net[b]
            advance(x, rules, s, p, b)
            settle(rules, s, b, net, out)
