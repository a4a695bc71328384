"""One cluster, changed move by move, with an explanation for each illegal move.

`MutableCluster` runs the kernels of `model.py` as plain Python. Plans, their checks and the baselines make only tens of
moves, so they need not wait for kernels to compile.
"""

from collections.abc import Callable
from typing import NamedTuple, cast

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray, resource_state
from allocenv.jit import interpreted
from allocenv.problems.vm import constraints, model
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import cells_text
from allocenv.problems.vm.cluster.units import amount_text
from allocenv.problems.vm.reward.objective import (
    CompiledObjective,
    chunks_of,
    coefficients_of,
    loads_of,
    machine_fills,
    objective_from_totals,
    term_rows,
)

# The statuses of a move
LEGAL = "legal"
ALREADY_THERE = "already there"
NOT_MOVABLE = "not movable"
HOST_DISABLED = "host disabled"
NOT_PERMITTED = "not permitted"
NO_ROOM = "no room"
ANTI_AFFINITY = "anti-affinity"

_is_legal = interpreted(model.is_legal)
_place = interpreted(resource_state.place)
_remove = interpreted(resource_state.remove)
_count_member = interpreted(constraints.count_member)

# Given `_ALL_MACHINES` in place of a machine, these two return an array [N].
_ALL_MACHINES = slice(None)
_permits = cast(Callable[..., BoolArray], interpreted(constraints.permits))
_count_other_members = cast(Callable[..., LongArray], interpreted(constraints.count_other_members))


class Obstacle(NamedTuple):
    """The reason why a move is illegal."""

    status: str  # one of the statuses above
    detail: str  # a sentence for the user


class MutableCluster:
    """The current machine of every VM, the free resources and the objective.

    Args:
        cluster: the initial placement. It is not modified.
        compiled_objective: the objective.
    """

    def __init__(self, cluster: Cluster, weights: CompiledObjective) -> None:
        self.cluster = cluster
        self.compiled_objective = weights
        self.coefficients = coefficients_of(cluster, weights)

        self.state = model.allocate_state(1, model.dimensions_of(cluster))
        model.load_cluster(self.state, 0, cluster)

        alloc = self.state.alloc
        self.bin_of: IntArray = alloc.bin_of[0]  # [M]  or UNPLACED
        self.variant_of: IntArray = alloc.variant_of[0]  # [M]
        self.n_held: IntArray = alloc.n_held[0]  # [N]
        self.free: LongArray = alloc.capacity[0].astype(np.int64) - alloc.used[0]  # [R, N]

        # What the objective needs is brought up to date only when it is read.
        self._changed_pms: set[int] = set()
        self._chunks = chunks_of(weights, self.free)  # [T, N]
        self._loads = loads_of(weights, alloc.capacity[0], alloc.used[0])  # [L, N]
        self._fills = machine_fills(weights, self.coefficients.typical, self.free)  # [N]

        # Totals over the active machines
        self._total_chunks = self._chunks[:, cluster.active].sum(axis=1)
        self._total_loads = self._loads[:, cluster.active].sum(axis=1)
        self._total_fill = int(self._fills[cluster.active].sum())
        self._n_emptied = int((self.n_held[cluster.active] == 0).sum())

    @property
    def chunks(self) -> LongArray:
        """The chunks of each term on each machine, [T, N]."""
        self._refresh()
        return self._chunks

    @property
    def total_fill(self) -> int:
        """The fill of all active machines."""
        self._refresh()
        return self._total_fill

    def objective(self) -> float:
        """Return the current objective."""
        self._refresh()
        return objective_from_totals(
            self.coefficients, self._total_chunks, self._n_emptied, self._total_loads, self._total_fill
        )

    def obstacle(self, vm: int, pm: int, variant: int) -> Obstacle | None:
        """Return why the VM may not move to the machine as `variant`, or None if it may."""
        if _is_legal(self.state, 0, vm, pm, variant):
            return self._spread_obstacle(vm, pm) or self._affinity_obstacle(vm, pm)

        cluster = self.cluster
        vm_id = cluster.vm_ids[vm]
        pm_id = cluster.pm_ids[pm]

        if not cluster.can_move[vm]:
            return Obstacle(NOT_MOVABLE, f"{vm_id} may not be moved")
        if self.bin_of[vm] == pm and self.variant_of[vm] == variant:
            return Obstacle(ALREADY_THERE, f"{vm_id} is on {place_text(cluster, pm, self.cells(vm))} already")
        if not cluster.active[pm]:
            return Obstacle(HOST_DISABLED, f"{pm_id} is not active")
        if not cluster.allowed[cluster.class_of[vm], pm]:
            return Obstacle(NOT_PERMITTED, f"{vm_id} may not run on {pm_id}")
        return self._capacity_obstacle(vm, pm, variant) or self._anti_affinity_obstacle(vm, pm)

    def move(self, vm: int, pm: int, variant: int) -> None:
        """Move the VM. The caller must have checked `obstacle`."""
        self.remove(vm)
        self.place(vm, pm, variant)

    def remove(self, vm: int) -> None:
        """Take the VM off its machine, which leaves it UNPLACED."""
        pm = int(self.bin_of[vm])
        self.free[:, pm] += self.demand(vm, int(self.variant_of[vm]))
        self._changed_pms.add(pm)

        _remove(self.state.alloc, 0, vm)
        _count_member(self.state.constraints, 0, vm, pm, -1)
        if self.cluster.active[pm] and self.n_held[pm] == 0:
            self._n_emptied += 1

    def place(self, vm: int, pm: int, variant: int) -> None:
        """Put an unplaced VM on a machine."""
        self.free[:, pm] -= self.demand(vm, variant)
        self._changed_pms.add(pm)

        _place(self.state.alloc, 0, vm, pm, variant)
        _count_member(self.state.constraints, 0, vm, pm, 1)
        if self.cluster.active[pm] and self.n_held[pm] == 1:
            self._n_emptied -= 1

    def demand(self, vm: int, variant: int) -> LongArray:
        """Return the VM's resource demand as `variant`, [R]."""
        demand: LongArray = self.cluster.demand[self.cluster.shape_of[vm], variant].astype(np.int64)
        return demand

    def cells(self, vm: int) -> tuple[int, ...]:
        """Return the cells that the VM currently occupies."""
        return self.cluster.cells_of(vm, int(self.variant_of[vm]))

    def groups(self, vm: int) -> list[int]:
        """Return the anti-affinity groups of the VM."""
        return [int(group) for group in self.cluster.group_of[vm] if group >= 0]

    def domain(self, group: int, pm: int) -> int:
        """Return the index of the machine's domain in the group's scope."""
        return int(self.state.constraints.domain_of[0, self.cluster.group_scope[group], pm])

    def other_members(self, group: int, vm: int) -> LongArray:
        """Return how many of the group's members, other than `vm`, are in the domain of each machine, [N]."""
        return _count_other_members(self.state.constraints, 0, group, self.bin_of[vm], _ALL_MACHINES)

    def legal_targets(self, vm: int) -> BoolArray:
        """Return where an unplaced VM may be put, as a mask [its variants, N]."""
        has_room = resource_state.room_mask(self.cluster.variant_demands(vm), self.free)
        return has_room & _permits(self.state.constraints, 0, vm, resource_state.UNPLACED, _ALL_MACHINES)

    def best_fit(self, vm: int, excluded_pm: int) -> tuple[int, int] | None:
        """Return the machine and variant that an unplaced VM fills most tightly, or None if it fits nowhere.

        Empty machines and `excluded_pm` are not considered. The fit is measured in the resource of the objective's
        first term.
        """
        is_candidate = self.legal_targets(vm) & (self.n_held > 0)
        is_candidate[:, excluded_pm] = False
        variants, pms = np.nonzero(is_candidate)
        if len(pms) == 0:
            return None

        resources = term_rows(self.compiled_objective, 0)
        takes_cell = self.cluster.variant_demands(vm)[variants][:, resources].T > 0  # [cells, candidates]
        free = np.where(takes_cell, self.free[resources][:, pms], 0).sum(axis=0)
        best = int(np.argmin(free))
        return int(pms[best]), int(variants[best])

    def _capacity_obstacle(self, vm: int, pm: int, variant: int) -> Obstacle | None:
        demand = self.demand(vm, variant)
        shortfall = demand - self.free[:, pm]
        if self.bin_of[vm] == pm:
            shortfall -= self.demand(vm, int(self.variant_of[vm]))

        resources = np.flatnonzero((shortfall > 0) & (demand > 0)).tolist()
        if not resources:
            return None
        amounts = [_resource_text(self.cluster, resource, int(shortfall[resource])) for resource in resources]
        return Obstacle(NO_ROOM, f"{self.cluster.pm_ids[pm]} lacks {', '.join(amounts)}")

    def _anti_affinity_obstacle(self, vm: int, pm: int) -> Obstacle:
        """Explain a move that only an anti-affinity group forbids."""
        cluster = self.cluster
        limits = cluster.group_limit
        group = next(group for group in self.groups(vm) if self.other_members(group, vm)[pm] >= limits[group])

        pm_id = cluster.pm_ids[pm]
        wider_domain = "topology domain" if cluster.format == "kubernetes" else "rack"
        domain = pm_id if cluster.group_scope[group] == constraints.HOST else f"the {wider_domain} of {pm_id}"
        n_members = self.other_members(group, vm)[pm]
        detail = f"{domain} holds {n_members} of its anti-affinity group, at most {limits[group]}"
        return Obstacle(ANTI_AFFINITY, detail)

    def _spread_obstacle(self, vm: int, pm: int) -> Obstacle | None:
        """Check the VM's spread rules. The kernels can ignore them, because they never move such VMs."""
        cluster = self.cluster
        vm_id = cluster.vm_ids[vm]
        pm_id = cluster.pm_ids[pm]

        for rule in cluster.spreads_of.get(vm, ()):
            members = [name for name in rule.neighbour_vms if name not in rule.daemon_hosts]
            pm_of = {name: cluster.pm_ids[self.bin_of[cluster.vm_index[name]]] for name in members}
            pm_of[vm_id] = pm_id
            if vm_id in rule.violations(pm_of):
                return Obstacle(NOT_PERMITTED, f"{vm_id} on {pm_id} would break {rule.name}")
        return None

    def _affinity_obstacle(self, vm: int, pm: int) -> Obstacle | None:
        """Check a waiting VM's affinity to other waiting VMs. The first VM of its kind may start anywhere."""
        cluster = self.cluster
        vm_id = cluster.vm_ids[vm]
        pm_id = cluster.pm_ids[pm]

        for rule in cluster.pending_affinities:
            if vm_id not in rule.vms:
                continue

            others = [cluster.vm_index[name] for name in rule.neighbour_vms if name in cluster.vm_index]
            started = [other for other in others if other != vm and self.bin_of[other] != cluster.bin_of[other]]
            domains = {rule.domain_of.get(cluster.pm_ids[self.bin_of[other]]) for other in started}
            is_first = not started and vm_id in rule.neighbour_vms
            if not is_first and rule.domain_of.get(pm_id) not in domains:
                return Obstacle(NOT_PERMITTED, f"{vm_id} on {pm_id} would break {rule.name}")
        return None

    def _refresh(self) -> None:
        """Update the chunks, loads and fills of the machines that have changed, and their totals."""
        if not self._changed_pms:
            return

        pms = np.fromiter(self._changed_pms, np.int64)
        self._changed_pms.clear()
        active = self.cluster.active[pms]
        free = self.free[:, pms]

        chunks = chunks_of(self.compiled_objective, free)
        self._total_chunks += ((chunks - self._chunks[:, pms]) * active).sum(axis=1)
        self._chunks[:, pms] = chunks

        if len(self._loads):
            capacity = self.cluster.capacity[:, pms]
            loads = loads_of(self.compiled_objective, capacity, capacity - free)
            self._total_loads += ((loads - self._loads[:, pms]) * active).sum(axis=1)
            self._loads[:, pms] = loads

        if self.compiled_objective.fill_weight:
            fills = machine_fills(self.compiled_objective, self.coefficients.typical, free)
            self._total_fill += int((fills - self._fills[pms]) @ active)
            self._fills[pms] = fills


def place_text(cluster: Cluster, pm: int, cells: tuple[int, ...]) -> str:
    """Format a place as `pm_12 node 0` or `pm_3 node 0+1`. The cells are omitted if machines have only one."""
    if cluster.n_cells == 1 or not cells:
        return cluster.pm_ids[pm]
    return f"{cluster.pm_ids[pm]} {cluster.cell_word} {cells_text(cells)}"


def _resource_text(cluster: Cluster, resource: int, amount: int) -> str:
    """Format an amount of one row of the capacity, naming its cell if machines have several."""
    text = amount_text(cluster.row_names[resource], amount)
    if resource >= cluster.n_cell_rows or cluster.n_cells == 1:
        return text
    return f"{text} on {cluster.cell_word} {resource // len(cluster.cell_resources)}"
