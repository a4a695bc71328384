"""The state and dynamics of VM rescheduling. Start reading here.

A cluster has physical machines (PMs) that hold virtual machines (VMs). As VMs come and go, the free cores end up in
fragments that are too small for a large VM. An agent migrates one VM per step to gather them into whole *chunks*
(Ding et al., VMR2L, EuroSys 2025, section 3).

In terms of `core/resource_state.py`, a VM is an item and a machine is a bin. VMs of the same size share a *shape*. A
*variant* is the choice of cells (NUMA nodes or GPUs) that a VM takes on its machine.

- `State` holds B episodes, and `reset_row` starts one of them on a `Cluster`.
- `is_legal` decides whether a migration is allowed: the target must have room and satisfy `constraints.py`. Inactive
  machines accept no VMs, keep the ones they have, and do not count in the objective.
- `step` carries out an action and rewards the decrease in the objective, as `reward/` defines it. The objective is
  a sum over machines, so a step only recounts the two machines that it changes.

Axes: B rows, M VMs, N machines, R resources, S shapes, V variants, T terms of the objective, L balanced resources and
Y sizes of typical pods, whose table has C columns.
"""

from copy import deepcopy
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray, Outcome
from allocenv.core.arrays import allocate_arrays
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.core.resource_state import ResourceState, empty_resource_state, fits, has_room, move, place_all, room_mask
from allocenv.jit import by_address, inlined, kernel
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import (
    Constraints,
    allocate_constraints,
    count_member,
    is_unconstrained,
    load_constraints,
    permits,
    recount_members,
)
from allocenv.problems.vm.reward.fill import DEMAND, machine_fill, typical_table
from allocenv.problems.vm.reward.objective import (
    LOAD_SCALE,
    ON_HOST,
    CompiledObjective,
    chunks_of,
    coefficients_from,
    loads_of,
    machine_fills,
    objective_from_totals,
)
from allocenv.problems.vm.reward.reward import migration_reward

NO_VARIANT = -1  # passed as a leaving or arriving variant when no VM leaves or arrives
ANY_SHAPE = 0  # a dummy shape for when both variants are NO_VARIANT


class Dimensions(NamedTuple):
    """The lengths of a state's axes. A cluster may be smaller than the state that holds it."""

    vms: int  # M
    pms: int  # N
    resources: int  # R
    shapes: int  # S
    variants: int  # V
    classes: int  # distinct sets of permitted machines
    groups: int  # anti-affinity groups
    groups_per_vm: int
    terms: int  # T
    loads: int  # L
    typical: int = 0  # Y
    scopes: int = 2  # the scopes of anti-affinity groups: hosts, racks and any further ones


@by_address
class State(NamedTuple):
    """The state of B episodes."""

    # Where the VMs are
    alloc: ResourceState
    constraints: Constraints

    # Constant during an episode
    active: Annotated[BoolArray, "B N"]
    movable: Annotated[BoolArray, "B M"]
    cost: Annotated[FloatArray, "B M"]  # the VM's migration cost
    home_bin: Annotated[IntArray, "B M"]  # the VM's machine at the start
    home_variant: Annotated[IntArray, "B M"]  # its variant at the start
    start_objective: Annotated[Array, "B"]

    # The objective's coefficients, which are constant too; see `objective.Coefficients`
    base: Annotated[Array, "B"]
    chunk_value: Annotated[Array, "B T"]
    emptied_value: Annotated[Array, "B"]
    load_value: Annotated[Array, "B L"]
    typical: Annotated[LongArray, "B Y C"]  # the table of typical pods; see `reward/fill.py`
    fill_value: Annotated[Array, "B"]
    unit: Annotated[Array, "B"]  # the decrease in the objective that earns a reward of 1

    # Totals over the active machines, which every migration updates
    n_chunks: Annotated[LongArray, "B T"]  # chunks that fit
    n_emptied: Annotated[LongArray, "B"]  # machines without a VM
    loads: Annotated[LongArray, "B L"]  # see `objective.loads_of`
    fill: Annotated[LongArray, "B"]  # see `reward/fill.py`
    n_room: Annotated[IntArray, "B S"]  # placements with room for one more VM of the shape
    objective: Annotated[Array, "B"]

    # The progress of the episode
    steps_left: Annotated[IntArray, "B"]
    n_moves: Annotated[IntArray, "B"]  # migrations so far
    # The VM that moved last, and the machine and variant that it left; for pictures
    last_move: Annotated[IntArray, "B 3"]
    n_illegal: Annotated[IntArray, "B"]  # illegal actions so far
    changed: Annotated[BoolArray, "B N"]  # machines that have changed since the last observation, which clears this

    trial_free: Annotated[LongArray, "B R"]  # scratch space for the free resources of one machine


# Starting an episode


def dimensions_of(cluster: Cluster, vms: int | None = None, terms: int = 0, loads: int = 0) -> Dimensions:
    """Return the dimensions of a state that holds the cluster.

    Args:
        cluster: the largest cluster to hold.
        vms: the number of VMs to make room for; by default the cluster's.
        terms: the number of terms of the objective.
        loads: the number of resources that the objective balances.
    """
    return Dimensions(
        vms=cluster.n_vms if vms is None else vms,
        pms=cluster.n_pms,
        resources=cluster.capacity.shape[0],
        shapes=max(len(cluster.shape_nodes), 1),
        variants=cluster.demand.shape[1],
        classes=len(cluster.allowed),
        groups=len(cluster.group_scope),
        groups_per_vm=cluster.group_of.shape[1],
        terms=terms,
        loads=loads,
        scopes=len(cluster.domains),
    )


def allocate_state(n_rows: int, dims: Dimensions) -> State:
    """Return a state with room for `n_rows` episodes."""
    sizes = {"B": n_rows, "M": dims.vms, "N": dims.pms, "R": dims.resources, "S": dims.shapes}
    state = allocate_arrays(State, **sizes, T=dims.terms, L=dims.loads, Y=dims.typical, C=DEMAND + dims.resources)
    return state._replace(
        alloc=empty_resource_state(n_rows, dims.vms, dims.pms, dims.resources, dims.shapes, dims.variants),
        constraints=allocate_constraints(
            n_rows, dims.vms, dims.pms, dims.classes, dims.groups, dims.groups_per_vm, dims.scopes
        ),
    )


def reset_row(state: State, weights: CompiledObjective, row: int, cluster: Cluster, max_moves: int) -> None:
    """Start an episode of at most `max_moves` steps on the cluster."""
    load_cluster(state, row, cluster)
    if weights.fill_weight:
        typical = typical_table(cluster)
        state.typical[row] = 0
        state.typical[row, : typical.shape[0], : typical.shape[1]] = typical
    _recount_totals(state, weights, row)

    state.start_objective[row] = state.objective[row]
    state.steps_left[row] = max_moves
    state.n_moves[row] = 0
    state.last_move[row] = 0
    state.n_illegal[row] = 0
    state.changed[row] = True


def load_cluster(state: State, row: int, cluster: Cluster) -> None:
    """Copy the cluster's machines, VMs and constraints into a row. The totals are left as they are."""
    alloc = state.alloc
    n_vms = cluster.n_vms
    n_pms = cluster.n_pms
    n_shapes, n_variants, _ = cluster.demand.shape

    # Machines. The row may have held a larger cluster, so the rest of it is cleared.
    alloc.n_bins[row] = n_pms
    alloc.capacity[row] = 0
    alloc.capacity[row, :, :n_pms] = cluster.capacity
    state.active[row] = False
    state.active[row, :n_pms] = cluster.active

    # Shapes
    alloc.demand[row, :n_shapes, :n_variants] = cluster.demand
    alloc.n_variants[row] = 0
    alloc.n_variants[row, :n_shapes] = cluster.n_variants

    # VMs
    alloc.n_items[row] = n_vms
    alloc.shape_of[row, :n_vms] = cluster.shape_of
    state.movable[row] = False
    state.movable[row, :n_vms] = cluster.can_move
    state.cost[row, :n_vms] = cluster.cost
    state.home_bin[row, :n_vms] = cluster.bin_of
    state.home_variant[row, :n_vms] = cluster.variant_of

    load_constraints(state.constraints, row, cluster)
    place_all(alloc, row, cluster.bin_of, cluster.variant_of)


def _recount_totals(state: State, weights: CompiledObjective, row: int) -> None:
    """Compute the row's coefficients and totals from scratch."""
    alloc = state.alloc
    n_pms = int(alloc.n_bins[row])
    active = state.active[row, :n_pms]
    capacity = alloc.capacity[row, :, :n_pms][:, active]
    used = alloc.used[row, :, :n_pms][:, active]
    free = capacity - used

    typical = state.typical[row]
    coefficients = coefficients_from(weights, capacity, free, typical)
    state.base[row] = coefficients.base
    state.chunk_value[row] = coefficients.chunk_value
    state.emptied_value[row] = coefficients.emptied_value
    state.load_value[row] = coefficients.load_value
    state.fill_value[row] = coefficients.fill_value
    state.unit[row] = coefficients.unit

    n_chunks = chunks_of(weights, free).sum(axis=1)
    n_emptied = int((alloc.n_held[row, :n_pms][active] == 0).sum())
    loads = loads_of(weights, capacity, used).sum(axis=1)
    fill = int(machine_fills(weights, typical, free).sum())
    state.n_chunks[row] = n_chunks
    state.n_emptied[row] = n_emptied
    state.loads[row] = loads
    state.fill[row] = fill
    state.objective[row] = objective_from_totals(coefficients, n_chunks, n_emptied, loads, fill)

    variant_exists = np.arange(alloc.demand.shape[2]) < alloc.n_variants[row, :, None]  # [S, V]
    n_machines_with_room = np.zeros(variant_exists.shape, np.int64)
    n_machines_with_room[variant_exists] = room_mask(alloc.demand[row][variant_exists], free).sum(axis=1)
    state.n_room[row] = n_machines_with_room.sum(axis=1)


# Which migrations are legal


@inlined
def is_legal(state: State, row: int, vm: int, pm: int, variant: int) -> bool:
    """Return whether the VM may migrate to the machine as `variant`. Staying in place is not a migration."""
    if not state.movable[row, vm]:
        return False

    source = state.alloc.bin_of[row, vm]
    if source == pm and state.alloc.variant_of[row, vm] == variant:
        return False
    return fits(state.alloc, row, vm, pm, variant) and permits(state.constraints, row, vm, source, pm)


@inlined
def has_legal_move(state: State, row: int, vm: int) -> bool:
    """Return whether the VM has any legal migration."""
    if not state.movable[row, vm]:
        return False

    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    n_variants = alloc.n_variants[row, shape]

    # An unconstrained VM may go wherever there is room, and `n_room` counts those placements. So only its own machine
    # has to be examined, and only if that might account for all of them.
    unconstrained = is_unconstrained(state.constraints, row, vm)
    n_elsewhere = 0
    first_pm = 0
    end_pm = alloc.n_bins[row]
    if unconstrained:
        n_elsewhere = state.n_room[row, shape]
        if n_elsewhere > n_variants:
            return True
        first_pm = alloc.bin_of[row, vm]
        end_pm = first_pm + 1

    for pm in range(first_pm, end_pm):
        for variant in range(n_variants):
            if is_legal(state, row, vm, pm, variant):
                return True
            if unconstrained and has_room(alloc, row, shape, pm, variant):
                n_elsewhere -= 1
    return n_elsewhere > 0


@kernel
def placement_mask(state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal placements of each row's chosen slot (`slots`, [B]) into `out`, [B, N * V]."""
    alloc = state.alloc
    max_variants = alloc.demand.shape[2]
    stop_slot = state.movable.shape[1]

    for row in range(lo, hi):
        vm = slots[row]
        if vm == stop_slot:
            out[row, 0] = True
            continue
        if vm < 0 or vm >= alloc.n_items[row]:
            continue

        n_variants = alloc.n_variants[row, alloc.shape_of[row, vm]]
        for pm in range(alloc.n_bins[row]):
            for variant in range(n_variants):
                out[row, pm * max_variants + variant] = is_legal(state, row, vm, pm, variant)


# Taking a step


@kernel
def step(weights: CompiledObjective, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Carry out one action in each of the rows `lo` to `hi - 1`.

    The reward is the number of chunks gained, minus the price of the migration. An illegal action uses up the step and
    is penalised like the loss of one chunk.

    Args:
        weights: the objective, its goal and the price of a migration.
        state: the episodes, modified in place.
        actions: (VM, machine * V + variant) for each row, [B, 2]. The action (M, 0) ends the episode.
        out: receives the results.
        lo: the first row.
        hi: one past the last row.
    """
    max_variants = state.alloc.demand.shape[2]
    stop_slot = state.movable.shape[1]

    for row in range(lo, hi):
        vm = actions[row, 0]
        placement = actions[row, 1]
        pm = placement // max_variants
        variant = placement % max_variants

        state.steps_left[row] -= 1
        out.rewards[row] = 0.0
        out.terminated[row] = state.steps_left[row] <= 0
        out.truncated[row] = False
        out.illegal[row] = False

        if vm == stop_slot and placement == 0:
            out.terminated[row] = True
            continue

        in_range = 0 <= vm < state.alloc.n_items[row] and placement >= 0 and pm < state.alloc.n_bins[row]
        if not in_range or not is_legal(state, row, vm, pm, variant):
            state.n_illegal[row] += 1
            out.illegal[row] = True
            out.rewards[row] = ILLEGAL_REWARD
            continue

        objective_before = state.objective[row]
        migrate(weights, state, row, vm, pm, variant)

        decrease = objective_before - state.objective[row]
        out.rewards[row] = migration_reward(weights, decrease, state.unit[row], state.cost[row, vm])
        if state.objective[row] <= weights.goal:
            out.terminated[row] = True


@kernel
def migrate(weights: CompiledObjective, state: State, row: int, vm: int, pm: int, variant: int) -> None:
    """Carry out a legal migration, and update the totals and the objective."""
    source = state.alloc.bin_of[row, vm]
    state.last_move[row, 0] = vm
    state.last_move[row, 1] = source
    state.last_move[row, 2] = state.alloc.variant_of[row, vm]

    # Take both machines out of the totals, move the VM, and count them again.
    _add_to_totals(weights, state, row, source, -1)
    if pm != source:
        _add_to_totals(weights, state, row, pm, -1)

    move(state.alloc, row, vm, pm, variant)
    count_member(state.constraints, row, vm, source, -1)
    count_member(state.constraints, row, vm, pm, 1)

    _add_to_totals(weights, state, row, source, 1)
    if pm != source:
        _add_to_totals(weights, state, row, pm, 1)
    _update_objective(state, row)

    state.n_moves[row] += 1
    state.changed[row, source] = True
    state.changed[row, pm] = True


@kernel
def _add_to_totals(weights: CompiledObjective, state: State, row: int, pm: int, sign: int) -> None:
    """Add an active machine to the totals of its row (`sign` 1), or subtract it (`sign` -1)."""
    alloc = state.alloc

    for term in range(weights.term_resource.size):
        state.n_chunks[row, term] += sign * count_chunks(
            weights, alloc, row, term, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT
        )
    for i in range(weights.load_rows.shape[0]):
        state.loads[row, i] += sign * machine_load(weights, alloc, row, i, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)
    if alloc.n_held[row, pm] == 0:
        state.n_emptied[row] += sign
    if weights.fill_weight:
        state.fill[row] += sign * fill_after(weights, state, row, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)

    for shape in range(state.n_room.shape[1]):
        for variant in range(alloc.n_variants[row, shape]):
            if has_room(alloc, row, shape, pm, variant):
                state.n_room[row, shape] += sign


@kernel
def _update_objective(state: State, row: int) -> None:
    """Compute the objective from the totals, rounding exactly as `objective.objective_from_totals` does."""
    objective = state.base[row] - state.emptied_value[row] * state.n_emptied[row]
    objective -= state.fill_value[row] * state.fill[row]
    for i in range(state.loads.shape[1]):
        objective += state.load_value[row, i] * state.loads[row, i]
    for term in range(state.n_chunks.shape[1]):
        objective -= state.chunk_value[row, term] * state.n_chunks[row, term]
    state.objective[row] = objective


# What one machine contributes to the objective. These functions can also look one move ahead without making it, which
# is how observations tell an agent what a move would gain.


@inlined
def machine_value(
    weights: CompiledObjective, state: State, row: int, pm: int, shape: int, leaving: int, arriving: int
) -> float:
    """Return how much an active machine would lower the objective after a hypothetical departure and arrival.

    Args:
        weights: the objective.
        state: the episodes, left unmodified.
        row: the episode.
        pm: the machine.
        shape: the shape of the VMs that leave and arrive.
        leaving: the variant of a VM that leaves the machine, or NO_VARIANT.
        arriving: the variant of a VM that arrives on it, or NO_VARIANT.
    """
    alloc = state.alloc

    value = 0.0
    for term in range(weights.term_resource.size):
        value += state.chunk_value[row, term] * count_chunks(weights, alloc, row, term, pm, shape, leaving, arriving)
    for i in range(weights.load_rows.shape[0]):
        value -= state.load_value[row, i] * machine_load(weights, alloc, row, i, pm, shape, leaving, arriving)
    if weights.fill_weight:
        value += state.fill_value[row] * fill_after(weights, state, row, pm, shape, leaving, arriving)

    n_held = alloc.n_held[row, pm]
    if arriving >= 0:
        n_held += 1
    if leaving >= 0:
        n_held -= 1
    if n_held == 0:
        value += state.emptied_value[row]
    return value


@inlined
def count_chunks(
    weights: CompiledObjective,
    alloc: ResourceState,
    row: int,
    term: int,
    pm: int,
    shape: int,
    leaving: int,
    arriving: int,
) -> int:
    """Return how many chunks of a term would fit on the machine. The change is described as for `machine_value`."""
    chunk = weights.term_chunk[term]
    nodes = weights.term_nodes[term]
    n_cells = 1 if nodes == ON_HOST else weights.n_cells

    total = 0
    max_per_cell = 0
    for cell in range(n_cells):
        resource = weights.term_resource[term] + cell * weights.n_cell_resources
        free = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
        if leaving >= 0:
            free += alloc.demand[row, shape, leaving, resource]
        if arriving >= 0:
            free -= alloc.demand[row, shape, arriving, resource]

        n_chunks = free // chunk if free > 0 else 0
        total += n_chunks
        max_per_cell = max(max_per_cell, n_chunks)

    if nodes == 2:  # the two halves of a chunk must lie on different cells
        return min(total // 2, total - max_per_cell)
    return total


@kernel
def machine_load(
    weights: CompiledObjective,
    alloc: ResourceState,
    row: int,
    index: int,
    pm: int,
    shape: int,
    leaving: int,
    arriving: int,
) -> np.int64:
    """Return the machine's load in one of the L balanced resources. The change is described as for `machine_value`."""
    capacity = 0
    used = 0
    for cell in range(weights.load_rows.shape[1]):
        resource = weights.load_rows[index, cell]
        if resource < 0:
            continue

        capacity += alloc.capacity[row, resource, pm]
        used += alloc.used[row, resource, pm]
        if leaving >= 0:
            used -= alloc.demand[row, shape, leaving, resource]
        if arriving >= 0:
            used += alloc.demand[row, shape, arriving, resource]

    return np.int64(LOAD_SCALE * used * used / capacity) if capacity > 0 else np.int64(0)


@kernel
def fill_after(
    weights: CompiledObjective, state: State, row: int, pm: int, shape: int, leaving: int, arriving: int
) -> int:
    """Return the machine's fill. The change is described as for `machine_value`."""
    alloc = state.alloc
    free = state.trial_free[row]
    for resource in range(free.size):
        free[resource] = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
        if leaving >= 0:
            free[resource] += alloc.demand[row, shape, leaving, resource]
        if arriving >= 0:
            free[resource] -= alloc.demand[row, shape, arriving, resource]
    return machine_fill(state.typical[row], free, weights.n_cells, weights.n_cell_resources)


# Invariants


def check(weights: CompiledObjective, state: State, row: int) -> None:
    """Raise ValueError if any incrementally updated value differs from its recomputed value."""
    n_vms = int(state.alloc.n_items[row])
    bin_of = state.alloc.bin_of[row, :n_vms]
    variant_of = state.alloc.variant_of[row, :n_vms]

    rebuilt = deepcopy(state)
    place_all(rebuilt.alloc, row, bin_of, variant_of)
    recount_members(rebuilt.constraints, row, bin_of)
    _recount_totals(rebuilt, weights, row)

    pairs: dict[str, tuple[Array, Array]] = {
        "group_count": (state.constraints.group_count, rebuilt.constraints.group_count),
        "n_room": (state.n_room, rebuilt.n_room),
        "n_chunks": (state.n_chunks, rebuilt.n_chunks),
        "n_emptied": (state.n_emptied, rebuilt.n_emptied),
        "loads": (state.loads, rebuilt.loads),
        "fill": (state.fill, rebuilt.fill),
        "objective": (state.objective, rebuilt.objective),
        "used": (state.alloc.used, rebuilt.alloc.used),
    }
    for name, (actual, expected) in pairs.items():
        if not np.array_equal(actual[row], expected[row]):
            raise ValueError(f"Row {row}: `{name}` differs from its recomputed value.")
