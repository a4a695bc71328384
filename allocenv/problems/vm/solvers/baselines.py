"""Rules that VMR2L was compared with (Ding et al., EuroSys 2025, section 5), for comparison, not for planning."""

from dataclasses import replace

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import UNPLACED, room_mask
from allocenv.jit import interpreted
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import RACK
from allocenv.problems.vm.constraints import permits as may_run
from allocenv.problems.vm.objective import Rules, chunks_of, gain_of, term_rows
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.solvers.exact import solve_exact
from allocenv.problems.vm.solvers.ordering import order_moves

EPSILON = 1e-9
BEST_FIT = 1e-6  # weight of best fit relative to gains, for tie-breaking
permits = interpreted(may_run)


class Scored(Placement):
    """A placement, with the gains of a VM on all machines at once."""

    def leave_gains(self) -> Array:
        """Return the gain of removing each VM, minus the price of moving it [M]; -inf if it may not move."""
        cluster = self.cluster
        vms = np.flatnonzero(cluster.can_move & (self.bin_of != UNPLACED))
        pms = self.bin_of[vms]
        back = cluster.demand[cluster.shape_of[vms], self.variant_of[vms]].T
        gains = np.full(cluster.n_vms, -np.inf)
        gains[vms] = self._gain(self.free[:, pms] + back, self.n_held[pms] - 1)
        gains[vms] -= self._gains()[pms] + self.coefficients.move * cluster.cost[vms]
        return gains

    def fragment_gains(self) -> Array:
        """Return how many chunks' worth of fragments the removal of each VM eliminates [M]; -inf if it may not move.

        This is the gain of removing the VM, minus the gain that the same amount would have without any remainder.
        """
        demand = self.cluster.demand[self.cluster.shape_of, np.maximum(self.variant_of, 0)]
        at_best = np.zeros(self.cluster.n_vms)
        for t, chunk in enumerate(self.coefficients.chunk):
            size = int(self.rules.term_chunk[t]) * max(int(self.rules.term_nodes[t]), 1)
            at_best += chunk * demand[:, term_rows(self.rules, t)].sum(1) / size
        return self.leave_gains() - at_best

    def entry_gains(self, vm: int) -> Array:
        """Return the gain of placing an unplaced VM on each machine as each variant [N, V]; -inf if illegal."""
        cluster, now = self.cluster, self._gains()
        shape = cluster.shape_of[vm]
        gains = np.full((cluster.n_pms, cluster.demand.shape[1]), -np.inf)
        free, demand = self.free, cluster.demand[shape, : cluster.n_variants[shape]]
        takes = room_mask(demand, free) & permits(self.state.where, 0, vm, UNPLACED, slice(None))
        for variant, fits in enumerate(takes):
            gains[fits, variant] = (
                self._gain(free[:, fits] - demand[variant, :, None], self.n_held[fits] + 1) - now[fits]
            )
        return gains

    def best_place(self, vm: int, but: tuple[int, int] | None = None) -> tuple[int, int, float]:
        """Return the cheapest machine and variant for an unplaced VM, and its gain (-inf: it fits nowhere).

        Ties are broken by best fit. `but` is a machine and variant to exclude.
        """
        entry = self.entry_gains(vm)
        if but is not None:
            entry[but] = -np.inf
        best = int(np.argmax(entry - BEST_FIT * self._spare(vm)))
        pm, variant = divmod(best, entry.shape[1])
        return pm, variant, float(entry[pm, variant])

    def total(self) -> float:
        """Return the gain of all active machines, without the price of moves."""
        return float(self._gains()[self.cluster.active].sum())

    def _spare(self, vm: int) -> Array:
        """Return the free share of the first term's resource after placing the VM, by machine and variant [N, V]."""
        cluster, demand = self.cluster, self.cluster.demand[self.cluster.shape_of[vm]]
        left, free = np.zeros((cluster.n_pms, len(demand))), self.free
        for row in term_rows(self.rules, 0):
            left += np.where(demand[:, row] > 0, free[row][:, None] - demand[:, row], 0)
        return left / max(int(cluster.capacity.max()), 1)

    def _gain(self, free: LongArray, held: IntArray) -> Array:
        return gain_of(self.coefficients, chunks_of(self.rules, free), held)

    def _gains(self) -> Array:
        """Return the current gain of each machine: [N]."""
        return gain_of(self.coefficients, self.chunks, self.n_held)


def filter_score(cluster: Cluster, rules: Rules, max_moves: int, seconds: float, rng: np.random.Generator) -> IntArray:
    """Return moves [n, 3] that each take the VM with the most fragments to its cheapest machine, ties by best fit.

    VMs are tried in that order (random among equals) until a move lowers the objective. The search ends when none does.
    This is `HA` in the comparison, modelled on the filter and score plugins of the Kubernetes scheduler. Unlike greedy
    search it never evaluates VM and machine together.
    """
    deadline = perf_counter() + seconds
    now = Scored(cluster, rules)
    moves: list[tuple[int, int, int]] = []
    while len(moves) < max_moves:
        move = _next_move(now, deadline, rng)
        if move is None:
            break
        moves.append(move)
    return np.array(moves, np.int32).reshape(-1, 3)


def _next_move(now: Scored, deadline: float, rng: np.random.Generator) -> tuple[int, int, int] | None:
    """Carry out and return the first move that gains. Return None if there is none or time is up."""
    cluster, leave, fragments = now.cluster, now.leave_gains(), now.fragment_gains()
    order = np.lexsort((rng.random(len(leave)), -fragments))
    tried: set[tuple[int, ...]] = set()
    for vm in order[: int(np.isfinite(leave).sum())].tolist():
        if perf_counter() > deadline:
            return None
        place = int(now.bin_of[vm]), int(now.variant_of[vm])
        look = (*place, int(cluster.shape_of[vm]), int(cluster.class_of[vm]), *cluster.group_of[vm].tolist())
        if look in tried:  # a VM with the same possible moves
            continue
        tried.add(look)
        now.remove(vm)
        pm, to, gain = now.best_place(vm, but=place)
        if leave[vm] + gain > EPSILON:
            now.place(vm, pm, to)
            return vm, pm, to
        now.place(vm, *place)
    return None


def vector_packing(
    cluster: Cluster, rules: Rules, max_moves: int, seconds: float, rng: np.random.Generator, alpha: int = 10
) -> IntArray:
    """Return moves [n, 3] after rounds that each repack at most `alpha` VMs, with at most `max_moves` moves in total.

    Each round of alpha-VBPP removes the VMs whose removal eliminates the most fragments and repacks them, largest
    first, where they cost least: best fit decreasing (Panigrahy et al., "Heuristics for Vector Bin Packing", 2011). A
    round that does not lower the objective is undone, and the next one draws other VMs among equals. The search ends
    after ten such rounds in a row.
    """
    deadline = perf_counter() + seconds
    now = Scored(cluster, rules)
    moved = np.zeros(cluster.n_vms, np.bool_)
    failures = 0
    while failures < 10 and not moved.sum() >= max_moves and perf_counter() < deadline:
        n = min(alpha, max_moves - int(moved.sum()))
        vms = _round(now, moved, n, rng)
        failures = 0 if len(vms) else failures + 1
        moved[vms] = True
    return order_moves(cluster, rules, now.bin_of, now.variant_of, max_moves)


def _round(now: Scored, moved: BoolArray, n: int, rng: np.random.Generator) -> list[int]:
    """Remove and repack up to `n` VMs; return those that moved (none if the round gains nothing)."""
    leave = np.where(moved, -np.inf, now.fragment_gains())
    order = np.lexsort((rng.random(len(leave)), -leave))[:n]
    taken = [int(vm) for vm in order if np.isfinite(leave[vm])]
    before = now.total()
    places = {vm: (int(now.bin_of[vm]), int(now.variant_of[vm])) for vm in taken}
    for vm in taken:
        now.remove(vm)
    size = now.cluster.shape_demand.sum(1) * np.maximum(now.cluster.shape_nodes, 1)
    for vm in sorted(taken, key=lambda vm: -int(size[now.cluster.shape_of[vm]])):
        pm, variant, gain = now.best_place(vm)
        if not np.isfinite(gain):
            break
        now.place(vm, pm, variant)
    gone = [vm for vm in taken if (int(now.bin_of[vm]), int(now.variant_of[vm])) != places[vm]]
    price = now.coefficients.move * float(now.cluster.cost[gone].sum())
    if (now.bin_of[taken] >= 0).all() and now.total() - price > before + EPSILON:
        return gone
    for vm in gone:
        if now.bin_of[vm] >= 0:
            now.remove(vm)
    for vm in gone:
        now.place(vm, *places[vm])
    return []


def pop(
    cluster: Cluster, rules: Rules, max_moves: int, seconds: float, rng: np.random.Generator, parts: int = 8
) -> IntArray:
    """Return moves [n, 3] that take each part of the cluster to its optimum.

    Machines (with their VMs) are assigned at random to parts of equal size, each with its share of the moves: Narayanan
    et al., "Solving Large-Scale Granular Resource Allocation Problems Efficiently with POP", SOSP 2021. VMs in groups
    that span racks do not move.
    """
    deadline = perf_counter() + seconds
    bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
    spans: BoolArray = np.asarray(np.isin(cluster.group_of, np.flatnonzero(cluster.group_scope == RACK)).any(1))
    parts = max(1, min(parts, cluster.n_pms, max_moves))
    left = max_moves
    for i, pms in enumerate(np.array_split(rng.permutation(cluster.n_pms), parts)):
        share = left // (parts - i)  # moves that a part does not use go to the next
        pms = np.sort(pms)
        vms = np.flatnonzero(np.isin(cluster.bin_of, pms))
        part = replace(cluster.subcluster(pms), movable=cluster.movable[vms] & ~spans[vms])
        seconds_left = max(deadline - perf_counter(), 0.0) / (parts - i)
        found = solve_exact(part, _part_rules(cluster, part, rules), share, seconds_left, workers=1)
        bin_of[vms], variant_of[vms] = pms[found.bin_of], found.variant_of
        left -= int(((found.bin_of != part.bin_of) | (found.variant_of != part.variant_of)).sum())
    return order_moves(cluster, rules, bin_of, variant_of, max_moves)


def _part_rules(cluster: Cluster, part: Cluster, rules: Rules) -> Rules:
    """Return rules under which a chunk is worth as much in the part as in the whole cluster."""
    free, mine = ((x.capacity - x.used)[:, x.active].sum(1, dtype=np.int64) for x in (cluster, part))
    shares = [
        mine[rows].sum() / max(free[rows].sum(), 1)
        for rows in (term_rows(rules, t) for t in range(len(rules.term_weight)))
    ]
    empty = rules.empty_weight * int(part.active.sum()) / max(int(cluster.active.sum()), 1)
    return rules._replace(term_weight=rules.term_weight * shares, empty_weight=empty, goal=-np.inf)
