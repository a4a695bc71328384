"""The legal migrations of a cluster's graph, without listing all pairs of a VM and a machine.

VMs of one shape that are permitted on the same machines share a menu of arrivals. Each excludes from it the place
where it is, and the machines that its anti-affinity groups rule out. A large group would rule out many machines for
many VMs, so its members share a menu without them.

Axes: N machines, C classes of VMs, G groups, X memberships (VMs times groups per VM), Z scopes.
"""

from typing import Annotated, NamedTuple

from allocenv.core import BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.graph.graph_writer import GraphWriter, add_option, add_pick, exclude, next_menu, placement_of
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.constraints import HOST, count_other_members
from allocenv.problems.vm.model import Dimensions, State, is_legal
from allocenv.problems.vm.observation.graph.survey import NONE, Survey

LARGE_GROUP = 16  # members


@by_address
class Directory(NamedTuple):
    """Scratch space: the present shape's menus, and linked lists of each group's VMs and each domain's machines."""

    menu_start: Annotated[IntArray, "C+G"]  # by owner, which is a class or a large group; or NONE
    menu_end: Annotated[IntArray, "C+G"]
    n_members: Annotated[IntArray, "G"]
    first_membership: Annotated[IntArray, "G"]
    next_membership: Annotated[IntArray, "X"]
    first_pm: Annotated[IntArray, "Z N"]
    next_pm: Annotated[IntArray, "Z N"]
    excluded_for: Annotated[IntArray, "N"]  # the latest VM that the machine was ruled out for


def allocate_directory(dims: Dimensions) -> Directory:
    """Return a directory with room for any cluster of these dimensions."""
    n_memberships = dims.vms * dims.groups_per_vm
    return allocate_arrays(Directory, N=dims.pms, C=dims.classes, G=dims.groups, X=n_memberships, Z=dims.scopes)


@kernel
def add_migrations(
    state: State, survey: Survey, directory: Directory, slot_mask: BoolArray, out: GraphWriter, row: int
) -> None:
    """Add the decisions of the VMs in `slot_mask`, [M + 1], once all half-moves have been added."""
    _list_groups(state, directory, row)

    for shape in range(survey.first_vm.size):
        for owner in range(directory.menu_start.size):
            directory.menu_start[owner] = NONE

        vm = as_index(survey.first_vm[shape])
        while vm != NONE:
            if slot_mask[vm]:
                large_group = _large_group(state, directory, row, vm)
                _add_shared_moves(state, survey, directory, out, row, vm, large_group)
                _add_internal_moves(state, survey, out, row, vm, large_group)
            vm = as_index(survey.next_vm[vm])


@kernel
def _list_groups(state: State, directory: Directory, row: int) -> None:
    constraints = state.constraints
    groups_per_vm = constraints.group_of.shape[2]
    n_pms = state.alloc.n_bins[row]

    for group in range(directory.first_membership.size):
        directory.first_membership[group] = NONE
        directory.n_members[group] = 0
    for membership in range(state.alloc.n_items[row] * groups_per_vm):
        group = constraints.group_of[row, membership // groups_per_vm, membership % groups_per_vm]
        if group >= 0:
            directory.next_membership[membership] = directory.first_membership[group]
            directory.first_membership[group] = membership
            directory.n_members[group] += 1

    for scope in range(directory.first_pm.shape[0]):
        for domain in range(directory.first_pm.shape[1]):
            directory.first_pm[scope, domain] = NONE
        for pm in range(n_pms):
            domain = constraints.domain_of[row, scope, pm]
            directory.next_pm[scope, pm] = directory.first_pm[scope, domain]
            directory.first_pm[scope, domain] = pm

    for pm in range(n_pms):
        directory.excluded_for[pm] = NONE


@kernel
def _large_group(state: State, directory: Directory, row: int, vm: int) -> int:
    """Return the group whose menu the VM shares, or NONE if it shares that of its class."""
    constraints = state.constraints
    if constraints.class_of[row, vm] != 0:
        return NONE

    for group in constraints.group_of[row, vm]:
        if group >= 0 and directory.n_members[group] >= LARGE_GROUP and constraints.group_scope[row, group] == HOST:
            return as_index(group)
    return NONE


@kernel
def _is_on_menu(state: State, row: int, vm: int, large_group: int, pm: int) -> bool:
    """Return whether the menu that the VM shares has the machine, if there is room on it."""
    constraints = state.constraints
    if large_group == NONE:
        return bool(constraints.allowed[row, constraints.class_of[row, vm], pm])

    n_members = count_other_members(constraints, row, large_group, UNPLACED, pm)
    return bool(constraints.allowed[row, 0, pm] and n_members < constraints.group_limit[row, large_group])


@kernel
def _add_shared_moves(
    state: State, survey: Survey, directory: Directory, out: GraphWriter, row: int, vm: int, large_group: int
) -> None:
    """Add the VM's pick from the menu that it shares, and first that menu if it is new."""
    alloc = state.alloc
    constraints = state.constraints
    owner = constraints.class_of[row, vm] if large_group == NONE else constraints.allowed.shape[1] + large_group

    if directory.menu_start[owner] == NONE:
        directory.menu_start[owner] = next_menu(out)
        _add_menu(state, survey, out, row, vm, large_group)
        directory.menu_end[owner] = next_menu(out)
    if directory.menu_start[owner] == directory.menu_end[owner]:
        return

    add_pick(out, vm, directory.menu_start[owner], survey.departure_node[vm])
    for group in constraints.group_of[row, vm]:
        if group >= 0 and group != large_group:
            _exclude_full_domains(state, directory, out, row, vm, group, owner)

    source = alloc.bin_of[row, vm]
    if directory.excluded_for[source] != vm:
        own_place = source * alloc.demand.shape[2] + alloc.variant_of[row, vm]
        _exclude_placements(directory, out, owner, own_place, own_place + 1)


@kernel
def _add_menu(state: State, survey: Survey, out: GraphWriter, row: int, vm: int, large_group: int) -> None:
    """Add the arrivals of the menu that the VM shares. Their placements descend."""
    n_variants = state.alloc.demand.shape[2]
    menu = next_menu(out)

    arrival = survey.first_arrival[state.alloc.shape_of[row, vm]]
    while arrival != NONE:
        pm = survey.arrival_pm[arrival]
        if _is_on_menu(state, row, vm, large_group, pm):
            placement = pm * n_variants + survey.variant[survey.arrival_form[arrival]]
            add_option(out, menu, placement, survey.arrival_node[arrival])
        arrival = survey.next_arrival[arrival]


@kernel
def _exclude_full_domains(
    state: State, directory: Directory, out: GraphWriter, row: int, vm: int, group: int, owner: int
) -> None:
    """Exclude the machines where the group has no place for the VM. These share a domain with one of its members."""
    alloc = state.alloc
    constraints = state.constraints
    scope = constraints.group_scope[row, group]
    n_variants = alloc.demand.shape[2]

    membership = directory.first_membership[group]
    while membership != NONE:
        host = alloc.bin_of[row, membership // constraints.group_of.shape[2]]
        membership = directory.next_membership[membership]
        n_others = count_other_members(constraints, row, group, alloc.bin_of[row, vm], host)
        if n_others < constraints.group_limit[row, group]:
            continue

        pm = directory.first_pm[scope, constraints.domain_of[row, scope, host]]
        while pm != NONE:
            if directory.excluded_for[pm] != vm:
                directory.excluded_for[pm] = vm
                _exclude_placements(directory, out, owner, pm * n_variants, (pm + 1) * n_variants)
            pm = directory.next_pm[scope, pm]


@kernel
def _exclude_placements(directory: Directory, out: GraphWriter, owner: int, first: int, end: int) -> None:
    """Exclude the options of the owner's menu whose placements are from `first` to `end - 1`, found by bisection."""
    low = as_index(directory.menu_start[owner])
    high = as_index(directory.menu_end[owner])
    while low < high:
        middle = (low + high) // 2
        if placement_of(out, middle) >= end:
            low = middle + 1
        else:
            high = middle

    for option in range(low, directory.menu_end[owner]):
        if placement_of(out, option) < first:
            break
        exclude(out, option)


@kernel
def _add_internal_moves(state: State, survey: Survey, out: GraphWriter, row: int, vm: int, large_group: int) -> None:
    """Add the moves to other cells of the VM's machine that are legal only because the VM is there already."""
    alloc = state.alloc
    pm = alloc.bin_of[row, vm]
    is_on_menu = _is_on_menu(state, row, vm, large_group, pm)
    menu = next_menu(out)

    for arrival in range(survey.machine_arrivals[pm, 0], survey.machine_arrivals[pm, 1]):
        form = survey.arrival_form[arrival]
        is_missing = survey.shape[form] == alloc.shape_of[row, vm] and (survey.is_internal[arrival] or not is_on_menu)
        if is_missing and is_legal(state, row, vm, pm, survey.variant[form]):
            add_option(out, menu, pm * alloc.demand.shape[2] + survey.variant[form], survey.arrival_node[arrival])

    if next_menu(out) > menu:
        add_pick(out, vm, menu, survey.departure_node[vm])
