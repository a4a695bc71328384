"""Looking a few moves ahead: what each VM's migration would gain now, and what it would make possible.

Most gains take several moves, and the first of them gains nothing. This module finds those first moves for any
objective, because it only asks what one machine would be worth (`model.machine_value`). `arrays.py` shows the
results to agents. All gains are in units of reward, such as chunks.

- The *price* of a VM is the gain of its arrival on the best other machine. It is usually zero or negative.
- A *bundle* is a VM and a few others of its machine that leave one after another, each at its price. Its gain per move
  shows a VM that frees a chunk together with others.
- The *offer* of a VM is the same gain without any prices: what it would be worth to find room for the VM.
- The *room made* by a VM is what another VM's offer would gain in the vacancy that it leaves, beyond what that VM can
  gain now. In a full cluster, nearly all progress begins with such a move.
- A *blocker* is a VM that would make room, but first needs room itself.

These are estimates. They respect capacities and permitted machines, but anti-affinity only on a VM's best target, and
the VMs of a bundle may count on the same target. Only the first MAX_KINDS kinds of VMs have a price.

Axes: B rows, M VMs, N machines, R resources and K kinds. VMs of one *kind* have the same shape and permitted machines.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM, ResourceState, fits, has_room
from allocenv.jit import by_address, inlined, kernel, separate
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import Constraints, permits
from allocenv.problems.vm.model import ANY_SHAPE, NO_VARIANT, Dimensions, State, machine_value
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective

MAX_BUNDLE_SIZE = 5
MIN_PARTNER_PRICE = -0.99  # a VM whose arrival costs a whole chunk joins no other VM's bundle
TOLERANCE = 1e-9  # smaller gains are rounding errors
VALUE_GRID = 2.0**36  # values are multiples of its inverse, so that equal gains are equal bit for bit

# These bound the time and the memory for clusters in which nearly every VM has a size of its own.
MAX_KINDS = 1_024
MAX_VACANCY_KINDS = 128  # the kinds for which room is made

# The cost of an update after one move, as charged to the counted clock
SECONDS_PER_VM = 1e-7
SECONDS_PER_PARTNER = 6e-7  # for each pair of VMs on one machine, and each cell
SECONDS_PER_ARRIVAL = 9e-9  # for each VM of one machine, each variant of each shape, and each cell
FILL_SLOWDOWN = 6.0  # of these two, because the value of a machine then depends on all typical pods

IMPOSSIBLE = -np.inf  # the gain of a move for which there is no room
NO_KIND = -1
NO_PM = -1


@by_address
class Outlook(NamedTuple):
    """The gains that lie ahead in B episodes."""

    # Constant during an episode. The kinds of waiting VMs come first, then the others by their number of VMs.
    kind_of: Annotated[IntArray, "B M"]  # or NO_KIND
    example_vm: Annotated[IntArray, "B K"]
    n_kinds: Annotated[IntArray, "B"]

    # These depend on one machine only.
    value: Annotated[Array, "B N"]  # see `value_after`
    arrival_gain: Annotated[Array, "B K N"]  # of the kind's best variant on the machine
    vacancy_gain: Annotated[Array, "B J M"]  # the same for the first J kinds, on the VM's machine once it has left
    leave_gain: Annotated[Array, "B M"]
    switch_gain: Annotated[Array, "B M"]  # of the best move to other cells of the same machine
    offer: Annotated[Array, "B M"]

    # These depend on the whole cluster.
    price: Annotated[Array, "B M"]
    bundle_gain: Annotated[Array, "B M"]  # per move
    bundle_size: Annotated[IntArray, "B M"]
    room_made: Annotated[Array, "B M"]
    room_for_blocker: Annotated[Array, "B M"]  # the same for the offers of blockers
    best_offer: Annotated[Array, "B K"]  # among the VMs of the kind that have yet to migrate

    # Scratch space
    leaders: Annotated[Array, "B K 2"]  # the best value of each kind, and the best on any other machine
    leading_pm: Annotated[IntArray, "B K"]
    partners: Annotated[IntArray, "B M"]  # the VMs of one machine that may join a bundle
    saved_used: Annotated[IntArray, "B R"]
    is_repriced: Annotated[BoolArray, "B N"]


def allocate_outlook(n_rows: int, dims: Dimensions) -> Outlook:
    """Return an outlook with room for `n_rows` episodes."""
    n_kinds = min(dims.shapes * dims.classes, dims.vms, MAX_KINDS)
    n_vacancy_kinds = min(n_kinds, MAX_VACANCY_KINDS)
    return allocate_arrays(Outlook, B=n_rows, M=dims.vms, N=dims.pms, R=dims.resources, K=n_kinds, J=n_vacancy_kinds)


def reset_outlook(outlook: Outlook, row: int, cluster: Cluster) -> None:
    """Sort the cluster's movable VMs into kinds. `update_outlook` computes the rest."""
    vms = np.flatnonzero(cluster.can_move)
    keys = cluster.shape_of[vms].astype(np.int64) * len(cluster.allowed) + cluster.class_of[vms]
    _, first, labels = np.unique(keys, return_index=True, return_inverse=True)

    weights = np.where(waiting_mask(cluster)[vms], cluster.n_vms, 1)
    kept_labels = np.argsort(-np.bincount(labels, weights), kind="stable")[:MAX_KINDS]
    kind_of_label = np.full(len(first), NO_KIND)
    kind_of_label[kept_labels] = np.arange(len(kept_labels))

    outlook.kind_of[row] = NO_KIND
    outlook.kind_of[row, vms] = kind_of_label[labels]
    outlook.example_vm[row, : len(kept_labels)] = vms[first[kept_labels]]
    outlook.n_kinds[row] = len(kept_labels)


def update_seconds(weights: CompiledObjective, cluster: Cluster) -> float:
    """Return about how long it takes to make a move and observe its result."""
    vms_per_pm = cluster.n_vms / max(cluster.n_pms, 1)
    seconds_per_cell = vms_per_pm * (SECONDS_PER_PARTNER * vms_per_pm + SECONDS_PER_ARRIVAL * cluster.n_variants.sum())
    slowdown = FILL_SLOWDOWN if weights.fill_weight else 1.0
    return float(SECONDS_PER_VM * cluster.n_vms + slowdown * max(cluster.n_cells, 1) * seconds_per_cell)


@kernel
def update_outlook(weights: CompiledObjective, state: State, outlook: Outlook, row: int) -> None:
    """Bring the row up to date after the machines in `state.changed` have changed.

    Hypothetical departures are made in `state.alloc`, and undone before this returns.
    """
    alloc = state.alloc

    for pm in range(alloc.n_bins[row]):
        if state.changed[row, pm]:
            _examine_machine(weights, state, outlook, row, pm)
    _update_prices(alloc, state.constraints, outlook, row)

    for pm in range(alloc.n_bins[row]):
        if state.changed[row, pm] or outlook.is_repriced[row, pm]:
            _update_bundles(weights, state, outlook, row, pm)
    _update_room_made(state, outlook, row)


@inlined
def has_migrated(state: State, row: int, vm: int) -> bool:
    """Return whether the VM is away from where it started."""
    is_on_other_pm = state.alloc.bin_of[row, vm] != state.home_bin[row, vm]
    is_away: bool = is_on_other_pm | (state.alloc.variant_of[row, vm] != state.home_variant[row, vm])
    return is_away


@inlined
def shares_cell(weights: CompiledObjective, alloc: ResourceState, row: int, vm: int, shape: int, variant: int) -> bool:
    """Return whether the VM takes a cell that a VM of the shape would take as `variant` on the same machine."""
    own_shape = alloc.shape_of[row, vm]
    own_variant = alloc.variant_of[row, vm]

    for resource in range(weights.n_cells * weights.n_cell_resources):
        if alloc.demand[row, shape, variant, resource] > 0 and alloc.demand[row, own_shape, own_variant, resource] > 0:
            return True
    return False


# Single moves


@inlined
def value_after(
    weights: CompiledObjective, state: State, row: int, pm: int, shape: int, leaving: int, arriving: int
) -> float:
    """Return `machine_value` in units of reward."""
    value = machine_value(weights, state, row, pm, shape, leaving, arriving) / state.unit[row]
    rounded_value: float = np.rint(value * VALUE_GRID) / VALUE_GRID
    return rounded_value


@separate
def _examine_machine(weights: CompiledObjective, state: State, outlook: Outlook, row: int, pm: int) -> None:
    """Update the gains of arrivals on the machine, and those of its VMs' single moves."""
    alloc = state.alloc
    value = _find_arrival_gains(weights, state, outlook, row, pm, outlook.arrival_gain[row, :, pm])
    outlook.value[row, pm] = value

    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        _release(alloc, row, vm, 1)
        value_without = _find_arrival_gains(weights, state, outlook, row, pm, outlook.vacancy_gain[row, :, vm])
        _release(alloc, row, vm, -1)

        outlook.leave_gain[row, vm] = value_without - value if state.active[row, pm] else 0.0
        outlook.switch_gain[row, vm] = _best_switch(weights, state, row, vm) - value
        vm = alloc.next_held[row, vm]


@inlined
def _find_arrival_gains(
    weights: CompiledObjective, state: State, outlook: Outlook, row: int, pm: int, out: Array
) -> float:
    """Write the gain of an arrival on the machine for as many kinds as `out` holds, and return the machine's value."""
    alloc = state.alloc
    constraints = state.constraints
    value = value_after(weights, state, row, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)

    for kind in range(min(outlook.n_kinds[row], len(out))):
        vm = outlook.example_vm[row, kind]
        shape = alloc.shape_of[row, vm]
        out[kind] = IMPOSSIBLE

        # All variants take the same host-level resources, and in a full cluster these rule out most kinds.
        may_fit = constraints.allowed[row, constraints.class_of[row, vm], pm]
        for resource in range(weights.n_cells * weights.n_cell_resources, alloc.used.shape[1]):
            free = max(alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm], 0)
            may_fit &= alloc.demand[row, shape, 0, resource] <= free
        if not may_fit:
            continue

        for variant in range(alloc.n_variants[row, shape]):
            if has_room(alloc, row, shape, pm, variant):
                out[kind] = max(out[kind], value_after(weights, state, row, pm, shape, NO_VARIANT, variant) - value)
    return value


@kernel
def _best_switch(weights: CompiledObjective, state: State, row: int, vm: int) -> float:
    """Return the highest value of the VM's machine with the VM on other cells, or IMPOSSIBLE."""
    alloc = state.alloc
    pm = alloc.bin_of[row, vm]
    shape = alloc.shape_of[row, vm]
    current = alloc.variant_of[row, vm]

    best_value = IMPOSSIBLE
    if state.movable[row, vm] and state.constraints.allowed[row, state.constraints.class_of[row, vm], pm]:
        for variant in range(alloc.n_variants[row, shape]):
            if variant != current and fits(alloc, row, vm, pm, variant):
                best_value = max(best_value, value_after(weights, state, row, pm, shape, current, variant))
    return best_value


@kernel
def _update_prices(alloc: ResourceState, constraints: Constraints, outlook: Outlook, row: int) -> None:
    """Update the price of every VM, and mark the machines on which one has changed."""
    _clear_leaders(outlook, row)
    for kind in range(outlook.n_kinds[row]):
        for pm in range(alloc.n_bins[row]):
            _enter_leaders(outlook, row, kind, pm, outlook.arrival_gain[row, kind, pm])

    for vm in range(alloc.n_items[row]):
        pm = alloc.bin_of[row, vm]
        kind = outlook.kind_of[row, vm]
        price = IMPOSSIBLE
        if kind != NO_KIND and outlook.leading_pm[row, kind] != NO_PM:
            best_pm = outlook.leading_pm[row, kind]
            is_permitted = permits(constraints, row, vm, pm, best_pm)
            price = _best_elsewhere(outlook, row, kind, pm if is_permitted else best_pm)

        if price != outlook.price[row, vm]:
            outlook.price[row, vm] = price
            outlook.is_repriced[row, pm] = True


# Bundles


@separate
def _update_bundles(weights: CompiledObjective, state: State, outlook: Outlook, row: int, pm: int) -> None:
    """Update the bundles of the machine's VMs, and their offers if the machine itself has changed."""
    outlook.is_repriced[row, pm] = False
    partners = outlook.partners[row, : _list_partners(weights, state, outlook, row, pm)]

    vm = state.alloc.first_held[row, pm]
    while vm != NO_ITEM:
        gain, size = _best_bundle(weights, state, outlook, row, vm, partners, True)
        outlook.bundle_gain[row, vm] = gain
        outlook.bundle_size[row, vm] = size

        if state.changed[row, pm]:
            outlook.offer[row, vm], _ = _best_bundle(weights, state, outlook, row, vm, partners, False)
        vm = state.alloc.next_held[row, vm]


@kernel
def _list_partners(weights: CompiledObjective, state: State, outlook: Outlook, row: int, pm: int) -> int:
    """Write the machine's VMs that have yet to migrate into `partners`, largest first, and return their number."""
    alloc = state.alloc
    partners = outlook.partners[row]
    resource = weights.term_resource[0]
    n_partners = 0

    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        if outlook.kind_of[row, vm] != NO_KIND and not has_migrated(state, row, vm):
            key = _sort_key(alloc, outlook.kind_of, resource, row, vm)
            position = n_partners
            while position > 0 and _sort_key(alloc, outlook.kind_of, resource, row, partners[position - 1]) < key:
                partners[position] = partners[position - 1]
                position -= 1
            partners[position] = vm
            n_partners += 1
        vm = alloc.next_held[row, vm]
    return n_partners


@kernel
def _sort_key(alloc: ResourceState, kind_of: IntArray, resource: int, row: int, vm: int) -> int:
    """Return a number that grows with the VM's size, and is equal only for interchangeable VMs of one machine."""
    size = np.int64(alloc.demand[row, alloc.shape_of[row, vm], 0, resource])
    key: int = (size * MAX_KINDS + kind_of[row, vm]) * alloc.demand.shape[2] + alloc.variant_of[row, vm]
    return key


@kernel
def _best_bundle(
    weights: CompiledObjective,
    state: State,
    outlook: Outlook,
    row: int,
    vm: int,
    partners: IntArray,
    with_prices: bool,
) -> tuple[float, int]:
    """Return the best gain per move of a bundle that starts with the VM, and the size of that bundle.

    The partners on the VM's own cells follow it first, and then the others. A bundle of several VMs must gain, and
    counts for no more than it would lose if this VM stayed.
    """
    alloc = state.alloc
    pm = alloc.bin_of[row, vm]
    shape = alloc.shape_of[row, vm]
    variant = alloc.variant_of[row, vm]

    own_price = _price_of_leaving_cell(outlook, row, vm) if with_prices else 0.0
    if not state.movable[row, vm] or own_price == IMPOSSIBLE:
        return IMPOSSIBLE, 0
    best_gain = outlook.leave_gain[row, vm] + own_price
    best_size = 1

    n_held = alloc.n_held[row, pm]
    for resource in range(alloc.used.shape[1]):
        outlook.saved_used[row, resource] = alloc.used[row, resource, pm]

    _release(alloc, row, vm, 1)
    size = 1
    partner_prices = 0.0
    for on_same_cell in (True, False):
        for partner in partners:
            if size == MAX_BUNDLE_SIZE:
                break
            if partner == vm or shares_cell(weights, alloc, row, partner, shape, variant) != on_same_cell:
                continue

            if with_prices:
                price = _price_of_leaving_cell(outlook, row, partner) if on_same_cell else outlook.price[row, partner]
                if price < MIN_PARTNER_PRICE:
                    continue
                partner_prices += price
            _release(alloc, row, partner, 1)
            size += 1

            value = value_after(weights, state, row, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)
            gain = (value - outlook.value[row, pm] + partner_prices + own_price) / size
            gain_to_beat = max(best_gain, 0.0) + TOLERANCE
            if gain > gain_to_beat:
                value_if_it_stays = value_after(weights, state, row, pm, shape, NO_VARIANT, variant)
                gain = min(gain, (value - value_if_it_stays + own_price) / size)
            if gain > gain_to_beat:
                best_gain = gain
                best_size = size

    alloc.n_held[row, pm] = n_held
    for resource in range(alloc.used.shape[1]):
        alloc.used[row, resource, pm] = outlook.saved_used[row, resource]
    return best_gain, best_size


@inlined
def _price_of_leaving_cell(outlook: Outlook, row: int, vm: int) -> float:
    """Return the VM's price if other cells of its own machine count as targets too."""
    price: float = max(outlook.price[row, vm], outlook.switch_gain[row, vm] - outlook.leave_gain[row, vm])
    return price


@inlined
def _release(alloc: ResourceState, row: int, vm: int, sign: int) -> None:
    """Give the VM's resources back to its machine (`sign` 1), or undo that (`sign` -1). It stays in the list."""
    pm = alloc.bin_of[row, vm]
    shape = alloc.shape_of[row, vm]
    variant = alloc.variant_of[row, vm]

    alloc.n_held[row, pm] -= sign
    for resource in range(alloc.used.shape[1]):
        alloc.used[row, resource, pm] -= sign * alloc.demand[row, shape, variant, resource]


# Making room


@kernel
def _update_room_made(state: State, outlook: Outlook, row: int) -> None:
    """Update `best_offer`, `room_made` and `room_for_blocker`."""
    alloc = state.alloc
    for kind in range(outlook.n_kinds[row]):
        outlook.best_offer[row, kind] = IMPOSSIBLE

    for for_blockers in (False, True):
        _clear_leaders(outlook, row)
        for vm in range(alloc.n_items[row]):
            kind = outlook.kind_of[row, vm]
            if kind == NO_KIND or has_migrated(state, row, vm):
                continue

            offer = outlook.offer[row, vm]
            outlook.best_offer[row, kind] = max(outlook.best_offer[row, kind], offer)
            if for_blockers:  # the gain then takes two moves
                room_made = outlook.room_made[row, vm]
                offer = (outlook.leave_gain[row, vm] + room_made) / 2 if room_made > 0 else 0.0

            # A VM that can gain already bids only the price that it would save.
            _enter_leaders(outlook, row, kind, alloc.bin_of[row, vm], min(offer, -outlook.price[row, vm]))

        out = outlook.room_for_blocker[row] if for_blockers else outlook.room_made[row]
        _fill_vacancies(alloc, outlook, row, out)


@kernel
def _fill_vacancies(alloc: ResourceState, outlook: Outlook, row: int, out: Array) -> None:
    """Write the best gain of a VM of another machine in each VM's vacancy, or 0. The leaders hold the VMs' bids."""
    for vm in range(alloc.n_items[row]):
        out[vm] = 0.0

    for kind in range(min(outlook.n_kinds[row], outlook.vacancy_gain.shape[1])):
        if outlook.leaders[row, kind, 0] <= TOLERANCE:
            continue
        for vm in range(alloc.n_items[row]):
            bid = _best_elsewhere(outlook, row, kind, alloc.bin_of[row, vm])
            gain = bid + outlook.vacancy_gain[row, kind, vm]
            if bid > TOLERANCE and gain > out[vm] + TOLERANCE:
                out[vm] = gain


# The best value of each kind on any machine but one


@kernel
def _clear_leaders(outlook: Outlook, row: int) -> None:
    for kind in range(outlook.n_kinds[row]):
        outlook.leaders[row, kind, 0] = IMPOSSIBLE
        outlook.leaders[row, kind, 1] = IMPOSSIBLE
        outlook.leading_pm[row, kind] = NO_PM


@kernel
def _enter_leaders(outlook: Outlook, row: int, kind: int, pm: int, value: float) -> None:
    best = outlook.leaders[row, kind, 0]
    if pm != outlook.leading_pm[row, kind]:
        outlook.leaders[row, kind, 1] = max(outlook.leaders[row, kind, 1], min(value, best))
    if value > best:
        outlook.leaders[row, kind, 0] = value
        outlook.leading_pm[row, kind] = pm


@kernel
def _best_elsewhere(outlook: Outlook, row: int, kind: int, pm: int) -> float:
    value: float = outlook.leaders[row, kind, int(pm == outlook.leading_pm[row, kind])]
    return value
