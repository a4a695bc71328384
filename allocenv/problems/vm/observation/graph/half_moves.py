"""The nodes of a cluster's graph, and the edges between them. Each observation then gives them its own features."""

from allocenv.core.graph.graph import NO_NODE, NO_SLOT
from allocenv.core.graph.graph_writer import GraphWriter, add_edge, add_node, add_option, add_pick, next_menu
from allocenv.core.observation import NO_BIN
from allocenv.core.resource_state import NO_ITEM, fits
from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation.arrays import ChunkUnit
from allocenv.problems.vm.observation.graph.schema import (
    ARRIVAL,
    CELL,
    DEPARTURE,
    HALF_MOVE,
    KIND,
    ON_CELL,
    OWN_CELL,
    OWN_KIND,
    PARTNER,
)
from allocenv.problems.vm.observation.graph.survey import NONE, Survey, form_of, main_resource, may_move, survey_machine


@kernel
def add_kinds(survey: Survey, out: GraphWriter) -> None:
    """Add the two kinds of each shape in the surveyed cluster."""
    for shape in range(survey.n_of_shape.size):
        if survey.n_of_shape[shape] > 0:
            survey.kind_node[shape] = add_node(out, KIND, NO_SLOT, NO_BIN, 0.0)
            add_node(out, KIND, NO_SLOT, NO_BIN, 0.0)


@kernel
def add_machine(
    chunk_unit: ChunkUnit,
    move_price: float,
    merges_vms: bool,
    state: State,
    survey: Survey,
    out: GraphWriter,
    row: int,
    pm: int,
) -> None:
    """Survey a machine, and add its cells, its departures and its arrivals.

    With `merges_vms`, the VMs of one form and price share a departure, although their constraints may differ.
    """
    survey_machine(chunk_unit, state, survey, row, pm)
    for cell in range(chunk_unit.n_cells):
        has_cell = state.alloc.capacity[row, main_resource(chunk_unit, cell), pm] > 0
        survey.cell_node[cell] = add_node(out, CELL, NO_SLOT, pm, 0.0) if has_cell else NONE

    survey.n_departures[0] = 0
    _add_departures(move_price, merges_vms, state, survey, out, row, pm)

    survey.machine_arrivals[pm, 0] = survey.n_arrivals[0]
    _add_arrivals(state, survey, out, row, pm)
    survey.machine_arrivals[pm, 1] = survey.n_arrivals[0]


@kernel
def add_stop(out: GraphWriter, stop_slot: int) -> int:
    """Add the decision to stop, and return its node."""
    node = add_node(out, HALF_MOVE, NO_SLOT, NO_BIN, 0.0)

    menu = next_menu(out)
    add_option(out, menu, 0, node)
    add_pick(out, stop_slot, menu, NO_NODE)
    return node


@inlined
def internal_mover(state: State, survey: Survey, row: int, pm: int, form: int) -> int:
    """Return a VM of the surveyed machine that could change to the form with the room that it frees itself; or NONE."""
    shape = survey.shape[form]
    for other in range(survey.first_form[shape], survey.first_form[shape] + state.alloc.n_variants[row, shape]):
        vm = survey.holder[other]
        if other != form and vm != NONE and fits(state.alloc, row, vm, pm, survey.variant[form]):
            return as_index(vm)
    return NONE


@kernel
def _add_departures(
    move_price: float, merges_vms: bool, state: State, survey: Survey, out: GraphWriter, row: int, pm: int
) -> None:
    vm = as_index(state.alloc.first_held[row, pm])
    while vm != NO_ITEM:
        if may_move(state, row, vm):
            form = form_of(state, survey, row, vm)
            equal = survey.holder[form]

            if merges_vms and equal != NONE and move_price * state.cost[row, vm] == move_price * state.cost[row, equal]:
                survey.departure_node[vm] = survey.departure_node[equal]
            else:
                survey.departure_node[vm] = _add_half_move(survey, out, pm, form, vm)
                survey.holder[form] = vm
                survey.departures[survey.n_departures[0]] = vm
                survey.n_departures[0] += 1
        vm = as_index(state.alloc.next_held[row, vm])


@kernel
def _add_arrivals(state: State, survey: Survey, out: GraphWriter, row: int, pm: int) -> None:
    for form in survey.candidates[: survey.n_candidates[0]]:
        shape = survey.shape[form]
        is_internal = not survey.has_room[form]
        if is_internal and (not survey.holds_shape[shape] or internal_mover(state, survey, row, pm, form) == NONE):
            continue

        arrival = survey.n_arrivals[0]
        survey.n_arrivals[0] += 1
        survey.arrival_node[arrival] = _add_half_move(survey, out, pm, form, as_index(NO_SLOT))
        survey.arrival_pm[arrival] = pm
        survey.arrival_form[arrival] = form
        survey.is_internal[arrival] = is_internal

        if not is_internal:
            survey.next_arrival[arrival] = survey.first_arrival[shape]
            survey.first_arrival[shape] = arrival


@kernel
def _add_half_move(survey: Survey, out: GraphWriter, pm: int, form: int, vm: int) -> int:
    """Add the departure of a VM, or with NO_SLOT the arrival of a form. Return its node."""
    direction = ARRIVAL if vm == NO_SLOT else DEPARTURE
    kind = survey.kind_node[survey.shape[form]]

    node = add_node(out, HALF_MOVE, vm, pm, 0.0)
    add_edge(out, OWN_KIND, node, kind + direction, 1.0, 0)
    add_edge(out, PARTNER, kind + 1 - direction, node, 1.0, 0)

    first_cell = survey.first_cell[form]
    last_cell = survey.last_cell[form]
    for cell in range(first_cell, last_cell + 1, max(last_cell - first_cell, 1)):
        if survey.size[form] > 0 and survey.cell_node[cell] != NONE:
            add_edge(out, OWN_CELL, node, survey.cell_node[cell], 1.0, 0)
            add_edge(out, ON_CELL, survey.cell_node[cell], node, 1.0, 0)
    return node
