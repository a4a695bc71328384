"""Greedy search: repeat the best single move.

This is the usual baseline, `HA` in VMR2L (EuroSys 2025). VMs of one profile prefer the same machine. So the search
keeps the best machines for each profile and the gain of removing each VM, and updates only what a move has changed.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM, UNPLACED, has_room_in
from allocenv.core.solving import clock
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import HOST, permits
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    HOME_BIN,
    HOME_VARIANT,
    NEXT,
    PROFILE,
    SHAPE,
    VARIANT,
    Layout,
    build_layout,
)
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    N_MOVE_COLUMNS,
    NO_PM,
    SearchResult,
    apply_move,
    is_displaced,
    is_legal,
    is_permitted,
    leave_gain,
    machine_gain,
    move_gain,
    read_move,
    result_of,
    total_value,
    write_move,
)

# A move looks at each VM and, at worst, at each pair of a profile and a machine.
LOOKUPS_PER_SLICE = 20_000_000  # between two looks at the clock
SECONDS_PER_SLICE = 0.01  # of the counted clock


@by_address
class Profiles(NamedTuple):
    """The P profiles of the VMs; see `layout.PROFILE`."""

    profile_of: LongArray  # [M]  a contiguous copy of the layout's column, which is faster to scan
    example_vm: LongArray  # [P]
    in_rack_group: BoolArray  # [P]  the permitted machines then depend on the rack or zone that the VM is leaving


@by_address
class Gains(NamedTuple):
    """The cached gains of entering, leaving and switching cells, excluding move prices."""

    enter: Array  # [S, N]  the gain of entering the machine as the best variant; -inf if there is no room
    enter_variant: LongArray  # [S, N]
    leave: Array  # [M]  the gain of the VM leaving its machine
    switch: Array  # [M]  the gain of switching to the best other variant on the same machine; -inf if there is none
    switch_variant: LongArray  # [M]
    best_pm: LongArray  # [P]  the best machine to enter, or NO_PM
    second_pm: LongArray  # [P]  the second best, for VMs that are on the best one already
    max_enter: Array  # [P]  an upper bound on the gain of entering any machine


def greedy(cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float = np.inf) -> SearchResult:
    """Repeat the best legal move until none gains, the moves or the time are used up, or the goal is reached."""
    deadline = clock.now() + seconds
    layout = build_layout(cluster, weights)
    moves = greedy_moves(layout, max_moves, weights.goal, deadline=deadline)
    return result_of(layout, moves)


def greedy_moves(
    layout: Layout,
    max_moves: int,
    goal: float = -np.inf,
    initial_moves: LongArray | None = None,
    deadline: float = np.inf,
) -> IntArray:
    """Improve a layout in place as `greedy` does, and return the moves made, [n, 3].

    Args:
        layout: the placement to improve.
        max_moves: the maximum number of moves, excluding `initial_moves`.
        goal: the value of the objective at which to stop.
        initial_moves: moves to apply first, without a legality check, [m, 3].
        deadline: the time of the `clock` at which to stop. A small cluster is finished in any case.
    """
    if initial_moves is None:
        initial_moves = np.zeros((0, N_MOVE_COLUMNS), np.int64)
    profiles = _profiles_of(layout)
    gains = _allocate_gains(layout, len(profiles.example_vm))
    goal_value = (layout.base - goal) / layout.unit

    moves = np.empty((max_moves, N_MOVE_COLUMNS), np.int32)
    lookups_per_move = len(layout.vms) + len(profiles.example_vm) * len(layout.pms)
    moves_per_slice = LOOKUPS_PER_SLICE // (lookups_per_move + 1) + 1

    _prepare(layout, gains, profiles, initial_moves)
    n_moves = 0
    while True:
        slice_end = n_moves + moves_per_slice
        n_moves += _hill_climb(layout, gains, profiles, goal_value, moves[n_moves:slice_end])
        if n_moves < slice_end or clock.charge(SECONDS_PER_SLICE) >= deadline:
            return moves[:n_moves]


def _profiles_of(layout: Layout) -> Profiles:
    _, example_vm = np.unique(layout.vms[:, PROFILE], return_index=True)
    has_rack_scope = np.append(layout.constraints.group_scope[0] != HOST, False)  # NO_GROUP selects the last entry
    in_rack_group = has_rack_scope[layout.constraints.group_of[0, example_vm]].any(axis=1)
    return Profiles(layout.vms[:, PROFILE].copy(), example_vm, np.asarray(in_rack_group))


def _allocate_gains(layout: Layout, n_profiles: int) -> Gains:
    n_shapes = len(layout.demand)
    n_pms = len(layout.pms)
    n_vms = len(layout.vms)
    return Gains(
        enter=np.full((n_shapes, n_pms), -np.inf),
        enter_variant=np.zeros((n_shapes, n_pms), np.int64),
        leave=np.zeros(n_vms),
        switch=np.full(n_vms, -np.inf),
        switch_variant=np.zeros(n_vms, np.int64),
        best_pm=np.full(n_profiles, NO_PM, np.int64),
        second_pm=np.full(n_profiles, NO_PM, np.int64),
        max_enter=np.full(n_profiles, np.inf),
    )


@kernel
def _prepare(layout: Layout, gains: Gains, profiles: Profiles, initial_moves: LongArray) -> None:
    """Make the initial moves, and compute all gains."""
    for i in range(initial_moves.shape[0]):
        vm, pm, variant = read_move(initial_moves, i)
        apply_move(layout, vm, pm, variant)

    for pm in range(layout.pms.shape[0]):
        _refresh_machine(layout, gains, pm)
    for profile in range(profiles.example_vm.size):
        _find_best_pms(layout, gains, profile, profiles.example_vm[profile])


@kernel
def _hill_climb(layout: Layout, gains: Gains, profiles: Profiles, goal_value: float, moves: IntArray) -> int:
    """Fill `moves` with the best move of each turn, and return how many were made."""
    value, _ = total_value(layout)
    max_moves: int = moves.shape[0]
    for n_moves in range(max_moves):
        if value >= goal_value - EPSILON:
            return n_moves
        net_gain, vm, pm, variant = _best_move(layout, gains, profiles)
        if net_gain <= EPSILON:
            return n_moves

        source = layout.vms[vm, BIN]
        value += move_gain(layout, vm, pm, variant)
        apply_move(layout, vm, pm, variant)
        write_move(moves, n_moves, vm, pm, variant)

        _refresh_machine(layout, gains, source)
        _refresh_machine(layout, gains, pm)
        for profile in range(profiles.example_vm.size):
            _update_best_pms(layout, gains, profile, profiles.example_vm[profile], vm, source, pm)
    return max_moves


@kernel
def _best_move(layout: Layout, gains: Gains, profiles: Profiles) -> tuple[float, int, int, int]:
    """Return the largest gain minus price of a legal move, and its VM, machine and variant. It is 0 if none gains."""
    _bound_enter_gains(layout, gains, profiles)
    best = (0.0, NO_ITEM, NO_PM, NO_VARIANT)

    for vm in range(layout.vms.shape[0]):
        # Skip VMs that cannot beat the best move so far.
        profile = profiles.profile_of[vm]
        upper_bound = max(gains.leave[vm] + gains.max_enter[profile], gains.switch[vm]) + abs(layout.price[vm])
        if upper_bound <= best[0] or not layout.movable[vm]:
            continue

        source = layout.vms[vm, BIN]
        displaced = is_displaced(layout.vms, vm)
        price = 0.0 if displaced else layout.price[vm]

        # Other cells of the same machine. A negative price is a subsidy for leaving it; see `ruin_recreate.py`.
        net_gain = gains.switch[vm] - max(price, 0.0)
        if net_gain > best[0] and is_permitted(layout, vm, source):
            best = (net_gain, vm, source, gains.switch_variant[vm])

        # Another machine
        shape = layout.vms[vm, SHAPE]
        pm = _best_target(layout, gains, profiles, vm, price)
        if pm != NO_PM:
            net_gain = gains.leave[vm] + gains.enter[shape, pm] - price
            if net_gain > best[0]:
                best = (net_gain, vm, pm, gains.enter_variant[shape, pm])

        # Back home, which refunds the price
        home = layout.vms[vm, HOME_BIN]
        home_variant = layout.vms[vm, HOME_VARIANT]
        if displaced and is_legal(layout, vm, home, home_variant):
            net_gain = move_gain(layout, vm, home, home_variant) + layout.price[vm]
            if net_gain > best[0]:
                best = (net_gain, vm, home, home_variant)
    return best


@kernel
def _bound_enter_gains(layout: Layout, gains: Gains, profiles: Profiles) -> None:
    """Update `max_enter`."""
    for profile in range(profiles.example_vm.size):
        shape = layout.vms[profiles.example_vm[profile], SHAPE]
        if profiles.in_rack_group[profile]:
            gains.max_enter[profile] = np.inf
        elif gains.best_pm[profile] == NO_PM:
            gains.max_enter[profile] = -np.inf
        else:
            gains.max_enter[profile] = gains.enter[shape, gains.best_pm[profile]]


@kernel
def _best_target(layout: Layout, gains: Gains, profiles: Profiles, vm: int, price: float) -> int:
    """Return the best other machine for the VM, or NO_PM. Machines that gain nothing net of `price` may be ignored."""
    profile = profiles.profile_of[vm]
    source = layout.vms[vm, BIN]

    best_pm: int = gains.best_pm[profile]
    if best_pm == source:
        best_pm = gains.second_pm[profile]

    if profiles.in_rack_group[profile]:  # the profile's best machines may not hold for this VM
        best_pm = NO_PM
        best_gain = 0.0
        for pm in range(layout.pms.shape[0]):
            net_gain = gains.leave[vm] + gains.enter[layout.vms[vm, SHAPE], pm] - price
            if pm != source and net_gain > best_gain and is_permitted(layout, vm, pm):
                best_pm = pm
                best_gain = net_gain
    return best_pm


@kernel
def _refresh_machine(layout: Layout, gains: Gains, pm: int) -> None:
    """Recompute the gains of entering the machine, and those of its VMs."""
    if not layout.pms[pm, ACTIVE]:
        return

    # The best gain of each shape entering the machine
    for shape in range(gains.enter.shape[0]):
        gains.enter[shape, pm] = -np.inf
        for variant in range(layout.n_variants[shape]):
            if has_room_in(layout.free, layout.demand, pm, shape, NO_VARIANT, variant):
                gain = machine_gain(layout, pm, shape, NO_VARIANT, variant)
                if gain > gains.enter[shape, pm]:
                    gains.enter[shape, pm] = gain
                    gains.enter_variant[shape, pm] = variant

    # The gains of each of its VMs leaving, or switching to other cells
    vm = layout.pms[pm, FIRST]
    while vm != NO_ITEM:
        shape = layout.vms[vm, SHAPE]
        current = layout.vms[vm, VARIANT]
        gains.leave[vm] = leave_gain(layout, vm)

        gains.switch[vm] = -np.inf
        for variant in range(layout.n_variants[shape]):
            if variant != current and has_room_in(layout.free, layout.demand, pm, shape, current, variant):
                gain = machine_gain(layout, pm, shape, current, variant)
                if gain > gains.switch[vm]:
                    gains.switch[vm] = gain
                    gains.switch_variant[vm] = variant
        vm = layout.vms[vm, NEXT]


@kernel
def _find_best_pms(layout: Layout, gains: Gains, profile: int, example_vm: int) -> None:
    """Find the profile's two best machines from scratch."""
    shape = layout.vms[example_vm, SHAPE]
    best = NO_PM
    second = NO_PM

    for pm in range(layout.pms.shape[0]):
        gain = gains.enter[shape, pm]
        if gain == -np.inf or (second >= 0 and gain <= gains.enter[shape, second]):
            continue
        if not permits(layout.constraints, 0, example_vm, UNPLACED, pm):
            continue
        if best < 0 or gain > gains.enter[shape, best]:
            second = best
            best = pm
        else:
            second = pm

    gains.best_pm[profile] = best
    gains.second_pm[profile] = second


@kernel
def _update_best_pms(
    layout: Layout, gains: Gains, profile: int, example_vm: int, moved_vm: int, source: int, target: int
) -> None:
    """Update the profile's two best machines after a VM has moved from `source` to `target`."""
    is_stale = gains.best_pm[profile] in (source, target) or gains.second_pm[profile] in (source, target)
    if is_stale or _share_group(layout, example_vm, moved_vm):  # a group's count may have changed for whole racks
        _find_best_pms(layout, gains, profile, example_vm)
        return

    shape = layout.vms[example_vm, SHAPE]
    for pm in (source, target):
        if gains.enter[shape, pm] == -np.inf or not _is_better(gains, shape, pm, gains.second_pm[profile]):
            continue
        if not permits(layout.constraints, 0, example_vm, UNPLACED, pm):
            continue
        if _is_better(gains, shape, pm, gains.best_pm[profile]):
            gains.second_pm[profile] = gains.best_pm[profile]
            gains.best_pm[profile] = pm
        else:
            gains.second_pm[profile] = pm


@kernel
def _share_group(layout: Layout, vm: int, other_vm: int) -> bool:
    group_of = layout.constraints.group_of
    shared = False
    for i in range(group_of.shape[2]):
        for j in range(group_of.shape[2]):
            shared |= group_of[0, vm, i] >= 0 and group_of[0, vm, i] == group_of[0, other_vm, j]
    return shared


@kernel
def _is_better(gains: Gains, shape: int, pm: int, other_pm: int) -> bool:
    """Return whether entering `pm` gains more than entering `other_pm`. The lower index wins a tie."""
    if other_pm == NO_PM:
        return True
    gain: float = gains.enter[shape, pm]
    other_gain: float = gains.enter[shape, other_pm]
    return gain > other_gain or (gain == other_gain and pm < other_pm)
