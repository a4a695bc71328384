"""Simulated annealing over assignments.

A state is an assignment with at most about `max_moves` displaced VMs. Three techniques make the search fast. The guide
is a smoothed objective that gathers free amounts where a chunk is nearly complete; half of the cycles use it. The toll
is a price per displaced VM, adjusted until the budget of moves is just used up, so that weak moves are replaced by
better ones. Places are indexed by free amount (`places.py`).

VMs of one kind are interchangeable, so a displaced VM only counts if it changes the number of its kind at a place. If a
displaced VM of the same kind (a twin) is at the place that a VM would leave, the twin leaves instead. If the target is
the initial place of a displaced twin, the twin returns there and the VM takes the twin's place.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import has_room_in
from allocenv.core.solver import never
from allocenv.jit import kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.solvers.greedy import greedy_moves
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    HOME_BIN,
    HOME_VARIANT,
    KIND,
    SHAPE,
    VARIANT,
    Layout,
    Plan,
    compact,
    copied,
    guided,
    is_displaced,
    is_plain,
    move_gain,
    other_gain,
    permits,
    plan_of,
    relocate,
    table_gain,
    total_worth,
)
from allocenv.problems.vm.solvers.ordering import ordered, wanted_moves
from allocenv.problems.vm.solvers.places import BUCKETS, Places, places_of, put

CHUNK = 5_000  # maximum tries between two checks of the clock
LEAST_CHUNK = 250
TRIES_A_SECOND = 2e7
COUNTED_A_SECOND = 1.1e7  # tries per second of the deterministic clock, as on clusters of 280 machines
EPSILON = 1e-9  # smaller gains are rounding errors
MAX_CYCLES = 24
STAGES = 24  # updates of the guide per cycle

# The schedule. Amounts are in chunks; tuned on churned clusters other than the benchmark's.
HOT, COLD = 0.08, 0.015  # temperature at the start of a cycle (in some two or four times as high), and at its end
BEND, LAST_BEND = -0.5, -0.1  # curvature of the guide at the start of a cycle and at its end, see `guided`
TOLL = 0.3  # initial price per displaced VM
LEAST_TOLL = 2.0  # minimum toll, in temperatures; avoids aimless moves if the budget is large
LEARN = 20.0  # adjustment rate of the toll to the use of the budget, per cycle
SLACK = 4  # displaced VMs allowed above the limit during the search
CYCLE = 600  # minimum tries per cycle and movable VM


class Tour(NamedTuple):
    """State of the annealing, apart from the layout."""

    away: LongArray  # [capacity + 1]  the displaced VMs; the last entry is their number
    rank: LongArray  # [M]  index in `away`, or -1
    foreign: LongArray  # [N]  displaced VMs currently on the machine
    missing: LongArray  # [N]  displaced VMs that were on the machine at the start
    best: LongArray  # [max_moves + 1, 3]  (VM, PM, variant) of the best plan; the last row holds their number
    worth: Array  # [2] float64  worth minus price, in chunks: current, and of the best plan
    guide: Array  # [tables, amounts] float64  `tables` smoothed by `guided`
    touched: LongArray  # [S, V, k, 3]  (table, row, amount) that a VM of the shape changes
    n_touched: LongArray  # [S]  number of valid rows in `touched`
    movers: LongArray  # [movers]  VMs whose moves may change the objective
    threshold: Array  # [1024] float64  -log of evenly spread probabilities
    random: Array  # [1] uint64


def anneal(
    cluster: Cluster,
    rules: Rules,
    max_moves: int,
    seconds: float,
    seed: int,
    start: tuple[IntArray, IntArray] | None = None,
    tries: int | None = None,
    stop: Callable[[], bool] = never,
) -> Plan:
    """Return the best plan of at most `max_moves` moves found within `seconds` of wall time, or `tries` tries.

    With `tries`, the same seed gives the same plan unless the time limit cuts it short. `start` is an assignment
    (bin_of, variant_of) to begin with; the plan is at least as good.

    Raises:
        ValueError: max_moves < 1, or a start with more moves than that or over a capacity.
    """
    started = perf_counter()
    if max_moves < 1:
        raise ValueError(f"Expected max_moves >= 1, got {max_moves}.")
    home = compact(cluster, rules)
    layout = copied(home)
    tour = tour_of(layout, max_moves, seed)
    begin_at(layout, tour, *(start or _greedy_start(home, max_moves, rules.goal)))
    places = places_of(cluster, layout)
    setup = perf_counter() - started
    until = started + max(seconds - setup, 0.8 * seconds)  # the final steps take about as long as the setup
    _cool(layout, places, tour, max_moves, rules.goal, until, tries, stop)
    moves, after = _plan(home, tour, max_moves, rules.goal)
    return plan_of(after, moves)


def _greedy_start(home: Layout, max_moves: int, goal: float) -> tuple[LongArray, LongArray]:
    layout = copied(home)
    greedy_moves(layout, max_moves, goal)
    return layout.vms[:, BIN], layout.vms[:, VARIANT]


def _cool(
    layout: Layout,
    places: Places,
    tour: Tour,
    max_moves: int,
    goal: float,
    until: float,
    tries: int | None,
    stop: Callable[[], bool],
) -> None:
    """Anneal in cycles until the time is up, all tries are made or the goal is reached."""
    started = perf_counter()
    expected = tries if tries is not None else (until - started) * TRIES_A_SECOND
    cycles = max(1, min(MAX_CYCLES, int(expected / (CYCLE * max(len(tour.movers), 1)))))
    done, n, cycle, stage, before, toll, afresh = 0, 0, 0, -1, 0.0, TOLL, False
    while len(tour.movers) and layout.base - layout.unit * tour.worth[1] > goal:
        now = perf_counter(n / COUNTED_A_SECOND)
        share = (now - started) / (until - started) if tries is None else done / tries
        if now >= until or share >= 1 or stop():
            break
        if int(share * cycles) > cycle:
            cycle += 1
            afresh = True
        phase = share * cycles - cycle
        hot = HOT * (1, 2, 1, 4)[cycle % 4]
        temperature = hot * (COLD / hot) ** phase
        if int(phase * STAGES) != stage:
            stage = int(phase * STAGES)
            bend = BEND + (LAST_BEND - BEND) * phase
            tour.guide[...] = guided(layout, bend if cycle % 4 < 2 else 0.0)
        n = CHUNK if tries is None else min(CHUNK, max(LEAST_CHUNK, tries // 200), tries - done)
        crowd = wander(layout, places, tour, n, temperature, toll, max_moves, afresh) / n
        afresh = False
        toll += LEARN * (share - before) * cycles * (crowd / max_moves - 1)
        toll = max(LEAST_TOLL * temperature, min(toll, 1.0))
        done, before = done + n, share


def _plan(home: Layout, tour: Tour, max_moves: int, goal: float) -> tuple[IntArray, Layout]:
    """Return the best plan in a legal order, after greedy search has used the remaining budget."""
    layout = copied(home)
    best = tour.best[: tour.best[-1, 0]]
    greedy_moves(layout, max_moves - len(best), goal, best)
    return ordered(home, layout.vms[:, BIN], layout.vms[:, VARIANT], max_moves)


def tour_of(layout: Layout, max_moves: int, seed: int) -> Tour:
    """Return the initial state, without displaced VMs."""
    m, n = len(layout.vms), len(layout.room)
    worth = total_worth(layout)[0]
    touched, n_touched = _touched(layout)
    return Tour(
        away=np.zeros(max_moves + SLACK + 1, np.int64),
        rank=np.full(m, -1, np.int64),
        foreign=np.zeros(n, np.int64),
        missing=np.zeros(n, np.int64),
        best=np.zeros((max_moves + 1, 3), np.int64),
        worth=np.array([worth, worth]),
        guide=layout.tables.copy(),
        touched=touched,
        n_touched=n_touched,
        movers=_movers(layout),
        threshold=-np.log((np.arange(1024) + 0.5) / 1024),
        random=make_rng(seed),
    )


def begin_at(layout: Layout, tour: Tour, bin_of: IntArray, variant_of: IntArray) -> None:
    """Displace the VMs as given, and record this as the best plan unless the initial placement is better."""
    wanted = wanted_moves(layout, bin_of, variant_of)
    max_moves = len(tour.best) - 1
    if len(wanted) > max_moves:
        raise ValueError(f"Expected a start with at most {max_moves} displaced VMs, got {len(wanted)}.")
    if not _displace(layout, tour, wanted):
        raise ValueError("Expected a start that keeps every capacity and every rule on who may be where.")


def _touched(layout: Layout) -> tuple[LongArray, LongArray]:
    """Return the (table, row, amount) that each shape changes as each variant [S, V, k, 3], and their number [S]."""
    rows = np.flatnonzero(layout.table_of >= 0)
    amounts = layout.demand[:, :, rows]
    counts = (amounts > 0).sum(axis=2)
    out = np.zeros((*layout.demand.shape[:2], max(1, int(counts.max(initial=0))), 3), np.int64)
    for shape, variant, k in zip(*np.nonzero(amounts), strict=True):
        position = int((amounts[shape, variant, :k] > 0).sum())
        out[shape, variant, position] = layout.table_of[rows[k]], rows[k], amounts[shape, variant, k]
    return out, counts.max(axis=1)


def _movers(layout: Layout) -> LongArray:
    """Return the movable VMs whose moves may change the objective."""
    inert = np.array([_is_inert(layout, s) for s in range(len(layout.demand))], np.bool_)
    return np.flatnonzero(layout.movable & ~inert[layout.vms[:, SHAPE]])


def _is_inert(layout: Layout, shape: int) -> bool:
    """Return whether placing a VM of the shape costs the same on every machine."""
    if not is_plain(layout):
        return False
    for r in np.flatnonzero(layout.table_of >= 0):
        table = layout.tables[layout.table_of[r]]
        for need in np.unique(layout.demand[shape, :, r]):
            if need > 0 and np.ptp(table[need:] - table[: len(table) - need]) > 1e-9:
                return False
    return True


@kernel
def _displace(x, t, wanted):
    """Displace the VMs as wanted [n, 3], and record this as the best plan unless the initial placement is better.

    Returns False if it violates a capacity or a rule.
    """
    for i in range(wanted.shape[0]):
        send(x, t, wanted[i, 0], wanted[i, 1], wanted[i, 2])
    for i in range(wanted.shape[0]):
        for r in range(x.room.shape[1]):
            if x.room[wanted[i, 1], r] < 0:
                return False
        if not permits(x, wanted[i, 0], wanted[i, 1]):
            return False
    worth, price = total_worth(x)
    t.worth[0] = worth - price
    if t.worth[0] > t.worth[1]:
        record(x.vms, t.away, t.best, t.worth)
    return True


@kernel
def wander(x, p, t, tries, temperature, toll, max_moves, afresh):
    """Make the tries at one temperature; return the sum of the number of displaced VMs over all tries.

    `afresh`: start from the best plan.
    """
    if afresh:
        back_to_best(x, p, t)
    last = t.away.size - 1
    plain = is_plain(x)
    free_for_all = x.where.allowed.shape[1] == 1 and x.where.group_of.shape[2] == 0
    crowd = 0
    for n_try in range(tries):
        bits = next_bits(t.random)
        n_away = t.away[last]
        crowd += n_away
        if n_away == 0 or n_try & 1:
            vm = t.movers[(bits >> 8 & 0xFFFFF) * t.movers.size >> 20]
        else:
            vm = t.away[(bits >> 8 & 0xFFFFF) * n_away >> 20]
        shape, source, now = x.vms[vm, SHAPE], x.vms[vm, BIN], x.vms[vm, VARIANT]
        is_away = is_displaced(x.vms, vm)
        back = is_away and n_try & 6 == 0
        if back:
            pm, variant = x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT]
        else:
            i = p.class_of[shape]
            lo = p.start[i, p.need[shape]]
            n = p.start[i, BUCKETS] - lo
            if n == 0:
                continue
            place = p.order[i, lo + ((bits >> 28 & 0xFFFFF) * n >> 20)]
            pm = place >> p.bits[i]
            variant = place - (pm << p.bits[i])
        limit = temperature * t.threshold[bits >> 53]
        more = -1  # lower bound of the change in displaced VMs; exact if no VMs can trade places
        if t.missing[pm] == 0:
            if is_away:
                more = 0
            elif t.foreign[source] == 0:
                more = 1
                if n_away == last:
                    continue
        elif not back and (is_away or t.foreign[source] > 0):
            more = -2
        if source == pm:
            if now == variant:
                continue
            change = table_gain(x.room, x.demand, x.table_of, t.guide, pm, shape, now, variant)
        else:
            change = _guided(x.room, t.guide, t.touched, t.n_touched, source, shape, now, 1)
            change += _guided(x.room, t.guide, t.touched, t.n_touched, pm, shape, variant, -1)
        if not plain:
            if not has_room_in(x.room, x.demand, pm, shape, now if source == pm else -1, variant):
                continue
            if source == pm:
                change += other_gain(x, pm, shape, now, variant)
            else:
                change += other_gain(x, source, shape, now, -1) + other_gain(x, pm, shape, -1, variant)
        if (toll + x.price[vm]) * more - change > limit:
            continue
        if not has_room_in(x.room, x.demand, pm, shape, now if source == pm else -1, variant):
            continue
        if not is_away and t.foreign[source] > 0:
            twin = _like(x.vms, t.away, vm, BIN, VARIANT, source, now)
            if twin >= 0:
                vm = twin
                is_away = True
        if not free_for_all and not permits(x, vm, pm):
            continue
        partner = -1
        if t.missing[pm] > 0:
            partner = _like(x.vms, t.away, vm, HOME_BIN, HOME_VARIANT, pm, variant)
        to_pm, to_variant = pm, variant
        more = -1 if is_away else 0
        if partner >= 0:  # it returns to its initial place, and the VM takes its current one
            to_pm, to_variant = x.vms[partner, BIN], x.vms[partner, VARIANT]
            more -= 1
        if to_pm != x.vms[vm, HOME_BIN] or to_variant != x.vms[vm, HOME_VARIANT]:
            more += 1
        if n_away + more > last or (toll + x.price[vm]) * more - change > limit:
            continue
        t.worth[0] += move_gain(x, vm, pm, variant) - x.price[vm] * more
        if partner >= 0:
            send(x, t, partner, pm, variant)
        send(x, t, vm, to_pm, to_variant)
        put(p, x.room, source)
        put(p, x.room, pm)
        if t.worth[0] > t.worth[1] + EPSILON and t.away[last] <= max_moves:
            record(x.vms, t.away, t.best, t.worth)
    return crowd


@kernel
def back_to_best(x, p, t):
    """Return to the best plan."""
    last = t.away.size - 1
    while t.away[last] > 0:
        vm = t.away[0]
        send(x, t, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT])
    for k in range(t.best[t.best.shape[0] - 1, 0]):
        send(x, t, t.best[k, 0], t.best[k, 1], t.best[k, 2])
    for pm in range(x.pms.shape[0]):
        if x.pms[pm, ACTIVE]:
            put(p, x.room, pm)
    t.worth[0] = t.worth[1]


@kernel
def _guided(room, guide, touched, n_touched, pm, shape, variant, sign):
    """Return the guide's gain for a VM of the shape that leaves the machine (sign 1) or arrives with room (sign -1)."""
    total = 0.0
    for k in range(n_touched[shape]):
        table, now = touched[shape, variant, k, 0], room[pm, touched[shape, variant, k, 1]]
        total += guide[table, now + sign * touched[shape, variant, k, 2]] - guide[table, now]
    return total


@kernel
def _like(vms, away, vm, bin_column, variant_column, pm, variant):
    """Return another displaced VM of the same kind with this bin and variant (current or initial), or -1."""
    for k in range(away[away.size - 1]):
        other = away[k]
        same = vms[other, bin_column] == pm and vms[other, variant_column] == variant
        if same and other != vm and vms[other, KIND] == vms[vm, KIND]:
            return other
    return -1


@kernel
def send(x, t, vm, pm, variant):
    """Move the VM and update the list of displaced VMs."""
    last = t.away.size - 1
    home = x.vms[vm, HOME_BIN]
    if t.rank[vm] >= 0:
        t.foreign[x.vms[vm, BIN]] -= 1
        t.missing[home] -= 1
        t.away[last] -= 1
        moved = t.away[t.away[last]]
        t.away[t.rank[vm]] = moved
        t.rank[moved] = t.rank[vm]
        t.rank[vm] = -1
    relocate(x, vm, pm, variant)
    if is_displaced(x.vms, vm):
        t.rank[vm] = t.away[last]
        t.away[t.away[last]] = vm
        t.away[last] += 1
        t.foreign[pm] += 1
        t.missing[home] += 1


@kernel
def record(vms, away, best, worth):
    """Store the current placement as the best plan."""
    n_away = away[away.size - 1]
    worth[1] = worth[0]
    for k in range(n_away):
        vm = away[k]
        best[k, 0], best[k, 1], best[k, 2] = vm, vms[vm, BIN], vms[vm, VARIANT]
    best[best.shape[0] - 1, 0] = n_away
