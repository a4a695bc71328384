"""The nodes and edges of one machine: its cells, its departures and arrivals, and their follow-ups."""

import math

from allocenv.core import FloatArray, LongArray
from allocenv.core.graph.graph import NO_SLOT
from allocenv.core.graph.graph_writer import GraphWriter, add_edge, add_node
from allocenv.core.resource_state import NO_ITEM, fits
from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.graph.schema import (
    AMOUNT_CHUNKS,
    AMOUNT_IS_TIGHT,
    AMOUNT_OTHER_RESOURCE,
    AMOUNT_REMAINDER,
    AMOUNT_SECOND_REMAINDER,
    AMOUNT_VMS_TO_FILL,
    AMOUNT_VMS_TO_FREE,
    ARRIVAL,
    CELL,
    CELL_IS_TIGHT,
    CELL_REMAINDER,
    DEPARTURE,
    FOLLOW_UP,
    GAIN_COLUMNS,
    HALF_MOVE,
    MOVE_AFTER,
    MOVE_BEFORE,
    MOVE_CELL_LOAD,
    MOVE_EQUALS,
    MOVE_FEW_PARTNERS,
    MOVE_FEW_VMS,
    MOVE_GAINS,
    MOVE_IS_INTERNAL,
    MOVE_IS_WIDE,
    MOVE_ODD_SIZE,
    MOVE_OTHER_REMAINDERS,
    MOVE_OTHER_ROOM,
    MOVE_OTHER_SIZE,
    MOVE_PRICE,
    MOVE_SIGN,
    MOVE_SIZE,
    MOVE_WRAPS,
    ON_CELL,
    OWN_CELL,
    OWN_KIND,
    PARTNER,
    REMAINDER_STEPS,
    follow_up_label,
)
from allocenv.problems.vm.graph.survey import (
    ANY_CELL,
    CELL_BITS,
    NONE,
    Survey,
    form_fits,
    form_of,
    main_resource,
    may_move,
    narrow_candidates,
)
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation import Scale

MAX_AMOUNT = 4.0  # more average VMs, or more chunks' worth of another resource, make no difference


@kernel
def add_cells(scale: Scale, state: State, survey: Survey, out: GraphWriter, row: int, pm: int) -> None:
    """Add a node for each cell that the surveyed machine has."""
    for cell in range(scale.n_cells):
        resource = main_resource(scale, cell)
        survey.cell_node[cell] = NONE
        if state.alloc.capacity[row, resource, pm] > 0:
            node = add_node(out, CELL, NO_SLOT, pm, 0.0)
            survey.cell_node[cell] = node

            remainder = max(survey.free[resource], 0) % scale.chunk / scale.chunk
            out.features[CELL, node, CELL_REMAINDER] = 3 * remainder - 1.5
            out.features[CELL, node, CELL_IS_TIGHT] = 1 / (1 + REMAINDER_STEPS * remainder)


@kernel
def add_departures(
    scale: Scale,
    move_price: float,
    merges_vms: bool,
    state: State,
    slots: FloatArray,
    survey: Survey,
    out: GraphWriter,
    row: int,
    pm: int,
) -> None:
    """Add the departures from the surveyed machine, given the features of all VMs, [M + 1, F].

    With `merges_vms`, those of one form and price share a node. Their constraints may differ; it shows the best gains.
    """
    vm = as_index(state.alloc.first_held[row, pm])
    while vm != NO_ITEM:
        if may_move(state, row, vm):
            form = form_of(state, survey, row, vm)
            equal = survey.holder[form]
            price = move_price * state.cost[row, vm]

            is_merged = merges_vms and equal != NONE and price == move_price * state.cost[row, equal]
            if is_merged:
                survey.departure_node[vm] = survey.departure_node[equal]
            else:
                node = _add_half_move(scale, state, survey, out, row, pm, form, vm)
                out.features[HALF_MOVE, node, MOVE_PRICE] = min(2 * price, MAX_AMOUNT)
                survey.departure_node[vm] = node
                survey.holder[form] = vm

            gains = out.features[HALF_MOVE, survey.departure_node[vm], MOVE_GAINS:]
            for index, column in enumerate(GAIN_COLUMNS):
                gain = 2 * slots[vm, column]
                gains[index] = max(gains[index], gain) if is_merged else gain
        vm = as_index(state.alloc.next_held[row, vm])


@kernel
def add_arrivals(scale: Scale, state: State, survey: Survey, out: GraphWriter, row: int, pm: int) -> None:
    """Add the arrivals on the surveyed machine, after its departures."""
    narrow_candidates(survey)
    survey.machine_arrivals[pm, 0] = survey.n_arrivals[0]

    for index in range(survey.n_candidates[0]):
        form = survey.candidates[index]
        if not survey.has_room[form] and not _fits_internally(state, survey, row, pm, form):
            continue

        arrival = survey.n_arrivals[0]
        survey.n_arrivals[0] += 1
        survey.arrival_node[arrival] = _add_half_move(scale, state, survey, out, row, pm, form, as_index(NO_SLOT))
        survey.arrival_pm[arrival] = pm
        survey.arrival_form[arrival] = form
        survey.is_internal[arrival] = not survey.has_room[form]

        if survey.has_room[form]:
            survey.next_arrival[arrival] = survey.first_arrival[survey.shape[form]]
            survey.first_arrival[survey.shape[form]] = arrival

    survey.machine_arrivals[pm, 1] = survey.n_arrivals[0]


@inlined
def _fits_internally(state: State, survey: Survey, row: int, pm: int, form: int) -> bool:
    """Return whether a VM of the machine could change to the form, with the room that it frees itself."""
    shape = survey.shape[form]
    for other in range(survey.first_form[shape], survey.first_form[shape] + state.alloc.n_variants[row, shape]):
        vm = survey.holder[other]
        if other != form and vm != NONE and fits(state.alloc, row, vm, pm, survey.variant[form]):
            return True
    return False


@kernel
def _add_half_move(
    scale: Scale, state: State, survey: Survey, out: GraphWriter, row: int, pm: int, form: int, vm: int
) -> int:
    """Add the departure of a VM, or with NO_SLOT the arrival of a form. Return its node."""
    direction = ARRIVAL if vm == NO_SLOT else DEPARTURE
    shape = survey.shape[form]
    _apply(scale, survey, form, direction)

    node = add_node(out, HALF_MOVE, vm, pm, 0.0)
    n_partners = survey.n_of_shape[shape] if direction == ARRIVAL else state.n_room[row, shape]
    _describe(scale, survey, form, direction, out.features[HALF_MOVE, node])
    out.features[HALF_MOVE, node, MOVE_FEW_PARTNERS] = 2 / (1 + n_partners)

    add_edge(out, OWN_KIND, node, survey.kind_node[shape] + direction, 1.0, 0)
    add_edge(out, PARTNER, survey.kind_node[shape] + 1 - direction, node, 1.0, 0)

    first_cell = survey.first_cell[form]
    last_cell = survey.last_cell[form]
    for cell in range(first_cell, last_cell + 1, max(last_cell - first_cell, 1)):
        if survey.size[form] > 0 and survey.cell_node[cell] != NONE:
            add_edge(out, OWN_CELL, node, survey.cell_node[cell], 1.0, 0)
            add_edge(out, ON_CELL, survey.cell_node[cell], node, 1.0, 0)

    _add_follow_ups(scale, survey, out, node, form, direction)
    return node


@inlined
def _apply(scale: Scale, survey: Survey, form: int, direction: int) -> None:
    """Note the machine's free amounts and remainders after a half-move."""
    for resource in range(survey.free.size):
        survey.free_after[resource] = survey.free[resource]

    for index in range(survey.n_resources[form]):
        resource = survey.resources[form, index]
        amount = survey.amounts[form, index]
        if direction == DEPARTURE:
            survey.free_after[resource] += amount
        elif amount <= survey.free[resource]:  # otherwise the arrival is internal, and the VM has this amount already
            survey.free_after[resource] -= amount

    for cell in range(scale.n_cells):
        survey.remainder_after[cell] = max(survey.free_after[main_resource(scale, cell)], 0) % scale.chunk


@kernel
def _describe(scale: Scale, survey: Survey, form: int, direction: int, features: FloatArray) -> None:
    sign = 1 - 2 * direction
    cell = survey.first_cell[form]
    _describe_amounts(scale, survey, form, survey.free, features[MOVE_BEFORE:])
    _describe_amounts(scale, survey, form, survey.free_after, features[MOVE_AFTER:])

    wraps = 0
    other_size = 0.0
    for index in range(survey.n_resources[form]):
        resource = survey.resources[form, index]
        if survey.per_chunk[resource] > 0:
            other_size = max(other_size, survey.amounts[form, index] / survey.per_chunk[resource])
        else:
            wraps += max(survey.free_after[resource], 0) // scale.chunk - max(survey.free[resource], 0) // scale.chunk
            wraps -= sign * (survey.size[form] // scale.chunk)

    other_remainders = 0
    for other_cell in range(scale.n_cells):
        if survey.cells[form] >> (other_cell % CELL_BITS) & 1 == 0:
            other_remainders += survey.remainder_after[other_cell]

    features[MOVE_SIGN] = sign
    features[MOVE_SIZE] = 2 * min(survey.size[form] / scale.chunk, 2) - 1
    features[MOVE_ODD_SIZE] = 2 * survey.odd_size[form] / scale.chunk - 1
    features[MOVE_WRAPS] = 2 * wraps
    features[MOVE_IS_WIDE] = cell != survey.last_cell[form]
    features[MOVE_IS_INTERNAL] = direction == ARRIVAL and not survey.has_room[form]
    features[MOVE_OTHER_SIZE] = math.sqrt(min(other_size, MAX_AMOUNT))
    features[MOVE_EQUALS] = math.log(1 + survey.n_held[form])
    features[MOVE_CELL_LOAD] = min(survey.cell_load[cell] / scale.chunk, 2) - 1
    features[MOVE_FEW_VMS] = 2 / (1 + survey.cell_vms[cell])
    features[MOVE_OTHER_REMAINDERS] = sign * math.sqrt(other_remainders / scale.chunk)


@kernel
def _describe_amounts(scale: Scale, survey: Survey, form: int, free: LongArray, features: FloatArray) -> None:
    """Write the `AMOUNT_FEATURES` of a form's place, given the machine's free amounts [R]."""
    scarcest = MAX_AMOUNT
    for index in range(survey.n_resources[form]):
        resource = survey.resources[form, index]
        if survey.per_chunk[resource] > 0:
            scarcest = min(scarcest, max(free[resource], 0) / survey.per_chunk[resource])
    features[AMOUNT_OTHER_RESOURCE] = math.sqrt(scarcest) - 1

    if survey.size[form] == 0:  # such as a pod without a GPU
        return

    amount = max(free[main_resource(scale, survey.first_cell[form])], 0) / scale.chunk
    remainder = amount - math.floor(amount)
    features[AMOUNT_REMAINDER] = 3 * remainder - 1.5
    features[AMOUNT_IS_TIGHT] = 1 / (1 + REMAINDER_STEPS * remainder)
    features[AMOUNT_CHUNKS] = min(math.floor(amount), 2) / 2
    features[AMOUNT_VMS_TO_FILL] = min(remainder / survey.mean_size[0], MAX_AMOUNT) / 2 - 1
    features[AMOUNT_VMS_TO_FREE] = min((1 - remainder) / survey.mean_size[0], MAX_AMOUNT) / 2 - 1

    if survey.last_cell[form] != survey.first_cell[form]:
        second_amount = max(free[main_resource(scale, survey.last_cell[form])], 0)
        features[AMOUNT_SECOND_REMAINDER] = 2 * (second_amount % scale.chunk) / scale.chunk


@kernel
def _add_follow_ups(scale: Scale, survey: Survey, out: GraphWriter, node: int, form: int, direction: int) -> None:
    """Link a half-move to those that could follow on its cells, or for which it makes room.

    Left out are those that would undo it, and arrivals that would break a chunk.
    """
    other_room = 0
    for other in survey.affected[: _list_affected(survey, form, direction)]:
        is_same = other == form
        shares_cell = survey.cells[other] & survey.cells[form] != 0
        kind = survey.kind_node[survey.shape[other]]

        if survey.n_held[other] > is_same and shares_cell and not (is_same and direction == ARRIVAL):
            wraps, step = _outcome(scale, survey, other, survey.odd_size[other])
            label = follow_up_label(direction, DEPARTURE, False, wraps, step)
            add_edge(out, FOLLOW_UP, node, kind + DEPARTURE, 1.0, label)

        remainder = min(
            survey.remainder_after[survey.first_cell[other]], survey.remainder_after[survey.last_cell[other]]
        )
        if survey.odd_size[other] > remainder or (is_same and direction == DEPARTURE):
            continue

        had_room = survey.has_room[other]
        has_room = form_fits(survey, other, survey.free_after)
        if has_room != had_room and not shares_cell:
            other_room = max(other_room, survey.odd_size[other])

        if has_room and (shares_cell or not had_room):
            wraps, step = _outcome(scale, survey, other, -survey.odd_size[other])
            label = follow_up_label(direction, ARRIVAL, not had_room, wraps, step)
            add_edge(out, FOLLOW_UP, node, kind + ARRIVAL, 1.0, label)

    out.features[HALF_MOVE, node, MOVE_OTHER_ROOM] = 2 * (1 - 2 * direction) * math.sqrt(other_room / scale.chunk)


@kernel
def _list_affected(survey: Survey, form: int, direction: int) -> int:
    """List the candidates to which a half-move might matter, and return their number. With eight GPUs, they are few."""
    cells = survey.cells[form] | ANY_CELL
    triggers = survey.triggers[direction]
    candidates = survey.candidates
    affected = survey.affected

    n_affected = 0
    for index in range(survey.n_candidates[0]):
        affected[n_affected] = candidates[index]
        n_affected += triggers[index] & cells != 0  # a branch would be hard to predict
    return n_affected


@inlined
def _outcome(scale: Scale, survey: Survey, form: int, change: int) -> tuple[int, int]:
    """Return how many remainders wrap in a follow-up that changes them by this much, and the step of the first."""
    if survey.size[form] == 0:
        return 0, 0

    remainder = survey.remainder_after[survey.first_cell[form]] + change
    wraps = int(not 0 <= remainder < scale.chunk)
    remainder += scale.chunk * (int(remainder < 0) - int(remainder >= scale.chunk))

    if survey.last_cell[form] != survey.first_cell[form]:
        wraps += not 0 <= survey.remainder_after[survey.last_cell[form]] + change < scale.chunk
    return wraps, math.ceil(REMAINDER_STEPS * remainder / scale.chunk)
