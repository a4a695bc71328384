"""TODO."""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.resource_state import (
    UNPLACED,
    place,
    remove,
    room_mask,
)
from allocenv.jit import interpreted
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import count_member, others, permits
from allocenv.problems.vm.model import allocate_state, dimensions_of, legal, load
from allocenv.problems.vm.objective import (
    Rules,
    chunks_of,
    coefficients_of,
    loads_of,
    term_rows,
    total_of,
)
from allocenv.problems.vm.text import cells_text
from allocenv.problems.vm.units import amount_text

LEGAL = "legal"
ALREADY_THERE = "already there"
NOT_MOVABLE = "not movable"
HOST_DISABLED = "host disabled"
NOT_PERMITTED = "not permitted"
NO_ROOM = "no room"
ANTI_AFFINITY = "anti-affinity"

_legal, _permits, _others = interpreted(legal), interpreted(permits), interpreted(others)
_place, _remove = interpreted(place), interpreted(remove)
_count_member = interpreted(count_member)


class Obstacle(NamedTuple):
    """The reason why a move is illegal."""

    status: str  # one of the constants above
    detail: str  # human-readable sentence


class Placement:
    """Current machine of every VM (or UNPLACED) and the free resources. The initial cluster is not modified."""

    def __init__(self, cluster: Cluster, rules: Rules) -> None:
        self.cluster, self.rules, self.coefficients = cluster, rules, coefficients_of(cluster, rules)
        self.state = allocate_state(1, dimensions_of(cluster))
        load(self.state, 0, cluster)
        alloc = self.state.alloc
        self.bin_of: IntArray = alloc.bin_of[0]
        self.variant_of: IntArray = alloc.variant_of[0]
        self.n_held: IntArray = alloc.n_held[0]  # [N]
        self.free: LongArray = alloc.capacity[0].astype(np.int64) - alloc.used[0]  # [K*C + P, N]
        self.chunks = chunks_of(rules, self.free)  # [T, N]
        self._n_chunks = self.chunks[:, cluster.active].sum(1)
        self._loads = loads_of(rules, alloc.capacity[0], alloc.used[0])  # [L, N]
        self._load = self._loads[:, cluster.active].sum(1)
        self._n_emptied = int((self.n_held[cluster.active] == 0).sum())

    def objective(self) -> float:
        """Return the current objective."""
        return total_of(self.coefficients, self._n_chunks, self._n_emptied, self._load)

    def obstacle(self, vm: int, pm: int, variant: int) -> Obstacle | None:
        """Return why the VM may not move there now, or None if it may."""
        if _legal(self.state, 0, vm, pm, variant):
            return self._spread_obstacle(vm, pm)
        cluster = self.cluster
        name, host = cluster.vm_ids[vm], cluster.pm_ids[pm]
        if not cluster.can_move[vm]:
            return Obstacle(NOT_MOVABLE, f"{name} may not be moved")
        if (self.bin_of[vm], self.variant_of[vm]) == (pm, variant):
            return Obstacle(ALREADY_THERE, f"{name} is on {place_text(cluster, pm, self.cells(vm))} already")
        if not cluster.active[pm]:
            return Obstacle(HOST_DISABLED, f"{host} is not active")
        if not cluster.allowed[cluster.class_of[vm], pm]:
            return Obstacle(NOT_PERMITTED, f"{name} may not run on {host}")
        need = self.demand(vm, variant)
        missing = need - self.free[:, pm]
        if self.bin_of[vm] == pm:
            missing -= self.demand(vm, int(self.variant_of[vm]))
        if len(short := np.flatnonzero((missing > 0) & (need > 0))):
            lacks = ", ".join(_row_text(cluster, int(r), int(missing[r])) for r in short)
            return Obstacle(NO_ROOM, f"{host} lacks {lacks}")
        group = next(
            group for group in self.groups(vm) if self.other_members(group, vm)[pm] >= cluster.group_limit[group]
        )
        where = f"the rack of {host}" if cluster.group_scope[group] else host
        held, limit = self.other_members(group, vm)[pm], cluster.group_limit[group]
        return Obstacle(ANTI_AFFINITY, f"{where} holds {held} of its anti-affinity group, at most {limit}")

    def _spread_obstacle(self, vm: int, pm: int) -> Obstacle | None:
        """Return the spread rule that keeps the VM off the machine, if any. Kernels never move such VMs."""
        cluster = self.cluster
        for rule in cluster.spreads_of.get(vm, ()):
            members = [cluster.vm_index[name] for name in rule.counted if name not in rule.daemons]
            pm_of = {cluster.vm_ids[i]: cluster.pm_ids[pm if i == vm else self.bin_of[i]] for i in members}
            if cluster.vm_ids[vm] in rule.violations(pm_of):
                return Obstacle(NOT_PERMITTED, f"{cluster.vm_ids[vm]} on {cluster.pm_ids[pm]} would break {rule.name}")
        return None

    def move(self, vm: int, pm: int, variant: int) -> None:
        """Move the VM. The caller must have checked `obstacle`."""
        source = self._remove(vm)
        self._place(vm, pm, variant)
        self._update([source, pm] if source != pm else [pm])

    def remove(self, vm: int) -> None:
        """Remove the VM from its machine."""
        self._update([self._remove(vm)])

    def place(self, vm: int, pm: int, variant: int) -> None:
        """Place an unplaced VM on a machine."""
        self._place(vm, pm, variant)
        self._update([pm])

    def demand(self, vm: int, variant: int) -> LongArray:
        """Return the VM's demand on a machine as the variant: [K*C + P]."""
        found: LongArray = self.cluster.demand[self.cluster.shape_of[vm], variant].astype(np.int64)
        return found

    def cells(self, vm: int) -> tuple[int, ...]:
        """Return the cells that the VM occupies now."""
        return self.cluster.cells_of(vm, int(self.variant_of[vm]))

    def groups(self, vm: int) -> list[int]:
        """Return the anti-affinity groups of the VM."""
        return [int(g) for g in self.cluster.group_of[vm] if g >= 0]

    def domain(self, group: int, pm: int) -> int:
        """Return the machine's host or rack index, depending on the scope of the group."""
        return int(self.state.where.domain_of[0, self.cluster.group_scope[group], pm])

    def other_members(self, group: int, vm: int) -> LongArray:
        """Return the number of other members of the group in the host or rack of each machine: [N]."""
        found: LongArray = _others(self.state.where, 0, group, self.bin_of[vm], slice(None))
        return found

    def best_fit(self, vm: int, but: int) -> tuple[int, int] | None:
        """Return the machine in use and the variant that leave the least spare room to an unplaced VM, except on `but`.

        None: no machine in use has room.
        """
        shape = self.cluster.shape_of[vm]
        ways = self.cluster.demand[shape, : self.cluster.n_variants[shape]]
        takes = (
            room_mask(ways, self.free) & _permits(self.state.where, 0, vm, UNPLACED, slice(None)) & (self.n_held > 0)
        )
        takes[:, but] = False
        variants, pms = np.nonzero(takes)
        if not len(pms):
            return None
        rows = term_rows(self.rules, 0)
        best = int(np.argmin(np.where(ways[variants][:, rows].T > 0, self.free[rows][:, pms], 0).sum(0)))
        return int(pms[best]), int(variants[best])

    def _remove(self, vm: int) -> int:
        """Remove the VM from its machine, which is returned. `_update` has to follow."""
        pm = int(self.bin_of[vm])
        _remove(self.state.alloc, 0, vm)
        _count_member(self.state.where, 0, vm, pm, -1)
        self._n_emptied += int(self.cluster.active[pm] and self.n_held[pm] == 0)
        return pm

    def _place(self, vm: int, pm: int, variant: int) -> None:
        """Place an unplaced VM on a machine. `_update` has to follow."""
        _place(self.state.alloc, 0, vm, pm, variant)
        _count_member(self.state.where, 0, vm, pm, 1)
        self._n_emptied -= int(self.cluster.active[pm] and self.n_held[pm] == 1)

    def _update(self, pms: list[int]) -> None:
        """Update what depends on the resources in use on these machines."""
        alloc, active = self.state.alloc, self.cluster.active[pms]
        capacity, used = alloc.capacity[0][:, pms], alloc.used[0][:, pms]
        self.free[:, pms] = free = capacity.astype(np.int64) - used
        chunks = chunks_of(self.rules, free)
        self._n_chunks += ((chunks - self.chunks[:, pms]) * active).sum(1)
        self.chunks[:, pms] = chunks
        if len(self._loads):
            loads = loads_of(self.rules, capacity, used)
            self._load += ((loads - self._loads[:, pms]) * active).sum(1)
            self._loads[:, pms] = loads


def place_text(cluster: Cluster, pm: int, cells: tuple[int, ...]) -> str:
    """Format a place as `pm_12 node 0` or `pm_3 node 0+1`; without cells if there is at most one."""
    if cluster.n_cells == 1 or not cells:
        return cluster.pm_ids[pm]
    return f"{cluster.pm_ids[pm]} {cluster.cell_word} {cells_text(cells)}"


def _row_text(cluster: Cluster, row: int, amount: int) -> str:
    """Format an amount of one capacity row, with its cell if machines have several."""
    c = len(cluster.cell_resources)
    if row >= cluster.n_cells * c:
        return amount_text(cluster.host_resources[row - cluster.n_cells * c], amount)
    text = amount_text(cluster.cell_resources[row % c], amount)
    return text if cluster.n_cells == 1 else f"{text} on {cluster.cell_word} {row // c}"
