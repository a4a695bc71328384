"""The graph of the plain observation. It has only the columns of the plain arrays, and no follow-ups.

A departure has the row of its VM, an arrival that of its placement, and a cell that of its machine. So the graph does
no arithmetic for the agent. But its edges tell which half-moves share a cell or a shape, which the arrays do not, and
the agent sees the targets before it chooses a VM.
"""

import numpy as np

from allocenv.core import BoolArray, FloatArray
from allocenv.core.graph.graph import GraphSchema
from allocenv.core.graph.graph_writer import GraphWriter, finish_row
from allocenv.core.observation import FeatureTable
from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.vm.model import NO_VARIANT, State
from allocenv.problems.vm.observation.arrays import (
    PLACEMENT_FEATURES,
    PLAIN_FEATURE_NAMES,
    PLAIN_PLACEMENT_COLUMNS,
    VM_SIZE,
    VM_SIZE_MODULO_CHUNK,
    VM_SPANS_CELLS,
    ChunkUnit,
    FeatureCache,
    describe_target,
)
from allocenv.problems.vm.observation.graph.half_moves import add_kinds, add_machine, add_stop, internal_mover
from allocenv.problems.vm.observation.graph.migrations import Directory, add_migrations
from allocenv.problems.vm.observation.graph.schema import ARRIVAL, CELL, DEPARTURE, HALF_MOVE, KIND, RELATIONS
from allocenv.problems.vm.observation.graph.survey import NONE, Survey, survey_cluster

# The columns range from 0 to 1. A network learns faster if they are centred, and about as wide as a standard normal.
CENTRE = 0.5
SPREAD = 3.0

SIZE_COLUMNS = (VM_SIZE, VM_SIZE_MODULO_CHUNK, VM_SPANS_CELLS)  # of a VM; they do not depend on where it is
SIZE_NAMES = tuple(PLAIN_FEATURE_NAMES.slots[column] for column in SIZE_COLUMNS)
TARGET_COLUMNS = tuple(PLAIN_PLACEMENT_COLUMNS)

# A half-move has zeros in the columns of the other direction.
MOVE_FEATURES = FeatureTable()
MOVE_VM = MOVE_FEATURES.add(*(f"departing VM: {name}" for name in PLAIN_FEATURE_NAMES.slots))
MOVE_TARGET = MOVE_FEATURES.add(*(f"arrival: {name}" for name in PLAIN_FEATURE_NAMES.placements))
MOVE_SIZE = MOVE_FEATURES.add(*(f"arriving VM: {name}" for name in SIZE_NAMES))

KIND_FEATURES = FeatureTable(SIZE_NAMES)
KIND_SIGN = KIND_FEATURES.add("1 for departures, -1 for arrivals")

PLAIN_SCHEMA = GraphSchema(
    nodes={
        "half_move": MOVE_FEATURES.descriptions,
        "cell": PLAIN_FEATURE_NAMES.bins,
        "kind": KIND_FEATURES.descriptions,
    },
    choices="half_move",
    context=PLAIN_FEATURE_NAMES.context,
    relations=RELATIONS,
)


def write_plain_graph(
    chunk_unit: ChunkUnit,
    move_price: float,
    merges_vms: bool,
    state: State,
    cache: FeatureCache,
    slot_masks: BoolArray,
    contexts: FloatArray,
    survey: Survey,
    directory: Directory,
    out: GraphWriter,
) -> None:
    """Describe an episode for each row of `slot_masks`, [B, M + 1], and `contexts`, [B, C]. The cache is up to date."""
    out.context[: len(contexts)] = SPREAD * (contexts - CENTRE)

    target = np.zeros(len(PLACEMENT_FEATURES), np.float32)
    _write_rows(chunk_unit, move_price, merges_vms, state, cache, slot_masks, survey, directory, target, out)


@kernel
def _write_rows(
    chunk_unit: ChunkUnit,
    move_price: float,
    merges_vms: bool,
    state: State,
    cache: FeatureCache,
    slot_masks: BoolArray,
    survey: Survey,
    directory: Directory,
    target: FloatArray,
    out: GraphWriter,
) -> None:
    """Write the nodes, the edges and the decisions. `target` is scratch space for the features of one placement."""
    stop_slot = slot_masks.shape[1] - 1

    for row in range(len(slot_masks)):
        slots = cache.slots[row]
        survey_cluster(chunk_unit, state, survey, row)
        add_kinds(survey, out)
        _describe_kinds(slots, survey, out)

        for pm in range(state.alloc.n_bins[row]):
            if state.active[row, pm]:
                add_machine(chunk_unit, move_price, merges_vms, state, survey, out, row, pm)
                _describe_machine(slots, cache.bins[row, pm], survey, out)
                _describe_arrivals(chunk_unit, state, slots, survey, target, out, row, pm)

        add_migrations(state, survey, directory, slot_masks[row], out, row)
        _write_centred(slots[stop_slot], out.features[HALF_MOVE, add_stop(out, stop_slot), MOVE_VM:])
        finish_row(out, row)


@kernel
def _describe_kinds(slots: FloatArray, survey: Survey, out: GraphWriter) -> None:
    for shape in range(survey.n_of_shape.size):
        if survey.n_of_shape[shape] > 0:
            for direction in (DEPARTURE, ARRIVAL):
                features = out.features[KIND, survey.kind_node[shape] + direction]
                _write_size(slots[survey.first_vm[shape]], features)
                features[KIND_SIGN] = 1 - 2 * direction


@kernel
def _describe_machine(slots: FloatArray, machine: FloatArray, survey: Survey, out: GraphWriter) -> None:
    """Write the features of the cells and the departures of the surveyed machine, whose own are `machine`."""
    for node in survey.cell_node:
        if node != NONE:
            _write_centred(machine, out.features[CELL, node])

    for vm in survey.departures[: survey.n_departures[0]]:
        _write_centred(slots[vm], out.features[HALF_MOVE, survey.departure_node[vm], MOVE_VM:])


@kernel
def _describe_arrivals(
    chunk_unit: ChunkUnit,
    state: State,
    slots: FloatArray,
    survey: Survey,
    target: FloatArray,
    out: GraphWriter,
    row: int,
    pm: int,
) -> None:
    """Write the features of the arrivals on the surveyed machine. A VM comes from elsewhere, unless none could."""
    for arrival in range(survey.machine_arrivals[pm, 0], survey.machine_arrivals[pm, 1]):
        form = survey.arrival_form[arrival]
        shape = as_index(survey.shape[form])
        leaving = as_index(NO_VARIANT)
        if survey.is_internal[arrival]:
            leaving = as_index(state.alloc.variant_of[row, internal_mover(state, survey, row, pm, form)])

        for column in TARGET_COLUMNS:
            target[column] = 0.0
        describe_target(chunk_unit, state.alloc, row, shape, leaving, pm, as_index(survey.variant[form]), target)

        features = out.features[HALF_MOVE, survey.arrival_node[arrival]]
        for index, column in enumerate(TARGET_COLUMNS):
            features[MOVE_TARGET + index] = SPREAD * (target[column] - CENTRE)
        _write_size(slots[survey.first_vm[shape]], features[MOVE_SIZE:])


@inlined
def _write_size(slot: FloatArray, features: FloatArray) -> None:
    for index, column in enumerate(SIZE_COLUMNS):
        features[index] = SPREAD * (slot[column] - CENTRE)


@inlined
def _write_centred(columns: FloatArray, features: FloatArray) -> None:
    for column in range(len(columns)):
        features[column] = SPREAD * (columns[column] - CENTRE)
