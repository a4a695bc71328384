"""Looking a whole machine ahead: which machines could be emptied, and by which moves.

A bundle of `look_ahead.py` has at most five VMs, which may all count on the same target. Emptying a machine often takes
more moves, and the room on the targets decides whether it works. So this package tries it on a copy of the free
resources.

A *drain* moves the VMs of one machine, the largest first, to their tightest fits among the machines in use. If a VM
fits nowhere, VMs of another machine make way first. These *blockers* may have blockers of their own, as in an ejection
chain (Glover, 1996). `trial.py` tries one drain, and `search.py` chooses the machines to try.

Drains are independent of each other. They see anti-affinity, and the pairs that a subclass forbids, as these are before
their first move. So that move is always legal, and the later ones are estimates.

Axes: B rows, M VMs, N machines, R resources, S shapes and K kinds of VMs, as in `look_ahead.py`, and X blockers.
"""

from typing import Annotated, NamedTuple

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.model import Dimensions
from allocenv.problems.vm.observation.look_ahead import (
    MAX_KINDS,
)

MAX_BLOCKERS = 6  # for one VM
NEVER = 1_000_000_000  # moves
NOT_TRIED = -1


@by_address
class Drains(NamedTuple):
    """The drains that have worked in B episodes. A VM that is part of several shows the shortest."""

    tried_at: Annotated[IntArray, "B"]  # the steps that were left when the row was last updated, or NOT_TRIED
    forbidden: Annotated[BoolArray, "B P Q"]  # [B, M, N] if a subclass forbids pairs; otherwise empty
    weight: Annotated[Array, "B R"]  # one over the mean capacity

    length: Annotated[IntArray, "B N"]  # the moves that empty the machine, or 0
    effort: Annotated[Array, "B N"]  # an estimate of them, plus a fraction that grows with the machine's load
    is_spared: Annotated[BoolArray, "B N"]  # it is among the easiest to empty, as far as the steps last
    n_spoiled: Annotated[IntArray, "B N"]  # its drain's moves to spared machines
    leftover: Annotated[Array, "B N"]  # what its drain leaves of each VM's scarcest resource on its target, on average

    drained_pm: Annotated[IntArray, "B M"]  # the machine that the VM helps to empty, or NO_PM
    is_first: Annotated[BoolArray, "B M"]  # its move begins that drain
    target: Annotated[IntArray, "B M 2"]  # its machine and variant in that drain

    # Scratch space
    free: Annotated[LongArray, "B N R"]
    size: Annotated[Array, "B S"]  # of each shape, in mean capacities
    order: Annotated[IntArray, "B N"]
    n_homes: Annotated[IntArray, "B K"]  # the machines in use with room for the kind, up to MAX_BLOCKERS + 1
    room_moves: Annotated[IntArray, "B K"]  # the fewest moves that may make room for the kind, or UNKNOWN
    failed_load: Annotated[Array, "B K"]  # the load up to a VM of the kind at which a drain has failed, or inf
    first_blocker: Annotated[IntArray, "B N+1"]  # where each machine's VMs begin in the next four arrays
    blocker_vm: Annotated[IntArray, "B M"]  # the VMs that may move, by machine
    blocker_homes: Annotated[IntArray, "B M"]  # the other machines with room for it
    blocker_size: Annotated[Array, "B M"]
    blocker_demand: Annotated[IntArray, "B M R"]
    deficit: Annotated[LongArray, "B R"]
    blockers: Annotated[IntArray, "B X"]  # indices into `blocker_vm`

    # The present trial
    is_moving: Annotated[BoolArray, "B M"]
    trial_target: Annotated[IntArray, "B M 2"]  # the machine, or NO_PM until it is chosen, and the variant
    waiting: Annotated[IntArray, "B M"]  # a stack of VMs, each below its blockers
    log: Annotated[IntArray, "B M"]  # the VMs that have moved, in order


class NoDrains(NamedTuple):
    """What a state has in place of `Drains` if its observation shows none."""


def allocate_drains(n_rows: int, dims: Dimensions, forbids_pairs: bool) -> Drains:
    """Return room for the drains of `n_rows` episodes."""
    sizes = {"B": n_rows, "M": dims.vms, "N": dims.pms, "R": dims.resources, "S": dims.shapes, "X": MAX_BLOCKERS}
    pairs = {"P": dims.vms * forbids_pairs, "Q": dims.pms * forbids_pairs}
    return allocate_arrays(Drains, **sizes, **pairs, K=min(dims.vms, MAX_KINDS))


@kernel
def order_of(drains: Drains, row: int, pm: int) -> float:
    """Return the key that ranks the machine's drain, lowest first: its moves, and a fraction for the machine's load."""
    key: float = drains.length[row, pm] + drains.effort[row, pm] % 1
    return key
