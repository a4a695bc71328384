"""The features of one machine's cells and half-moves in the graph of the full observation, and their follow-ups."""

import math

from allocenv.core import FloatArray, LongArray
from allocenv.core.graph.graph_writer import GraphWriter, add_edge
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation.arrays import ChunkUnit
from allocenv.problems.vm.observation.graph.schema import (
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
    REMAINDER_STEPS,
    follow_up_label,
)
from allocenv.problems.vm.observation.graph.survey import (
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

MAX_AMOUNT = 4.0  # more average VMs, or more chunks' worth of another resource, make no difference


@kernel
def describe_machine(
    chunk_unit: ChunkUnit,
    move_price: float,
    state: State,
    slots: FloatArray,
    survey: Survey,
    out: GraphWriter,
    row: int,
    pm: int,
) -> None:
    """Describe the nodes of the machine that was added last, given the features of all VMs, [M + 1, F]."""
    for cell in range(chunk_unit.n_cells):
        if survey.cell_node[cell] != NONE:
            remainder = max(survey.free[main_resource(chunk_unit, cell)], 0) % chunk_unit.chunk / chunk_unit.chunk
            out.features[CELL, survey.cell_node[cell], CELL_REMAINDER] = 3 * remainder - 1.5
            out.features[CELL, survey.cell_node[cell], CELL_IS_TIGHT] = 1 / (1 + REMAINDER_STEPS * remainder)

    for vm in survey.departures[: survey.n_departures[0]]:
        node = as_index(survey.departure_node[vm])
        _describe_half_move(
            chunk_unit, state, survey, out, row, node, form_of(state, survey, row, vm), as_index(DEPARTURE)
        )
        out.features[HALF_MOVE, node, MOVE_PRICE] = min(2 * move_price * state.cost[row, vm], MAX_AMOUNT)
    _describe_gains(state, slots, survey, out, row, pm)

    narrow_candidates(survey)
    for arrival in range(survey.machine_arrivals[pm, 0], survey.machine_arrivals[pm, 1]):
        node = as_index(survey.arrival_node[arrival])
        form = as_index(survey.arrival_form[arrival])
        _describe_half_move(chunk_unit, state, survey, out, row, node, form, as_index(ARRIVAL))


@kernel
def _describe_gains(state: State, slots: FloatArray, survey: Survey, out: GraphWriter, row: int, pm: int) -> None:
    """Give each departure the best gains of the VMs that share it."""
    for vm in survey.departures[: survey.n_departures[0]]:
        for index in range(len(GAIN_COLUMNS)):
            out.features[HALF_MOVE, survey.departure_node[vm], MOVE_GAINS + index] = -math.inf

    vm = state.alloc.first_held[row, pm]
    while vm != NO_ITEM:
        if may_move(state, row, vm):
            gains = out.features[HALF_MOVE, survey.departure_node[vm], MOVE_GAINS:]
            for index, column in enumerate(GAIN_COLUMNS):
                gains[index] = max(gains[index], 2 * slots[vm, column])
        vm = state.alloc.next_held[row, vm]


@kernel
def _describe_half_move(
    chunk_unit: ChunkUnit,
    state: State,
    survey: Survey,
    out: GraphWriter,
    row: int,
    node: int,
    form: int,
    direction: int,
) -> None:
    shape = survey.shape[form]
    n_partners = survey.n_of_shape[shape] if direction == ARRIVAL else state.n_room[row, shape]

    _apply(chunk_unit, survey, form, direction)
    _describe(chunk_unit, survey, form, direction, out.features[HALF_MOVE, node])
    out.features[HALF_MOVE, node, MOVE_FEW_PARTNERS] = 2 / (1 + n_partners)
    _add_follow_ups(chunk_unit, survey, out, node, form, direction)


@inlined
def _apply(chunk_unit: ChunkUnit, survey: Survey, form: int, direction: int) -> None:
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

    for cell in range(chunk_unit.n_cells):
        survey.remainder_after[cell] = max(survey.free_after[main_resource(chunk_unit, cell)], 0) % chunk_unit.chunk


@kernel
def _describe(chunk_unit: ChunkUnit, survey: Survey, form: int, direction: int, features: FloatArray) -> None:
    sign = 1 - 2 * direction
    cell = survey.first_cell[form]
    _describe_amounts(chunk_unit, survey, form, survey.free, features[MOVE_BEFORE:])
    _describe_amounts(chunk_unit, survey, form, survey.free_after, features[MOVE_AFTER:])

    wraps = 0
    other_size = 0.0
    for index in range(survey.n_resources[form]):
        resource = survey.resources[form, index]
        if survey.per_chunk[resource] > 0:
            other_size = max(other_size, survey.amounts[form, index] / survey.per_chunk[resource])
        else:
            wraps += (
                max(survey.free_after[resource], 0) // chunk_unit.chunk
                - max(survey.free[resource], 0) // chunk_unit.chunk
            )
            wraps -= sign * (survey.size[form] // chunk_unit.chunk)

    other_remainders = 0
    for other_cell in range(chunk_unit.n_cells):
        if survey.cells[form] >> (other_cell % CELL_BITS) & 1 == 0:
            other_remainders += survey.remainder_after[other_cell]

    features[MOVE_SIGN] = sign
    features[MOVE_SIZE] = 2 * min(survey.size[form] / chunk_unit.chunk, 2) - 1
    features[MOVE_ODD_SIZE] = 2 * survey.odd_size[form] / chunk_unit.chunk - 1
    features[MOVE_WRAPS] = 2 * wraps
    features[MOVE_IS_WIDE] = cell != survey.last_cell[form]
    features[MOVE_IS_INTERNAL] = direction == ARRIVAL and not survey.has_room[form]
    features[MOVE_OTHER_SIZE] = math.sqrt(min(other_size, MAX_AMOUNT))
    features[MOVE_EQUALS] = math.log(1 + survey.n_held[form])
    features[MOVE_CELL_LOAD] = min(survey.cell_load[cell] / chunk_unit.chunk, 2) - 1
    features[MOVE_FEW_VMS] = 2 / (1 + survey.cell_vms[cell])
    features[MOVE_OTHER_REMAINDERS] = sign * math.sqrt(other_remainders / chunk_unit.chunk)


@kernel
def _describe_amounts(chunk_unit: ChunkUnit, survey: Survey, form: int, free: LongArray, features: FloatArray) -> None:
    """Write the `AMOUNT_FEATURES` of a form's place, given the machine's free amounts [R]."""
    scarcest = MAX_AMOUNT
    for index in range(survey.n_resources[form]):
        resource = survey.resources[form, index]
        if survey.per_chunk[resource] > 0:
            scarcest = min(scarcest, max(free[resource], 0) / survey.per_chunk[resource])
    features[AMOUNT_OTHER_RESOURCE] = math.sqrt(scarcest) - 1

    if survey.size[form] == 0:  # such as a pod without a GPU
        return

    amount = max(free[main_resource(chunk_unit, survey.first_cell[form])], 0) / chunk_unit.chunk
    remainder = amount - math.floor(amount)
    features[AMOUNT_REMAINDER] = 3 * remainder - 1.5
    features[AMOUNT_IS_TIGHT] = 1 / (1 + REMAINDER_STEPS * remainder)
    features[AMOUNT_CHUNKS] = min(math.floor(amount), 2) / 2
    features[AMOUNT_VMS_TO_FILL] = min(remainder / survey.mean_size[0], MAX_AMOUNT) / 2 - 1
    features[AMOUNT_VMS_TO_FREE] = min((1 - remainder) / survey.mean_size[0], MAX_AMOUNT) / 2 - 1

    if survey.last_cell[form] != survey.first_cell[form]:
        second_amount = max(free[main_resource(chunk_unit, survey.last_cell[form])], 0)
        features[AMOUNT_SECOND_REMAINDER] = 2 * (second_amount % chunk_unit.chunk) / chunk_unit.chunk


@kernel
def _add_follow_ups(
    chunk_unit: ChunkUnit, survey: Survey, out: GraphWriter, node: int, form: int, direction: int
) -> None:
    """Link a half-move to those that could follow on its cells, or for which it makes room.

    Left out are those that would undo it, arrivals that would break a chunk, and those of rare shapes among many.
    """
    other_room = 0
    for other in survey.affected[: _list_affected(survey, form, direction)]:
        is_same = other == form
        shares_cell = survey.cells[other] & survey.cells[form] != 0
        kind = survey.kind_node[survey.shape[other]]

        if survey.n_held[other] > is_same and shares_cell and not (is_same and direction == ARRIVAL):
            wraps, step = _outcome(chunk_unit, survey, other, survey.odd_size[other])
            label = follow_up_label(direction, DEPARTURE, False, wraps, step)
            add_edge(out, FOLLOW_UP, node, kind + DEPARTURE, 1.0, label)

        remainder = min(
            survey.remainder_after[survey.first_cell[other]], survey.remainder_after[survey.last_cell[other]]
        )
        undoes_it = is_same and direction == DEPARTURE
        if survey.odd_size[other] > remainder or undoes_it or not survey.may_follow[survey.shape[other]]:
            continue

        had_room = survey.has_room[other]
        has_room = form_fits(survey, other, survey.free_after)
        if has_room != had_room and not shares_cell:
            other_room = max(other_room, survey.odd_size[other])

        if has_room and (shares_cell or not had_room):
            wraps, step = _outcome(chunk_unit, survey, other, -survey.odd_size[other])
            label = follow_up_label(direction, ARRIVAL, not had_room, wraps, step)
            add_edge(out, FOLLOW_UP, node, kind + ARRIVAL, 1.0, label)

    out.features[HALF_MOVE, node, MOVE_OTHER_ROOM] = 2 * (1 - 2 * direction) * math.sqrt(other_room / chunk_unit.chunk)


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
def _outcome(chunk_unit: ChunkUnit, survey: Survey, form: int, change: int) -> tuple[int, int]:
    """Return how many remainders wrap in a follow-up that changes them by this much, and the step of the first."""
    if survey.size[form] == 0:
        return 0, 0

    remainder = survey.remainder_after[survey.first_cell[form]] + change
    wraps = int(not 0 <= remainder < chunk_unit.chunk)
    remainder += chunk_unit.chunk * (int(remainder < 0) - int(remainder >= chunk_unit.chunk))

    if survey.last_cell[form] != survey.first_cell[form]:
        wraps += not 0 <= survey.remainder_after[survey.last_cell[form]] + change < chunk_unit.chunk
    return wraps, math.ceil(REMAINDER_STEPS * remainder / chunk_unit.chunk)
