"""What the kernels of the graph note about a cluster while they describe it.

A *form* is a shape in one of its variants. Only the shapes of VMs that may move have forms. A machine's *candidates*
are the forms that might fit once one of its VMs has left. They include all that occur in its half-moves and follow-ups.

Axes: M VMs, N machines, K cells of a machine, R resources, S shapes, Q forms, H half-moves, Z size classes.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.model import Dimensions, State
from allocenv.problems.vm.observation.arrays import ChunkUnit
from allocenv.problems.vm.observation.graph.schema import ARRIVAL, DEPARTURE, REMAINDER_STEPS
from allocenv.problems.vm.observation.look_ahead import has_migrated

NONE = -1  # ends a linked list
CELL_BITS = 62
ANY_CELL = 1 << CELL_BITS
MAX_MEAN_SIZE = 2.0  # chunks

# With more shapes, only the commonest of each size class may arrive in a follow-up. Otherwise the follow-ups would grow
# with the square of the shapes. A class is half as wide as a step in the label of a follow-up.
MANY_SHAPES = 100
N_SIZE_CLASSES = 2 * REMAINDER_STEPS


@by_address
class Survey(NamedTuple):
    """Scratch space for one cluster at a time."""

    # The VMs that may move, as a linked list for each shape
    n_of_shape: Annotated[IntArray, "S"]
    first_vm: Annotated[IntArray, "S"]
    next_vm: Annotated[IntArray, "M"]
    may_follow: Annotated[BoolArray, "S"]  # whether its arrival counts as a follow-up
    commonest_shape: Annotated[IntArray, "Z"]  # or NONE
    mean_size: Annotated[Array, "1"]  # in chunks
    per_chunk: Annotated[Array, "R"]  # what a chunk's worth of average VMs takes of the resource; 0 for the main one

    # Forms
    n_forms: Annotated[LongArray, "1"]
    first_form: Annotated[IntArray, "S"]  # those of the other variants follow it
    shape: Annotated[IntArray, "Q"]
    variant: Annotated[IntArray, "Q"]
    size: Annotated[LongArray, "Q"]  # what it takes of the main resource on each of its cells
    odd_size: Annotated[LongArray, "Q"]  # modulo a chunk
    first_cell: Annotated[IntArray, "Q"]
    last_cell: Annotated[IntArray, "Q"]
    cells: Annotated[LongArray, "Q"]  # a bit for each
    n_resources: Annotated[IntArray, "Q"]
    resources: Annotated[IntArray, "Q R"]  # those that it takes
    amounts: Annotated[LongArray, "Q R"]  # of these

    # The present machine
    free: Annotated[LongArray, "R"]
    free_after: Annotated[LongArray, "R"]  # the present half-move
    remainder_after: Annotated[LongArray, "K"]
    cell_node: Annotated[IntArray, "K"]
    cell_load: Annotated[LongArray, "K"]
    cell_vms: Annotated[IntArray, "K"]
    holds_shape: Annotated[BoolArray, "S"]
    n_held: Annotated[IntArray, "Q"]
    holder: Annotated[IntArray, "Q"]  # one of these VMs, or NONE
    max_free: Annotated[LongArray, "R"]  # the most that is free after any one departure
    n_candidates: Annotated[LongArray, "1"]
    candidates: Annotated[LongArray, "Q"]
    triggers: Annotated[LongArray, "2 Q"]  # by direction and candidate: the cells on which a half-move can matter to it
    affected: Annotated[LongArray, "Q"]  # the candidates that the present half-move triggers
    has_room: Annotated[BoolArray, "Q"]  # by form, but valid only for candidates

    # The nodes. Those arrivals for which there is room form a linked list for each shape.
    kind_node: Annotated[IntArray, "S"]  # of its departures; that of its arrivals follows
    departure_node: Annotated[IntArray, "M"]
    n_departures: Annotated[LongArray, "1"]
    departures: Annotated[IntArray, "M"]  # of the present machine: one VM for each node
    n_arrivals: Annotated[LongArray, "1"]
    first_arrival: Annotated[IntArray, "S"]
    machine_arrivals: Annotated[IntArray, "N 2"]  # the first, and one past the last
    next_arrival: Annotated[IntArray, "H"]
    arrival_node: Annotated[IntArray, "H"]
    arrival_pm: Annotated[IntArray, "H"]
    arrival_form: Annotated[IntArray, "H"]
    is_internal: Annotated[BoolArray, "H"]  # it fits only if the VM leaves another cell of the same machine


def allocate_survey(dims: Dimensions, chunk_unit: ChunkUnit) -> Survey:
    """Return a survey with room for any cluster of these dimensions."""
    n_forms = dims.shapes * dims.variants
    sizes = {"M": dims.vms, "N": dims.pms, "K": chunk_unit.n_cells, "R": dims.resources, "S": dims.shapes}
    return allocate_arrays(Survey, **sizes, Q=n_forms, H=n_forms * dims.pms, Z=N_SIZE_CLASSES)


@inlined
def may_move(state: State, row: int, vm: int) -> bool:
    """Return whether an agent may move the VM, once there is room for it."""
    return bool(state.movable[row, vm]) and not has_migrated(state, row, vm)


@inlined
def main_resource(chunk_unit: ChunkUnit, cell: int) -> int:
    """Return the resource that chunks measure on a cell."""
    return chunk_unit.resource + cell * chunk_unit.stride


@inlined
def form_of(state: State, survey: Survey, row: int, vm: int) -> int:
    """Return the form of a VM that may move."""
    return as_index(survey.first_form[state.alloc.shape_of[row, vm]] + state.alloc.variant_of[row, vm])


@inlined
def form_fits(survey: Survey, form: int, free: LongArray) -> bool:
    """Return whether a form fits into a machine's free amounts, [R]."""
    for index in range(survey.n_resources[form]):
        if survey.amounts[form, index] > free[survey.resources[form, index]]:
            return False
    return True


@kernel
def survey_cluster(chunk_unit: ChunkUnit, state: State, survey: Survey, row: int) -> None:
    """List the VMs that may move and their forms, and measure the average one."""
    alloc = state.alloc
    survey.n_forms[0] = 0
    survey.n_arrivals[0] = 0
    for shape in range(survey.n_of_shape.size):
        survey.n_of_shape[shape] = 0
        survey.first_vm[shape] = NONE
        survey.first_arrival[shape] = NONE

    for vm in range(alloc.n_items[row]):
        if may_move(state, row, vm):
            shape = alloc.shape_of[row, vm]
            survey.n_of_shape[shape] += 1
            survey.next_vm[vm] = survey.first_vm[shape]
            survey.first_vm[shape] = vm

    for shape in range(survey.n_of_shape.size):
        survey.first_form[shape] = survey.n_forms[0]
        if survey.n_of_shape[shape] > 0:
            for variant in range(alloc.n_variants[row, shape]):
                _add_form(chunk_unit, survey, shape, variant, alloc.demand[row, shape, variant])

    _choose_followers(chunk_unit, survey)

    n_cells = _count_cells(chunk_unit, state, row)
    survey.mean_size[0] = min(
        _mean_demand(state, survey, row, chunk_unit.resource, n_cells) / chunk_unit.chunk, MAX_MEAN_SIZE
    )
    for resource in range(survey.per_chunk.size):
        survey.per_chunk[resource] = _mean_demand(state, survey, row, resource, n_cells) / survey.mean_size[0]
    for cell in range(chunk_unit.n_cells):
        survey.per_chunk[main_resource(chunk_unit, cell)] = 0.0


@kernel
def _add_form(chunk_unit: ChunkUnit, survey: Survey, shape: int, variant: int, demand: IntArray) -> None:
    form = survey.n_forms[0]
    survey.n_forms[0] += 1
    survey.shape[form] = shape
    survey.variant[form] = variant

    survey.cells[form] = 0
    survey.first_cell[form] = 0
    survey.last_cell[form] = 0
    for cell in range(chunk_unit.n_cells):
        if demand[main_resource(chunk_unit, cell)] > 0:
            if survey.cells[form] == 0:
                survey.first_cell[form] = cell
            survey.last_cell[form] = cell
            survey.cells[form] |= 1 << (cell % CELL_BITS)

    survey.size[form] = demand[main_resource(chunk_unit, survey.first_cell[form])]
    survey.odd_size[form] = survey.size[form] % chunk_unit.chunk

    survey.n_resources[form] = 0
    for resource in range(demand.size):
        if demand[resource] > 0:
            survey.resources[form, survey.n_resources[form]] = resource
            survey.amounts[form, survey.n_resources[form]] = demand[resource]
            survey.n_resources[form] += 1


@kernel
def _choose_followers(chunk_unit: ChunkUnit, survey: Survey) -> None:
    """Write `may_follow`. The classes divide the sizes modulo a chunk."""
    for size_class in range(N_SIZE_CLASSES):
        survey.commonest_shape[size_class] = NONE

    n_shapes = 0
    for shape in range(survey.n_of_shape.size):
        if survey.n_of_shape[shape] > 0:
            n_shapes += 1
            size_class = N_SIZE_CLASSES * survey.odd_size[survey.first_form[shape]] // chunk_unit.chunk
            rival = survey.commonest_shape[size_class]
            if rival == NONE or survey.n_of_shape[shape] > survey.n_of_shape[rival]:
                survey.commonest_shape[size_class] = shape

    for shape in range(survey.may_follow.size):
        survey.may_follow[shape] = n_shapes <= MANY_SHAPES
    for shape in survey.commonest_shape:
        if shape != NONE:
            survey.may_follow[shape] = True


@kernel
def _count_cells(chunk_unit: ChunkUnit, state: State, row: int) -> int:
    """Return the number of cells of the cluster's largest machine. The arrays may have room for more."""
    for cell in range(chunk_unit.n_cells - 1, 0, -1):
        for pm in range(state.alloc.n_bins[row]):
            if state.alloc.capacity[row, main_resource(chunk_unit, cell), pm] > 0:
                return cell + 1
    return 1


@kernel
def _mean_demand(state: State, survey: Survey, row: int, resource: int, n_cells: int) -> float:
    """Return the mean demand of the VMs that could take any of the resource on `n_cells` cells; 1 if there are none."""
    total = 0.0
    n_vms = 0
    for form in range(survey.n_forms[0]):
        shape = survey.shape[form]
        demand = state.alloc.demand[row, shape, survey.variant[form], resource]
        if demand > 0 and survey.last_cell[form] < n_cells:
            total += survey.n_of_shape[shape] * np.float64(demand)
            n_vms += survey.n_of_shape[shape]
    return total / n_vms if n_vms else 1.0


@kernel
def survey_machine(chunk_unit: ChunkUnit, state: State, survey: Survey, row: int, pm: int) -> None:
    """Note what a machine has free, which forms it holds, and its candidates."""
    alloc = state.alloc
    for resource in range(survey.free.size):
        survey.free[resource] = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
        survey.max_free[resource] = survey.free[resource]
    for cell in range(chunk_unit.n_cells):
        survey.cell_load[cell] = 0
        survey.cell_vms[cell] = 0
    for shape in range(survey.holds_shape.size):
        survey.holds_shape[shape] = False
    for form in range(survey.n_forms[0]):
        survey.n_held[form] = 0
        survey.holder[form] = NONE

    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        if may_move(state, row, vm):
            form = form_of(state, survey, row, vm)
            survey.holds_shape[survey.shape[form]] = True
            survey.n_held[form] += 1
            survey.cell_load[survey.first_cell[form]] += survey.size[form]
            survey.cell_vms[survey.first_cell[form]] += survey.size[form] > 0

            for index in range(survey.n_resources[form]):
                resource = survey.resources[form, index]
                free_after = max(survey.free[resource], 0) + survey.amounts[form, index]
                survey.max_free[resource] = max(survey.max_free[resource], free_after)
        vm = alloc.next_held[row, vm]

    _list_candidates(chunk_unit, survey)


@kernel
def _list_candidates(chunk_unit: ChunkUnit, survey: Survey) -> None:
    n_candidates = 0
    for form in range(survey.n_forms[0]):
        if not form_fits(survey, form, survey.max_free):
            continue

        cell = survey.first_cell[form]
        is_short = survey.size[form] > max(survey.free[main_resource(chunk_unit, cell)], 0)
        survey.has_room[form] = not is_short and form_fits(survey, form, survey.free)

        # Through the host's resources, a departure from other cells can make room for the form, and an arrival can take
        # it. The graph shows the latter only by the form's odd size.
        may_gain_room = not is_short and not survey.has_room[form]
        may_lose_room = survey.has_room[form] and survey.odd_size[form] > 0
        survey.triggers[DEPARTURE, n_candidates] = ANY_CELL if may_gain_room else survey.cells[form]
        survey.triggers[ARRIVAL, n_candidates] = ANY_CELL if may_lose_room else survey.cells[form]
        survey.candidates[n_candidates] = form
        n_candidates += 1
    survey.n_candidates[0] = n_candidates


@kernel
def narrow_candidates(survey: Survey) -> None:
    """Keep only the candidates that matter to arrivals: those that could arrive next, or whose shape is there."""
    n_kept = 0
    for index in range(survey.n_candidates[0]):
        form = survey.candidates[index]
        if survey.holds_shape[survey.shape[form]] or (survey.has_room[form] and survey.may_follow[survey.shape[form]]):
            survey.candidates[n_kept] = form
            survey.triggers[ARRIVAL, n_kept] = survey.triggers[ARRIVAL, index]
            n_kept += 1
    survey.n_candidates[0] = n_kept
