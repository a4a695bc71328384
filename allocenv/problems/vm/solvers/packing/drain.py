"""The greedy rule for emptying machines. It uses no kernels, so a first plan does not wait for compilation."""

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.resource_state import room_mask
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.objective import CompiledObjective


def drain(cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float = np.inf) -> IntArray:
    """Return moves [n, 3] that empty machines, those with the fewest VMs first.

    The VMs of a machine move, largest first, to their best fit among the machines in use. A machine that cannot be
    emptied keeps all its VMs. There are no moves if the objective does not value emptied machines.
    """
    if weights.empty_weight == 0:
        return np.zeros((0, 3), np.int32)

    deadline = clock.tick() + seconds
    drainer = _Drainer(cluster, weights)
    current = drainer.current
    moves: list[Move] = []

    for pm in np.argsort(current.n_held, kind="stable").tolist():
        if current.objective() <= weights.goal or len(moves) == max_moves or clock.tick() > deadline:
            break
        if 0 < current.n_held[pm] <= max_moves - len(moves):
            moves += drainer.try_to_empty(pm)

    return np.array(moves, np.int32).reshape(-1, 3)


class _Drainer:
    """A placement whose machines are emptied one at a time."""

    def __init__(self, cluster: Cluster, weights: CompiledObjective) -> None:
        self.cluster = cluster
        self.current = MutableCluster(cluster, weights)
        self.size = cluster.demand.max(axis=(1, 2))[cluster.shape_of]  # [M]

        # Machines in use only get fuller, so once a VM fits nowhere, neither will any VM of the same shape and class.
        # That does not hold for members of anti-affinity groups, so each of those gets a unique label.
        in_group = (cluster.group_of >= 0).any(axis=1)
        labels = np.where(in_group, -1 - np.arange(cluster.n_vms), cluster.shape_of)
        self.kind_of = list(zip(labels.tolist(), cluster.class_of.tolist(), strict=True))
        self.stuck_kinds: set[tuple[int, int]] = set()

    def try_to_empty(self, pm: int) -> list[Move]:
        """Empty the machine and return the moves, or change nothing and return none."""
        vms = np.flatnonzero(self.current.bin_of == pm)
        if not self.cluster.can_move[vms].all() or any(self.kind_of[vm] in self.stuck_kinds for vm in vms):
            return []
        return self._move_all(vms[np.argsort(-self.size[vms], kind="stable")], pm)

    def _move_all(self, vms: LongArray, pm: int) -> list[Move]:
        current = self.current
        moves: list[Move] = []
        undo_moves: list[Move] = []

        for vm in vms.tolist():
            variant = int(current.variant_of[vm])
            current.remove(vm)
            target = current.best_fit(vm, excluded_pm=pm)

            if target is None:
                current.place(vm, pm, variant)
                # Its kind is stuck only if no trial move took its room, and its peers cannot come here either.
                if not moves and not room_mask(self.cluster.variant_demands(vm), current.free[:, [pm]]).any():
                    self.stuck_kinds.add(self.kind_of[vm])
                for move in reversed(undo_moves):
                    current.move(*move)
                return []

            current.place(vm, *target)
            moves.append((vm, *target))
            undo_moves.append((vm, pm, variant))
        return moves
