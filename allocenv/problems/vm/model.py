"""State, legality and transitions of VM rescheduling. Start reading here.

One step migrates one VM (VMR2L, EuroSys 2025, section 3). Capacities hold after every step. Inactive machines accept no
VMs, keep their own and are excluded from fragment rates.

A migration is `legal` if the machine has room (`core/resource_state.py`) and may run the VM (`permits`): it is active
and permitted, and keeps the limits of anti-affinity groups. Searches and plans use the same rule.

`Placement` runs these rules as plain Python on a single cluster, and gives the reason for an illegal move: plans, their
checks and baselines make only tens of moves, so nothing has to be compiled.
"""

from copy import deepcopy
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.resource_state import (
    ResourceState,
    empty_resource_state,
    fits,
    has_room,
    move,
    place_all,
    room_mask,
)
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import (
    Constraints,
    constrain,
    count_member,
    count_members,
    empty_constraints,
    permits,
)
from allocenv.problems.vm.objective import (
    FINE,
    ON_HOST,
    Rules,
    chunks_of,
    loads_of,
    total_of,
    worth_at,
)

ILLEGAL_REWARD = -1.0  # equal to losing one chunk


class Dimensions(NamedTuple):
    """Array sizes of a state."""

    vms: int  # M
    pms: int  # N
    resources: int  # R = K*C + P
    shapes: int  # S
    variants: int  # V
    classes: int
    groups: int  # G
    groups_of_a_vm: int
    terms: int  # T
    loads: int  # L


def dimensions_of(cluster: Cluster, vms: int | None = None, terms: int = 0, loads: int = 0) -> Dimensions:
    """Return the array sizes for the cluster, or for a similar one with `vms` VMs."""
    return Dimensions(
        vms=cluster.n_vms if vms is None else vms,
        pms=cluster.n_pms,
        resources=cluster.capacity.shape[0],
        shapes=max(len(cluster.shape_nodes), 1),
        variants=cluster.demand.shape[1],
        classes=len(cluster.allowed),
        groups=len(cluster.group_scope),
        groups_of_a_vm=cluster.group_of.shape[1],
        terms=terms,
        loads=loads,
    )


class State(NamedTuple):
    """B clusters in the middle of an episode. Only this file modifies it."""

    alloc: ResourceState
    active: BoolArray  # [B, N]
    movable: BoolArray  # [B, M]
    cost: FloatArray  # [B, M]
    home_bin: IntArray  # [B, M]  machine at the start
    home_variant: IntArray  # [B, M]
    where: Constraints
    n_room: IntArray  # [B, S]  placements on active machines with room for one more of the shape
    n_chunks: LongArray  # [B, T]  chunks of each term on active machines
    n_emptied: LongArray  # [B]  active machines without a VM
    loads: LongArray  # [B, L]  total load of active machines, see `objective.loads_of`
    term_value: Array  # [B, T]  decrease of the objective per chunk (float64)
    term_base: Array  # [B]  objective without any chunk or emptied machine
    empty_value: Array  # [B]  decrease of the objective per emptied machine
    load_value: Array  # [B, L]  increase of the objective per unit of load
    unit: Array  # [B]  decrease of the objective that gives a reward of 1: the most valuable chunk
    start_objective: Array  # [B]  objective at the start
    now: Array  # [B]  objective now
    steps_left: IntArray  # [B]
    n_moves: IntArray  # [B]  migrations carried out
    n_illegal: IntArray  # [B]  illegal actions so far
    changed: BoolArray  # [B, N]  machines that have changed since the last observation


def allocate_state(n: int, shape: Dimensions) -> State:
    """Allocate the state of `n` clusters."""
    ints = lambda *dims: np.zeros((n, *dims), np.int32)  # noqa: E731
    longs = lambda *dims: np.zeros((n, *dims), np.int64)  # noqa: E731
    floats = lambda *dims: np.zeros((n, *dims), np.float64)  # noqa: E731
    bools = lambda *dims: np.zeros((n, *dims), np.bool_)  # noqa: E731
    m, bins, terms = shape.vms, shape.pms, shape.terms
    return State(
        alloc=empty_resource_state(n, m, bins, shape.resources, shape.shapes, shape.variants),
        active=bools(bins),
        movable=bools(m),
        cost=np.zeros((n, m), np.float32),
        home_bin=ints(m),
        home_variant=ints(m),
        where=empty_constraints(n, m, bins, shape.classes, shape.groups, shape.groups_of_a_vm),
        n_room=ints(shape.shapes),
        n_chunks=longs(terms),
        n_emptied=longs(),
        loads=longs(shape.loads),
        term_value=floats(terms),
        term_base=floats(),
        empty_value=floats(),
        load_value=floats(shape.loads),
        unit=floats(),
        start_objective=floats(),
        now=floats(),
        steps_left=ints(),
        n_moves=ints(),
        n_illegal=ints(),
        changed=bools(bins),
    )


def load(state: State, b: int, cluster: Cluster) -> None:
    """Write the cluster into row b, without the totals."""
    m, n, shapes = cluster.n_vms, cluster.n_pms, len(cluster.shape_nodes)
    alloc = state.alloc
    alloc.n_items[b], alloc.n_bins[b] = m, n
    alloc.capacity[b] = 0
    alloc.capacity[b, :, :n] = cluster.capacity
    alloc.demand[b, :shapes, : cluster.demand.shape[1]] = cluster.demand
    alloc.n_variants[b] = 0
    alloc.n_variants[b, :shapes] = cluster.n_variants
    alloc.shape_of[b, :m] = cluster.shape_of
    state.active[b] = False
    state.active[b, :n] = cluster.active
    state.movable[b] = False
    state.movable[b, :m] = cluster.can_move
    state.cost[b, :m] = cluster.cost
    state.home_bin[b, :m], state.home_variant[b, :m] = cluster.bin_of, cluster.variant_of
    constrain(state.where, b, cluster)
    place_all(alloc, b, cluster.bin_of, cluster.variant_of)


def reset_row(state: State, rules: Rules, b: int, cluster: Cluster, max_moves: int) -> None:
    """Begin an episode on the cluster in row b."""
    load(state, b, cluster)
    _count(state, rules, b)
    state.start_objective[b] = state.now[b]
    state.steps_left[b], state.n_moves[b], state.n_illegal[b] = max_moves, 0, 0
    state.changed[b] = True


def _count(state: State, rules: Rules, b: int) -> None:
    """Compute all totals of row b from the placement of its VMs."""
    alloc, n = state.alloc, int(state.alloc.n_bins[b])
    active = state.active[b, :n]
    capacity, used = alloc.capacity[b, :, :n][:, active], alloc.used[b, :, :n][:, active]
    free = capacity - used
    worth, n_chunks = worth_at(rules, capacity, free), chunks_of(rules, free).sum(1)
    n_emptied, loads = int((alloc.n_held[b, :n][active] == 0).sum()), loads_of(rules, capacity, used).sum(1)
    state.n_chunks[b], state.n_emptied[b], state.loads[b] = n_chunks, n_emptied, loads
    state.term_value[b], state.term_base[b] = worth.value, worth.base
    state.empty_value[b], state.load_value[b], state.unit[b] = worth.emptied_value, worth.load_value, worth.unit
    state.now[b] = total_of(worth, n_chunks, n_emptied, loads)
    exists = np.arange(alloc.demand.shape[2]) < alloc.n_variants[b, :, None]
    state.n_room[b] = (room_mask(alloc.demand[b], free).sum(2) * exists).sum(1)


@inlined
def chunks(rules, a, b, t, pm, shape, minus, plus):
    """Return how many chunks of term t fit on the machine after a change of its VMs.

    The change: a VM of the shape has left as variant `minus` and one has arrived as variant `plus` (-1: neither).
    """
    size = rules.term_chunk[t]
    nodes = rules.term_nodes[t]
    total = 0
    top = 0
    for k in range(1 if nodes == ON_HOST else rules.n_cells):
        r = rules.term_resource[t] + k * rules.n_cell_resources
        free = a.capacity[b, r, pm] - a.used[b, r, pm]
        if minus >= 0:
            free += a.demand[b, shape, minus, r]
        if plus >= 0:
            free -= a.demand[b, shape, plus, r]
        fit = free // size if free > 0 else 0
        total += fit
        if fit > top:
            top = fit
    if nodes == 2:  # pairs of chunks on distinct nodes
        return total // 2 if total // 2 < total - top else total - top
    return total


@inlined
def load_of(rules, a, b, i, pm, shape, minus, plus):
    """Return the machine's load in the i-th balanced resource, after the change described in `chunks`."""
    offered = used = 0
    for k in range(rules.load_rows.shape[1]):
        r = rules.load_rows[i, k]
        if r >= 0:
            offered += a.capacity[b, r, pm]
            used += a.used[b, r, pm]
            if minus >= 0:
                used -= a.demand[b, shape, minus, r]
            if plus >= 0:
                used += a.demand[b, shape, plus, r]
    return np.int64(FINE * used * used / offered) if offered > 0 else np.int64(0)


@kernel
def worth(rules, s, b, pm, shape, minus, plus):
    """Return how much an active machine lowers the objective, after the change described in `chunks`."""
    total = 0.0
    for t in range(rules.term_resource.size):
        total += s.term_value[b, t] * chunks(rules, s.alloc, b, t, pm, shape, minus, plus)
    for i in range(rules.load_rows.shape[0]):
        total -= s.load_value[b, i] * load_of(rules, s.alloc, b, i, pm, shape, minus, plus)
    if s.alloc.n_held[b, pm] + (plus >= 0) - (minus >= 0) == 0:
        total += s.empty_value[b]
    return total


@kernel
def count_machine(rules, s, b, pm, sign):
    """Add (sign 1) or subtract (sign -1) an active machine's contribution to the totals of its row."""
    a = s.alloc
    for t in range(rules.term_resource.size):
        s.n_chunks[b, t] += sign * chunks(rules, a, b, t, pm, 0, -1, -1)
    for i in range(rules.load_rows.shape[0]):
        s.loads[b, i] += sign * load_of(rules, a, b, i, pm, 0, -1, -1)
    if a.n_held[b, pm] == 0:
        s.n_emptied[b] += sign
    for shape in range(s.n_room.shape[1]):
        for variant in range(a.n_variants[b, shape]):
            if has_room(a, b, shape, pm, variant):
                s.n_room[b, shape] += sign


@inlined
def legal(s, b, vm, pm, variant):
    """Return whether the VM may migrate there now. Staying in place is not a migration."""
    if not s.movable[b, vm]:
        return False
    if s.alloc.bin_of[b, vm] == pm and s.alloc.variant_of[b, vm] == variant:
        return False
    return fits(s.alloc, b, vm, pm, variant) and permits(s.where, b, vm, s.alloc.bin_of[b, vm], pm)


@inlined
def has_legal_move(s, b, vm):
    """Return whether the VM has any legal migration now."""
    if not s.movable[b, vm]:
        return False
    shape = s.alloc.shape_of[b, vm]
    n_variants = s.alloc.n_variants[b, shape]
    first, last = 0, s.alloc.n_bins[b]
    elsewhere = 0
    plain = s.where.class_of[b, vm] == 0 and (s.where.group_of.shape[2] == 0 or s.where.group_of[b, vm, 0] < 0)
    if plain:  # any machine with room is legal, and `n_room` counts them
        elsewhere = s.n_room[b, shape]
        if elsewhere > n_variants:
            return True  # more placements with room than its own machine has
        first = s.alloc.bin_of[b, vm]
        last = first + 1
    for pm in range(first, last):
        for variant in range(n_variants):
            if legal(s, b, vm, pm, variant):
                return True
            if plain and has_room(s.alloc, b, shape, pm, variant):
                elsewhere -= 1
    return elsewhere > 0


@kernel
def placement_mask(s, slots, out, lo, hi):
    """Write the mask of legal placements of the chosen slot: [B, N * V]."""
    n_variants = s.alloc.demand.shape[2]
    stop = s.movable.shape[1]
    for b in range(lo, hi):
        vm = slots[b]
        if vm == stop:
            out[b, 0] = True
            continue
        if vm < 0 or vm >= s.alloc.n_items[b]:
            continue
        for pm in range(s.alloc.n_bins[b]):
            for variant in range(s.alloc.n_variants[b, s.alloc.shape_of[b, vm]]):
                out[b, pm * n_variants + variant] = legal(s, b, vm, pm, variant)


@kernel
def migrate(rules, s, b, vm, pm, variant):
    """Carry out a legal migration and update all totals."""
    a = s.alloc
    source = a.bin_of[b, vm]
    count_machine(rules, s, b, source, -1)
    if pm != source:
        count_machine(rules, s, b, pm, -1)
    move(a, b, vm, pm, variant)
    count_machine(rules, s, b, source, 1)
    if pm != source:
        count_machine(rules, s, b, pm, 1)
    count_member(s.where, b, vm, source, -1)
    count_member(s.where, b, vm, pm, 1)
    s.n_moves[b] += 1
    s.changed[b, source] = s.changed[b, pm] = True


@kernel
def step(rules, s, actions, out, lo, hi):
    """Carry out one action in each of the rows lo..hi."""
    stop = s.movable.shape[1]
    n_variants = s.alloc.demand.shape[2]
    for b in range(lo, hi):
        slot, placement = actions[b, 0], actions[b, 1]
        pm = placement // n_variants
        s.steps_left[b] -= 1
        out.truncated[b] = False
        out.terminated[b] = s.steps_left[b] <= 0
        out.illegal[b] = False
        out.rewards[b] = 0.0
        if slot == stop and placement == 0:
            out.terminated[b] = True
        elif (
            0 <= slot < s.alloc.n_items[b]
            and placement >= 0
            and pm < s.alloc.n_bins[b]
            and legal(s, b, slot, pm, placement % n_variants)
        ):
            migrate(rules, s, b, slot, pm, placement % n_variants)
            now = s.term_base[b] - s.empty_value[b] * s.n_emptied[b]
            for i in range(s.loads.shape[1]):
                now += s.load_value[b, i] * s.loads[b, i]
            for t in range(s.n_chunks.shape[1]):
                now -= s.term_value[b, t] * s.n_chunks[b, t]
            out.rewards[b] = (s.now[b] - now) / s.unit[b] - rules.move_price * s.cost[b, slot]
            s.now[b] = now
            if now <= rules.goal:
                out.terminated[b] = True
        else:
            s.n_illegal[b] += 1
            out.illegal[b] = True
            out.rewards[b] = ILLEGAL_REWARD


def check(rules: Rules, state: State, b: int) -> None:
    """Raise ValueError if a total of row b differs from its recomputed value."""
    copy, alloc, m = deepcopy(state), state.alloc, int(state.alloc.n_items[b])
    place_all(copy.alloc, b, alloc.bin_of[b, :m], alloc.variant_of[b, :m])
    count_members(copy.where, b, alloc.bin_of[b, :m])
    _count(copy, rules, b)
    if not np.array_equal(copy.where.group_count[b], state.where.group_count[b]):
        raise ValueError(f"Row {b}: `group_count` differs from a rebuild.")
    for name in ("n_room", "n_chunks", "n_emptied", "loads", "now"):
        if not np.array_equal(getattr(copy, name)[b], getattr(state, name)[b]):
            raise ValueError(f"Row {b}: `{name}` differs from a rebuild.")
    if not np.array_equal(copy.alloc.used[b], alloc.used[b]):
        raise ValueError(f"Row {b}: `used` differs from a rebuild.")


# --- One cluster, move by move ---
