"""The legal migrations of a cluster's graph, without listing all pairs of a VM and a machine.

VMs of one shape that are permitted on the same machines share a menu of arrivals. Each excludes from it the place
where it is, and the machines that its anti-affinity groups rule out.

Axes: N machines, C classes of VMs, G groups, X memberships (VMs times groups per VM), Z scopes.
"""

from typing import Annotated, NamedTuple

from allocenv.core import BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.graph_writer import GraphWriter, add_option, add_pick, exclude, next_menu, placement_of
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.constraints import count_other_members
from allocenv.problems.vm.graph.survey import NONE, Survey
from allocenv.problems.vm.model import Dimensions, State, is_legal


@by_address
class Directory(NamedTuple):
    """Scratch space: the present shape's menus, and linked lists of each group's VMs and each domain's machines."""

    menu_start: Annotated[IntArray, "C"]  # or NONE
    menu_end: Annotated[IntArray, "C"]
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
        for vm_class in range(directory.menu_start.size):
            directory.menu_start[vm_class] = NONE

        vm = as_index(survey.first_vm[shape])
        while vm != NONE:
            if slot_mask[vm]:
                _add_moves_into_room(state, survey, directory, out, row, vm)
                _add_internal_moves(state, survey, out, row, vm)
            vm = as_index(survey.next_vm[vm])


@kernel
def _list_groups(state: State, directory: Directory, row: int) -> None:
    constraints = state.constraints
    groups_per_vm = constraints.group_of.shape[2]
    n_pms = state.alloc.n_bins[row]

    for group in range(directory.first_membership.size):
        directory.first_membership[group] = NONE
    for membership in range(state.alloc.n_items[row] * groups_per_vm):
        group = constraints.group_of[row, membership // groups_per_vm, membership % groups_per_vm]
        if group >= 0:
            directory.next_membership[membership] = directory.first_membership[group]
            directory.first_membership[group] = membership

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
def _add_moves_into_room(
    state: State, survey: Survey, directory: Directory, out: GraphWriter, row: int, vm: int
) -> None:
    """Add the VM's pick from the menu of its shape and class."""
    alloc = state.alloc
    vm_class = state.constraints.class_of[row, vm]
    n_variants = alloc.demand.shape[2]

    if directory.menu_start[vm_class] == NONE:
        directory.menu_start[vm_class] = next_menu(out)
        _add_menu(survey, state.constraints.allowed[row, vm_class], n_variants, out, alloc.shape_of[row, vm])
        directory.menu_end[vm_class] = next_menu(out)
    if directory.menu_start[vm_class] == directory.menu_end[vm_class]:
        return

    add_pick(out, vm, directory.menu_start[vm_class], survey.departure_node[vm])
    for group in state.constraints.group_of[row, vm]:
        if group >= 0:
            _exclude_full_domains(state, directory, out, row, vm, group)

    source = alloc.bin_of[row, vm]
    if directory.excluded_for[source] != vm:
        own_place = source * n_variants + alloc.variant_of[row, vm]
        _exclude_placements(directory, out, vm_class, own_place, own_place + 1)


@kernel
def _add_menu(survey: Survey, is_allowed: BoolArray, n_variants: int, out: GraphWriter, shape: int) -> None:
    """Add the shape's arrivals on the allowed machines, [N]. Their placements descend."""
    menu = next_menu(out)
    arrival = survey.first_arrival[shape]
    while arrival != NONE:
        pm = survey.arrival_pm[arrival]
        if is_allowed[pm]:
            placement = pm * n_variants + survey.variant[survey.arrival_form[arrival]]
            add_option(out, menu, placement, survey.arrival_node[arrival])
        arrival = survey.next_arrival[arrival]


@kernel
def _exclude_full_domains(state: State, directory: Directory, out: GraphWriter, row: int, vm: int, group: int) -> None:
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
                _exclude_placements(
                    directory, out, constraints.class_of[row, vm], pm * n_variants, (pm + 1) * n_variants
                )
            pm = directory.next_pm[scope, pm]


@kernel
def _exclude_placements(directory: Directory, out: GraphWriter, vm_class: int, first: int, end: int) -> None:
    """Exclude the options of the class's menu whose placements are from `first` to `end - 1`, found by bisection."""
    low = as_index(directory.menu_start[vm_class])
    high = as_index(directory.menu_end[vm_class])
    while low < high:
        middle = (low + high) // 2
        if placement_of(out, middle) >= end:
            low = middle + 1
        else:
            high = middle

    for option in range(low, directory.menu_end[vm_class]):
        if placement_of(out, option) < first:
            break
        exclude(out, option)


@kernel
def _add_internal_moves(state: State, survey: Survey, out: GraphWriter, row: int, vm: int) -> None:
    """Add the moves to other cells of the VM's machine that fit only because it leaves its own."""
    alloc = state.alloc
    pm = alloc.bin_of[row, vm]
    menu = next_menu(out)

    arrival = survey.first_internal[pm]
    while arrival != NONE:
        form = survey.arrival_form[arrival]
        if survey.shape[form] == alloc.shape_of[row, vm] and is_legal(state, row, vm, pm, survey.variant[form]):
            add_option(out, menu, pm * alloc.demand.shape[2] + survey.variant[form], survey.arrival_node[arrival])
        arrival = survey.next_arrival[arrival]

    if next_menu(out) > menu:
        add_pick(out, vm, menu, survey.departure_node[vm])
