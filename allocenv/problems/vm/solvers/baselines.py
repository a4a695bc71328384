"""The baselines from the VMR2L paper (Ding et al., EuroSys 2025, section 5). The planner does not use them.

Each takes the cluster, the objective, a move budget, a time limit and a random generator, and returns legal moves
(VM, machine, variant), [n, 3].
"""

from dataclasses import replace

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.constraints import HOST
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.objective import CompiledObjective, chunks_of, machine_gains, term_rows
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.moves import EPSILON, N_MOVE_COLUMNS
from allocenv.problems.vm.solvers.ordering import order_moves

BEST_FIT_WEIGHT = 1e-6  # relative to gains, so that best fit only breaks ties
MAX_FAILED_ROUNDS = 10  # `vector_packing` gives up after this many consecutive failures


class ScoredCluster(MutableCluster):
    """A placement that computes gains for all VMs, or for all machines, at once."""

    def total_gain(self) -> float:
        """Return the gain of all active machines, without the price of moves."""
        return float(self._current_gains()[self.cluster.active].sum())

    def leave_gains(self) -> Array:
        """Return the gain of removing each VM minus the price of moving it, [M]; -inf if it may not move."""
        cluster = self.cluster
        vms = np.flatnonzero(cluster.can_move & (self.bin_of != UNPLACED))
        pms = self.bin_of[vms]
        released_demand = cluster.demand[cluster.shape_of[vms], self.variant_of[vms]].T

        gains = np.full(cluster.n_vms, -np.inf)
        gains[vms] = self._gains_at(self.free[:, pms] + released_demand, self.n_held[pms] - 1)
        gains[vms] -= self._current_gains()[pms] + self.coefficients.move_price * cluster.cost[vms]
        return gains

    def fragment_gains(self) -> Array:
        """Return the fragments that removing each VM eliminates, in chunks, [M]; -inf if it may not move.

        This is the gain of removing the VM, minus the gain that its demand would bring without any remainder.
        """
        weights = self.compiled_objective
        demand = self.cluster.demand[self.cluster.shape_of, np.maximum(self.variant_of, 0)]

        proportional_gains = np.zeros(self.cluster.n_vms)
        for term, chunk_gain in enumerate(self.coefficients.chunk_gain):
            chunk_size = int(weights.term_chunk[term]) * max(int(weights.term_nodes[term]), 1)
            proportional_gains += chunk_gain * demand[:, term_rows(weights, term)].sum(axis=1) / chunk_size
        return self.leave_gains() - proportional_gains

    def entry_gains(self, vm: int) -> Array:
        """Return the gain of putting an unplaced VM on each machine as each variant, [N, V]; -inf if illegal."""
        current_gains = self._current_gains()
        demands = self.cluster.variant_demands(vm)

        gains = np.full((self.cluster.n_pms, self.cluster.demand.shape[1]), -np.inf)
        for variant, is_legal in enumerate(self.legal_targets(vm)):
            free_after = self.free[:, is_legal] - demands[variant, :, None]
            gains[is_legal, variant] = self._gains_at(free_after, self.n_held[is_legal] + 1) - current_gains[is_legal]
        return gains

    def best_place(self, vm: int, excluded: tuple[int, int] | None = None) -> tuple[int, int, float]:
        """Return the best machine and variant for an unplaced VM, and the gain there, which is -inf if none is legal.

        Ties are broken by best fit. `excluded` is a machine and variant to leave out.
        """
        gains = self.entry_gains(vm)
        if excluded is not None:
            gains[excluded] = -np.inf

        best = int(np.argmax(gains - BEST_FIT_WEIGHT * self._free_fractions_after(vm)))
        pm, variant = divmod(best, gains.shape[1])
        return pm, variant, float(gains[pm, variant])

    def place_of(self, vm: int) -> tuple[int, int]:
        """Return the VM's current machine and variant."""
        return int(self.bin_of[vm]), int(self.variant_of[vm])

    def _free_fractions_after(self, vm: int) -> Array:
        """Return what each placement of the VM would leave free on its cells, as a fraction, [N, V]."""
        demand = self.cluster.demand[self.cluster.shape_of[vm]]
        free_after = np.zeros((self.cluster.n_pms, len(demand)))
        for resource in term_rows(self.compiled_objective, 0):
            free_after += np.where(demand[:, resource] > 0, self.free[resource][:, None] - demand[:, resource], 0)
        return free_after / max(int(self.cluster.capacity.max()), 1)

    def _gains_at(self, free: LongArray, n_held: IntArray) -> Array:
        return machine_gains(self.coefficients, chunks_of(self.compiled_objective, free), n_held)

    def _current_gains(self) -> Array:
        return machine_gains(self.coefficients, self.chunks, self.n_held)


def filter_score(
    cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float, rng: np.random.Generator
) -> IntArray:
    """Repeatedly move the VM that causes the most fragments to its best machine.

    VMs are tried in that order, with random tie-breaks, until a move lowers the objective. The search ends when none
    does. This is `HA` in the paper, modelled on the filter and score plugins of the Kubernetes scheduler. Unlike greedy
    search, it never evaluates the VM and the machine together.
    """
    deadline = clock.tick() + seconds
    current = ScoredCluster(cluster, weights)

    moves: list[Move] = []
    while len(moves) < max_moves:
        move = _make_first_improving_move(current, deadline, rng)
        if move is None:
            break
        moves.append(move)
    return np.array(moves, np.int32).reshape(-1, N_MOVE_COLUMNS)


def _make_first_improving_move(current: ScoredCluster, deadline: float, rng: np.random.Generator) -> Move | None:
    cluster = current.cluster
    leave_gains = current.leave_gains()
    n_movable = int(np.isfinite(leave_gains).sum())
    order = np.lexsort((rng.random(cluster.n_vms), -current.fragment_gains()))

    tried_keys: set[tuple[int, ...]] = set()
    for vm in order[:n_movable].tolist():
        if clock.tick() > deadline:
            return None

        source = current.place_of(vm)
        key = (*source, int(cluster.shape_of[vm]), int(cluster.class_of[vm]), *cluster.group_of[vm].tolist())
        if key in tried_keys:  # an earlier VM had exactly the same moves
            continue
        tried_keys.add(key)

        current.remove(vm)
        pm, variant, entry_gain = current.best_place(vm, excluded=source)
        if leave_gains[vm] + entry_gain > EPSILON:
            current.place(vm, pm, variant)
            return vm, pm, variant
        current.place(vm, *source)
    return None


def vector_packing(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    rng: np.random.Generator,
    alpha: int = 10,
) -> IntArray:
    """Repack at most `alpha` VMs per round. This is alpha-VBPP in the paper.

    Each round removes the VMs that cause the most fragments and repacks them, largest first, where they cost least:
    best fit decreasing (Panigrahy et al., "Heuristics for Vector Bin Packing", 2011). A round that does not lower the
    objective is undone, and the next one breaks ties differently.
    """
    deadline = clock.tick() + seconds
    current = ScoredCluster(cluster, weights)
    has_moved = np.zeros(cluster.n_vms, np.bool_)

    n_failures = 0
    while n_failures < MAX_FAILED_ROUNDS and has_moved.sum() < max_moves and clock.tick() < deadline:
        n_vms = min(alpha, max_moves - int(has_moved.sum()))
        moved_vms = _repack(current, has_moved, n_vms, rng)
        has_moved[moved_vms] = True
        n_failures = 0 if moved_vms else n_failures + 1

    return order_moves(cluster, weights, current.bin_of, current.variant_of, max_moves)


def _repack(current: ScoredCluster, has_moved: BoolArray, n_vms: int, rng: np.random.Generator) -> list[int]:
    """Remove and repack up to `n_vms` VMs. Return those that have moved, or none if the round was undone."""
    cluster = current.cluster
    gain_before = current.total_gain()

    vms = _select_vms_to_repack(current, has_moved, n_vms, rng)
    sources = {vm: current.place_of(vm) for vm in vms}
    for vm in vms:
        current.remove(vm)
    _place_largest_first(current, vms)

    moved_vms = [vm for vm in vms if current.place_of(vm) != sources[vm]]
    price = current.coefficients.move_price * float(cluster.cost[moved_vms].sum())
    all_placed = (current.bin_of[vms] != UNPLACED).all()
    if all_placed and current.total_gain() - price > gain_before + EPSILON:
        return moved_vms

    # Undo the round.
    for vm in moved_vms:
        if current.bin_of[vm] != UNPLACED:
            current.remove(vm)
    for vm in moved_vms:
        current.place(vm, *sources[vm])
    return []


def _select_vms_to_repack(
    current: ScoredCluster, has_moved: BoolArray, n_vms: int, rng: np.random.Generator
) -> list[int]:
    """Return up to `n_vms` unmoved VMs with the largest fragment gains, breaking ties at random."""
    fragment_gains = np.where(has_moved, -np.inf, current.fragment_gains())
    order = np.lexsort((rng.random(current.cluster.n_vms), -fragment_gains))
    return [vm for vm in order[:n_vms].tolist() if np.isfinite(fragment_gains[vm])]


def _place_largest_first(current: ScoredCluster, vms: list[int]) -> None:
    """Put each VM in its best place, in descending order of size. Stop at the first VM that fits nowhere."""
    cluster = current.cluster
    shape_size = cluster.shape_demand.sum(axis=1) * np.maximum(cluster.shape_nodes, 1)
    for vm in sorted(vms, key=lambda vm: -int(shape_size[cluster.shape_of[vm]])):
        pm, variant, gain = current.best_place(vm)
        if not np.isfinite(gain):
            break
        current.place(vm, pm, variant)


def pop(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    rng: np.random.Generator,
    parts: int = 8,
) -> IntArray:
    """Divide the machines at random into equal parts, and solve each exactly with its share of the moves.

    VMs in anti-affinity groups beyond hosts stay put. Source: Narayanan et al., "Solving Large-Scale Granular Resource
    Allocation Problems Efficiently with POP", SOSP 2021.
    """
    deadline = clock.tick() + seconds
    bin_of = cluster.bin_of.copy()
    variant_of = cluster.variant_of.copy()
    rack_groups = np.flatnonzero(cluster.group_scope != HOST)
    movable = cluster.movable & ~np.isin(cluster.group_of, rack_groups).any(axis=1)

    n_parts = max(1, min(parts, cluster.n_pms, max_moves))
    moves_left = max_moves  # what one part does not use goes to the next ones
    for i, shuffled_pms in enumerate(np.array_split(rng.permutation(cluster.n_pms), n_parts)):
        pms = np.sort(shuffled_pms)
        vms = np.flatnonzero(np.isin(cluster.bin_of, pms))
        part = replace(cluster.subcluster(pms), movable=movable[vms])

        parts_left = n_parts - i
        part_seconds = max(deadline - clock.tick(), 0.0) / parts_left
        part_objective = _objective_for_part(cluster, part, weights)
        result = solve_exact(part, part_objective, moves_left // parts_left, part_seconds, workers=1)
        if not result.proven:
            clock.report_cut_off()

        bin_of[vms] = pms[result.bin_of]
        variant_of[vms] = result.variant_of
        moves_left -= int(((result.bin_of != part.bin_of) | (result.variant_of != part.variant_of)).sum())

    return order_moves(cluster, weights, bin_of, variant_of, max_moves)


def _objective_for_part(cluster: Cluster, part: Cluster, weights: CompiledObjective) -> CompiledObjective:
    """Return an objective under which a chunk or an emptied machine is worth as much in the part as in the whole."""
    cluster_free = (cluster.capacity - cluster.used)[:, cluster.active].sum(axis=1, dtype=np.int64)
    part_free = (part.capacity - part.used)[:, part.active].sum(axis=1, dtype=np.int64)

    free_fractions = []
    for term in range(len(weights.term_weight)):
        rows = term_rows(weights, term)
        free_fractions.append(part_free[rows].sum() / max(int(cluster_free[rows].sum()), 1))

    empty_weight = weights.empty_weight * int(part.active.sum()) / max(int(cluster.active.sum()), 1)
    return weights._replace(term_weight=weights.term_weight * free_fractions, empty_weight=empty_weight, goal=-np.inf)
