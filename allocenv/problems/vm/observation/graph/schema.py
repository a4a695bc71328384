"""The nodes, edges and features of a cluster's graph, for an objective that counts chunks of one size.

A migration is made of two *half-moves*: the VM's departure from one machine, and its arrival on another. What each
does to the objective depends only on its own machine, so an agent scores the halves, and their scores add up.

A *follow-up* is a half-move that would be possible on the same machine afterwards. The half-moves of one shape and one
direction form a *kind*. A kind aggregates its *partners*, the half-moves that would complete its own to migrations, and
so comes to know their price.

The features here are those of the full observation; `plain.py` has the plain one's. They do arithmetic two half-moves
deep on one machine. A large chunk takes more moves than that, so a departure also shows the gains by which the rule
`look_ahead` ranks its VM.

Amounts are in chunks. A remainder *wraps* if it passes a multiple of a chunk, so that one more chunk is won or lost.
"""

import itertools

from allocenv.core.graph.graph import GraphSchema, Relation
from allocenv.core.observation import FeatureTable
from allocenv.jit import inlined
from allocenv.problems.vm.observation.arrays import (
    SLOT_FEATURES,
    VM_BLOCKER_GAIN,
    VM_BUNDLE_GAIN,
    VM_MOVE_GAIN,
    VM_OFFER,
    VM_ROOM_GAIN,
)

DEPARTURE = 0
ARRIVAL = 1

# The free amounts where a half-move takes place. It has these columns twice.
AMOUNT_FEATURES = FeatureTable()
AMOUNT_REMAINDER = AMOUNT_FEATURES.add("the cell's remainder")
AMOUNT_IS_TIGHT = AMOUNT_FEATURES.add("how close the remainder is to zero")
AMOUNT_CHUNKS = AMOUNT_FEATURES.add("the cell's free chunks, up to two")
AMOUNT_VMS_TO_FILL = AMOUNT_FEATURES.add("the remainder in average VMs")
AMOUNT_VMS_TO_FREE = AMOUNT_FEATURES.add("what it lacks of a chunk, in average VMs")
AMOUNT_SECOND_REMAINDER = AMOUNT_FEATURES.add("the remainder of the VM's last cell, if it has several")
AMOUNT_OTHER_RESOURCE = AMOUNT_FEATURES.add("what is free of the scarcest other resource")

MOVE_FEATURES = FeatureTable()
MOVE_BEFORE = MOVE_FEATURES.add(*(f"before: {text}" for text in AMOUNT_FEATURES.descriptions))
MOVE_AFTER = MOVE_FEATURES.add(*(f"after: {text}" for text in AMOUNT_FEATURES.descriptions))
MOVE_SIGN = MOVE_FEATURES.add("1 for a departure, -1 for an arrival")
MOVE_SIZE = MOVE_FEATURES.add("the VM's size on one cell")
MOVE_ODD_SIZE = MOVE_FEATURES.add("that size modulo a chunk")
MOVE_WRAPS = MOVE_FEATURES.add("the remainders that wrap, with the sign of the direction")
MOVE_IS_WIDE = MOVE_FEATURES.add("whether the VM has several cells")
MOVE_IS_INTERNAL = MOVE_FEATURES.add("whether only a VM of this very machine can arrive")
MOVE_OTHER_SIZE = MOVE_FEATURES.add("the VM's largest demand of another resource")
MOVE_EQUALS = MOVE_FEATURES.add("the logarithm of the number of such VMs on these cells")
MOVE_FEW_PARTNERS = MOVE_FEATURES.add("how few half-moves would complete it")
MOVE_CELL_LOAD = MOVE_FEATURES.add("the size of the cell's VMs that may move")
MOVE_FEW_VMS = MOVE_FEATURES.add("how few these are")
MOVE_OTHER_REMAINDERS = MOVE_FEATURES.add("the remainders of the machine's other cells")
MOVE_OTHER_ROOM = MOVE_FEATURES.add("the largest arrival into one of these that it makes possible, or impossible")
MOVE_PRICE = MOVE_FEATURES.add("the price of the VM's migration, for a departure")
MOVE_IS_STOP = MOVE_FEATURES.add("whether this is no half-move, but the stop action")

# These columns of the observation come last, because the weights of the rule `linear` end before them.
GAIN_COLUMNS = (VM_MOVE_GAIN, VM_BUNDLE_GAIN, VM_OFFER, VM_ROOM_GAIN, VM_BLOCKER_GAIN)
MOVE_GAINS = MOVE_FEATURES.add(*(f"departing VM: {SLOT_FEATURES.descriptions[column]}" for column in GAIN_COLUMNS))

CELL_FEATURES = FeatureTable()
CELL_REMAINDER = CELL_FEATURES.add("the remainder")
CELL_IS_TIGHT = CELL_FEATURES.add("how close it is to zero")

KIND_FEATURES = FeatureTable()
KIND_SIGN = KIND_FEATURES.add("1 for departures, -1 for arrivals")
KIND_ODD_SIZE = KIND_FEATURES.add("the shape's size modulo a chunk, with that sign")
KIND_FEW_PARTNERS = KIND_FEATURES.add("how few partners there are")
KIND_PARTNERS_PER_MOVE = KIND_FEATURES.add("the partners, compared with the moves left")
KIND_RIVALS_PER_MOVE = KIND_FEATURES.add("the half-moves of this kind, compared with the moves left")

CONTEXT_FEATURES = FeatureTable()
CONTEXT_FEW_MOVES = CONTEXT_FEATURES.add("one over the moves left")
CONTEXT_MOVES = CONTEXT_FEATURES.add("the moves left, up to twelve")
CONTEXT_IS_LAST = CONTEXT_FEATURES.add("whether this is the last move")
CONTEXT_IS_SECOND_LAST = CONTEXT_FEATURES.add("whether it is the last but one")
CONTEXT_SPARE_CHUNKS = CONTEXT_FEATURES.add("the chunks that all remainders would make, up to twelve")
CONTEXT_FEW_SPARE_CHUNKS = CONTEXT_FEATURES.add("how few these are")
CONTEXT_SLACK = CONTEXT_FEATURES.add("what they would leave over")
CONTEXT_CHUNKS_PER_MOVE = CONTEXT_FEATURES.add("these chunks, compared with the moves left")
CONTEXT_MEAN_SIZE = CONTEXT_FEATURES.add("the size of an average VM")
CONTEXT_MEAN_REMAINDER = CONTEXT_FEATURES.add("the mean remainder")
CONTEXT_FRAGMENT_RATE = CONTEXT_FEATURES.add("the remainders' share of the free amount")
CONTEXT_MOVES_PER_CELL = CONTEXT_FEATURES.add("the moves left, compared with the cells")

# The label of a follow-up's edge: both directions, whether the first half-move has made room for it, the remainders
# that wrap in it, and the remainder that it leaves, rounded up to a step.
MAX_WRAPS = 2
REMAINDER_STEPS = 16


def _describe_label(first: int, second: int, needs_room: int, wraps: int, step: int) -> tuple[float, ...]:
    remainder = 3 * step / REMAINDER_STEPS - 1.5
    return 1 - 2 * first, 1 - 2 * second, needs_room, 2 * wraps, remainder, 1 / (1 + step)


_LABELS = itertools.product(*map(range, (2, 2, 2, MAX_WRAPS + 1, REMAINDER_STEPS + 1)))


@inlined
def follow_up_label(first: int, second: int, needs_room: bool, wraps: int, step: int) -> int:
    """Return the index of a follow-up's label."""
    case = 4 * first + 2 * second + needs_room
    return (case * (MAX_WRAPS + 1) + wraps) * (REMAINDER_STEPS + 1) + step


#: The edges that both observations have.
RELATIONS = {
    "on_cell": Relation("cell", "half_move", "max"),
    "partner": Relation("kind", "half_move", "max"),
    "own_cell": Relation("half_move", "cell"),
    "own_kind": Relation("half_move", "kind"),
}
FOLLOW_UPS = Relation("half_move", "kind", "max", tuple(itertools.starmap(_describe_label, _LABELS)))

SCHEMA = GraphSchema(
    nodes={
        "half_move": MOVE_FEATURES.descriptions,
        "cell": CELL_FEATURES.descriptions,
        "kind": KIND_FEATURES.descriptions,
    },
    choices="half_move",
    context=CONTEXT_FEATURES.descriptions,
    relations=RELATIONS | {"follow_up": FOLLOW_UPS},
)
HALF_MOVE, CELL, KIND = range(len(SCHEMA.nodes))
ON_CELL, PARTNER, OWN_CELL, OWN_KIND, FOLLOW_UP = range(len(SCHEMA.relations))
