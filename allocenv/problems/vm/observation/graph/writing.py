"""The graph of the full observation: a cluster's kinds, its machines one by one, its decisions and its context."""

from allocenv.core import BoolArray, FloatArray
from allocenv.core.graph.graph_writer import GraphWriter, finish_row
from allocenv.jit import kernel
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation.arrays import ChunkUnit
from allocenv.problems.vm.observation.graph.engineered import describe_machine
from allocenv.problems.vm.observation.graph.half_moves import add_kinds, add_machine, add_stop
from allocenv.problems.vm.observation.graph.migrations import Directory, add_migrations
from allocenv.problems.vm.observation.graph.schema import (
    CONTEXT_CHUNKS_PER_MOVE,
    CONTEXT_FEW_MOVES,
    CONTEXT_FEW_SPARE_CHUNKS,
    CONTEXT_FRAGMENT_RATE,
    CONTEXT_IS_LAST,
    CONTEXT_IS_SECOND_LAST,
    CONTEXT_MEAN_REMAINDER,
    CONTEXT_MEAN_SIZE,
    CONTEXT_MOVES,
    CONTEXT_MOVES_PER_CELL,
    CONTEXT_SLACK,
    CONTEXT_SPARE_CHUNKS,
    DEPARTURE,
    HALF_MOVE,
    KIND,
    KIND_FEW_PARTNERS,
    KIND_ODD_SIZE,
    KIND_PARTNERS_PER_MOVE,
    KIND_RIVALS_PER_MOVE,
    KIND_SIGN,
    MOVE_IS_STOP,
)
from allocenv.problems.vm.observation.graph.survey import Survey, main_resource, survey_cluster

MANY = 12  # larger numbers of moves or of chunks look the same, so that a large cluster is nothing new


@kernel
def write_graph(
    chunk_unit: ChunkUnit,
    move_price: float,
    merges_vms: bool,
    state: State,
    slots: FloatArray,
    slot_masks: BoolArray,
    survey: Survey,
    directory: Directory,
    out: GraphWriter,
) -> None:
    """Describe an episode for each row of `slot_masks`, [B, M + 1].

    `slots` has the VMs' present features, [B, M + 1, F]. For `merges_vms`, see `add_machine`.
    """
    for row in range(len(slot_masks)):
        survey_cluster(chunk_unit, state, survey, row)
        add_kinds(survey, out)
        _describe_kinds(chunk_unit, state, survey, out, row)

        for pm in range(state.alloc.n_bins[row]):
            if state.active[row, pm]:
                add_machine(chunk_unit, move_price, merges_vms, state, survey, out, row, pm)
                describe_machine(chunk_unit, move_price, state, slots[row], survey, out, row, pm)

        add_migrations(state, survey, directory, slot_masks[row], out, row)
        out.features[HALF_MOVE, add_stop(out, slot_masks.shape[1] - 1), MOVE_IS_STOP] = 1.0
        _describe_cluster(chunk_unit, state, survey, out, row)
        finish_row(out, row)


@kernel
def _describe_kinds(chunk_unit: ChunkUnit, state: State, survey: Survey, out: GraphWriter, row: int) -> None:
    moves_left = max(state.steps_left[row], 1)

    for shape in range(survey.n_of_shape.size):
        counts = (survey.n_of_shape[shape], state.n_room[row, shape])  # by direction
        if counts[DEPARTURE] == 0:
            continue

        for direction in range(2):
            sign = 1 - 2 * direction
            n_rivals = counts[direction]
            n_partners = counts[1 - direction]

            features = out.features[KIND, survey.kind_node[shape] + direction]
            features[KIND_SIGN] = sign
            features[KIND_ODD_SIZE] = 2 * sign * survey.odd_size[survey.first_form[shape]] / chunk_unit.chunk
            features[KIND_FEW_PARTNERS] = 2 / (1 + n_partners)
            features[KIND_PARTNERS_PER_MOVE] = 2 * n_partners / (n_partners + moves_left) - 1
            features[KIND_RIVALS_PER_MOVE] = 2 * n_rivals / (n_rivals + moves_left) - 1


@kernel
def _describe_cluster(chunk_unit: ChunkUnit, state: State, survey: Survey, out: GraphWriter, row: int) -> None:
    """Write the context, and the bound on the return: only the remainders can be gathered into new chunks."""
    alloc = state.alloc
    n_cells = 0
    total_free = 0
    total_remainder = 0
    for cell in range(chunk_unit.n_cells):
        resource = main_resource(chunk_unit, cell)
        for pm in range(alloc.n_bins[row]):
            if state.active[row, pm] and alloc.capacity[row, resource, pm] > 0:
                free = max(alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm], 0)
                n_cells += 1
                total_free += free
                total_remainder += free % chunk_unit.chunk

    moves_left = max(state.steps_left[row], 1)
    n_spare, slack = divmod(total_remainder, chunk_unit.chunk)
    out.return_bounds[row] = n_spare

    context = out.context[row]
    context[CONTEXT_FEW_MOVES] = 1 / moves_left
    context[CONTEXT_MOVES] = 2 * min(moves_left, MANY) / MANY - 1
    context[CONTEXT_IS_LAST] = moves_left == 1
    context[CONTEXT_IS_SECOND_LAST] = moves_left == 2
    context[CONTEXT_SPARE_CHUNKS] = 2 * min(n_spare, MANY) / MANY - 1
    context[CONTEXT_FEW_SPARE_CHUNKS] = 2 / (1 + n_spare)
    context[CONTEXT_SLACK] = 2 * slack / chunk_unit.chunk / (1 + n_spare / 2)
    context[CONTEXT_CHUNKS_PER_MOVE] = 4 * n_spare / (n_spare + moves_left) - 2
    context[CONTEXT_MEAN_SIZE] = 2 * survey.mean_size[0] - 1
    context[CONTEXT_MEAN_REMAINDER] = 4 * total_remainder / chunk_unit.chunk / max(n_cells, 1) - 1.5
    context[CONTEXT_FRAGMENT_RATE] = total_remainder / max(total_free, 1)
    context[CONTEXT_MOVES_PER_CELL] = 2 * moves_left / (moves_left + n_cells)
