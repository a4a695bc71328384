"""Greedy search that tries every legal move at every step."""

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.objective import CompiledObjective
from tests.reference.vm_reference import all_moves

MIN_GAIN = 1e-12


def greedy_moves(cluster: Cluster, objective: CompiledObjective, max_moves: int) -> list[tuple[int, int, int]]:
    """Return up to `max_moves` moves (VM, machine, variant), each the one that lowers the objective most."""
    current = MutableCluster(cluster, objective)
    moves: list[tuple[int, int, int]] = []
    while len(moves) < max_moves:
        objectives = {
            move: _objective_after(current, *move) for move in all_moves(cluster) if current.obstacle(*move) is None
        }
        best_move = min(objectives, key=objectives.__getitem__, default=None)
        if best_move is None or objectives[best_move] >= current.objective() - MIN_GAIN:
            break

        current.move(*best_move)
        moves.append(best_move)
    return moves


def _objective_after(current: MutableCluster, vm: int, pm: int, variant: int) -> float:
    """Try a move, undo it, and return the objective that it led to."""
    source_pm = int(current.bin_of[vm])
    source_variant = int(current.variant_of[vm])

    current.move(vm, pm, variant)
    objective = current.objective()
    current.move(vm, source_pm, source_variant)
    return objective
