"""Greedy search that tries every legal move at every step."""

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.mutable_cluster import Placement
from allocenv.problems.vm.reward.objective import Rules
from tests.reference.vm_reference import all_moves

MIN_GAIN = 1e-12


def greedy_moves(cluster: Cluster, rules: Rules, max_moves: int) -> list[tuple[int, int, int]]:
    """Return up to `max_moves` moves (VM, machine, variant), each the one that lowers the objective most."""
    placement = Placement(cluster, rules)
    moves: list[tuple[int, int, int]] = []
    while len(moves) < max_moves:
        objectives = {
            move: _objective_after(placement, *move) for move in all_moves(cluster) if placement.obstacle(*move) is None
        }
        best_move = min(objectives, key=objectives.__getitem__, default=None)
        if best_move is None or objectives[best_move] >= placement.objective() - MIN_GAIN:
            break

        placement.move(*best_move)
        moves.append(best_move)
    return moves


def _objective_after(placement: Placement, vm: int, pm: int, variant: int) -> float:
    """Try a move, undo it, and return the objective that it led to."""
    source_pm = int(placement.bin_of[vm])
    source_variant = int(placement.variant_of[vm])

    placement.move(vm, pm, variant)
    objective = placement.objective()
    placement.move(vm, source_pm, source_variant)
    return objective
