"""The shortlist: the VMs that an agent may choose in this step. It is the observation's `slot_mask`.

Two sorts of legal moves would waste a step, so their VMs are left out:

- A VM that has migrated in this episode. A policy depends only on the state, so it could otherwise go in circles.
- A VM made of whole chunks, unless it makes room for another VM. It takes as many chunks where it arrives as it frees
  where it leaves, and changes no remainder. This holds only if the objective counts nothing but chunks of one size.

The plain observation leaves out only the first sort, because it takes the look-ahead to know who makes room.

The shortlist binds agents, and rules that act on observations. `model.step` accepts every legal move, so solvers and
plans are not bound by it.
"""

from allocenv.core import BoolArray
from allocenv.core.resource_state import ResourceState
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.model import State, has_legal_move
from allocenv.problems.vm.observation.look_ahead import TOLERANCE, Outlook, has_migrated
from allocenv.problems.vm.reward.objective import CompiledObjective


@kernel
def write_shortlist(weights: CompiledObjective, state: State, outlook: Outlook, row: int, slot_mask: BoolArray) -> None:
    """Write the row's shortlist into `slot_mask`, [M + 1]. The outlook must be up to date."""
    counts_one_size = counts_one_chunk_size(weights)

    for vm in range(state.alloc.n_items[row]):
        is_whole = counts_one_size and _is_whole_chunks(weights, state.alloc, row, vm)
        is_wasted = has_migrated(state, row, vm) or (is_whole and not _makes_room(outlook, row, vm))
        slot_mask[vm] = not is_wasted and has_legal_move(state, row, vm)
    slot_mask[-1] = True  # the stop slot


@kernel
def write_plain_shortlist(state: State, row: int, slot_mask: BoolArray) -> None:
    """Write the row's shortlist of the plain observation into `slot_mask`, [M + 1]."""
    for vm in range(state.alloc.n_items[row]):
        slot_mask[vm] = not has_migrated(state, row, vm) and has_legal_move(state, row, vm)
    slot_mask[-1] = True  # the stop slot


@kernel
def counts_one_chunk_size(weights: CompiledObjective) -> bool:
    """Return whether the objective is a single fragment rate, of chunks that do not span cells."""
    has_other_parts = weights.empty_weight != 0 or weights.load_weight != 0 or weights.fill_weight != 0
    return not has_other_parts and weights.term_resource.size == 1 and bool(weights.term_nodes[0] != 2)


@inlined
def _is_whole_chunks(weights: CompiledObjective, alloc: ResourceState, row: int, vm: int) -> bool:
    """Return whether the VM takes one or more whole chunks from each of its cells."""
    size = alloc.demand[row, alloc.shape_of[row, vm], 0, weights.term_resource[0]]  # variant 0 starts on cell 0
    is_whole: bool = size > 0 and size % weights.term_chunk[0] == 0
    return is_whole


@inlined
def _makes_room(outlook: Outlook, row: int, vm: int) -> bool:
    """Return whether the VM's move gains once another VM, or a blocker, has taken its place."""
    own_gain = outlook.leave_gain[row, vm] + outlook.price[row, vm]
    room_gain = max(outlook.room_made[row, vm], outlook.room_for_blocker[row, vm])
    gains: bool = own_gain + room_gain > TOLERANCE
    return gains
