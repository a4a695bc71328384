"""Moves that repair what a snapshot breaks already. They come first in every plan.

Solvers need a feasible start and rules that do not depend on the placement, so readers raise the capacity of overloaded
machines and pin the pods of a broken spread. `with_real_limits` undoes both; repairs are made, and whole plans judged,
on that cluster. `after_repairs` returns the cluster on which solvers go on.
"""

from collections import ChainMap, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import NamedTuple

import numpy as np

from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.placement_rules import Overload, PlacementRule
from allocenv.problems.vm.plan.steps import REPAIRS, Transfer
from allocenv.problems.vm.plan.violations import excess
from allocenv.problems.vm.readers import SPREAD, UNEVEN
from allocenv.problems.vm.scenarios import avoid_machines
from allocenv.problems.vm.units import MEASURED_CPU

TARGETS_COMPARED = 20  # for each move


class Repair(NamedTuple):
    """A move towards a placement that keeps a broken rule."""

    move: Transfer
    reason: str


def with_real_limits(snapshot: Cluster) -> Cluster:
    """Return the snapshot with the real capacity of overloaded machines, and with spread pods free to move."""
    if not snapshot.overloads and not snapshot.spreads:
        return snapshot

    capacity = snapshot.capacity.copy()
    for overload in snapshot.overloads:
        row = snapshot.row_of(overload.resource, overload.cell)
        capacity[row, snapshot.pm_ids.index(overload.pm)] = max(overload.limit, 0)
    released = np.array([snapshot.pin_reasons.get(vm) == UNEVEN for vm in snapshot.vm_ids], np.bool_)

    placing = snapshot.with_placeholders
    if placing is not None:
        placing = with_real_limits(replace(placing, overloads=snapshot.overloads, spreads=snapshot.spreads))
    return replace(
        snapshot,
        capacity=capacity,
        movable=snapshot.movable | released,
        pin_reasons={vm: reason for vm, reason in snapshot.pin_reasons.items() if reason != UNEVEN},
        with_placeholders=placing,
    )


def after_repairs(cluster: Cluster, repairs: Sequence[Repair]) -> Cluster:
    """Return the cluster after the repairs, such that no move of a solver can undo them."""
    if repairs:
        cluster = cluster.after_moves([repair.move for repair in repairs])
        moved = np.isin(np.arange(cluster.n_vms), [repair.move[0] for repair in repairs])
        cluster = replace(cluster, movable=cluster.movable & ~moved, tightened=(*cluster.tightened, "repairs first"))
    if cluster.overloads:
        cluster = replace(
            avoid_machines(cluster, [overload.pm for overload in cluster.overloads]),
            capacity=np.maximum(cluster.capacity, cluster.used).astype(np.int32),
            tightened=(*cluster.tightened, "no moves to overloaded machines"),
        )
    return _within_domains(cluster) if cluster.spreads else cluster


def _within_domains(cluster: Cluster) -> Cluster:
    """Confine spread pods to their domains, so that the counts stay as they are. Those of overfull domains stay."""
    pm_of = cluster.machines_by_vm(cluster.bin_of)
    targets = {vm: cluster.allowed[cluster.class_of[vm]].copy() for vm in cluster.spreads_of}
    for rule in cluster.spreads:
        domains = np.array([rule.domain_of.get(pm) for pm in cluster.pm_ids])
        overfull = rule.violations(pm_of)
        for name in set(rule.counted).difference(rule.daemons):
            vm = cluster.vm_index[name]
            targets[vm] &= (domains == domains[cluster.bin_of[vm]]) & (name not in overfull)

    stuck = [vm for vm, pms in targets.items() if not np.delete(pms, cluster.bin_of[vm]).any()]
    rows, classes = np.unique(np.array([*targets.values()]).reshape(-1, cluster.n_pms), axis=0, return_inverse=True)
    class_of = cluster.class_of.copy()
    class_of[list(targets)] = len(cluster.allowed) + classes.ravel()
    return replace(
        cluster,
        allowed=np.vstack([cluster.allowed, rows]).astype(np.bool_),
        class_of=class_of,
        movable=cluster.movable & ~np.isin(np.arange(cluster.n_vms), stuck),
        pin_reasons={**{cluster.vm_ids[vm]: SPREAD for vm in stuck}, **cluster.pin_reasons},
        spreads=(),
    )


def find_repairs(
    cluster: Cluster, rules: Rules, max_moves: int, seconds: float, drain: Collection[str] = ()
) -> list[Repair]:
    """Return legal moves that repair broken rules and overloaded machines, as far as a greedy search finds them.

    Each VM moves at most once. Where a VM has room nowhere, one other VM may make room for it.

    Args:
        cluster: as `with_real_limits` returns it.
        rules: the objective of the plan. If it empties machines, repairs prefer targets that are in use.
        drain: machines that will be emptied. Their VMs are tried first, since they have to move anyway.
    """
    if not cluster.overloads and not cluster.hard_rules:
        return []

    search = _Search(cluster, rules, max_moves, perf_counter() + seconds, drain)
    # Making room is slow, so it waits until all direct moves are made.
    for make_room in (False, True):
        for rule in cluster.hard_rules:
            search.repair_rule(rule, make_room)
        for overload in cluster.overloads:
            if overload.pm not in drain and overload.limit >= 0:
                search.relieve(overload, make_room)
    return search.repairs


class _Search:
    """A placement and the repairs that have led to it."""

    def __init__(self, cluster: Cluster, rules: Rules, max_moves: int, deadline: float, drain: Collection[str]) -> None:
        self.cluster = cluster
        self.max_moves = max_moves
        self.deadline = deadline
        self.packs = rules.empty_weight > 0 and not drain
        self.overloaded = np.isin(cluster.pm_ids, [overload.pm for overload in cluster.overloads])
        self.drained = np.isin(cluster.pm_ids, list(drain))

        self.now = Placement(cluster, rules)
        self.pm_of = cluster.machines_by_vm(cluster.bin_of)
        self.repairs: list[Repair] = []
        self.preferences_of = defaultdict[str, list[PlacementRule]](list)
        for preference in cluster.preferences:
            for name in {*preference.vms, *preference.counted}:
                self.preferences_of[name].append(preference)

    def repair_rule(self, rule: PlacementRule, make_room: bool) -> None:
        """Move members of the rule until it holds or no move brings it nearer to that."""
        cluster = self.cluster
        while distances := rule.violations(self.pm_of):
            parts = {rule.domain_of.get(self.pm_of.get(name) or rule.daemons[name]) for name in distances}
            neighbours = [name for name in rule.counted if rule.domain_of.get(self.pm_of.get(name, "")) in parts]
            vms = np.array([cluster.vm_index[name] for name in {*distances, *neighbours} - {*rule.daemons}], np.int64)

            homes = cluster.bin_of[vms]
            worst_first = np.array([-distances.get(cluster.vm_ids[vm], 0) for vm in vms])
            order = np.lexsort((vms, cluster.cost[vms], ~self.overloaded[homes], ~self.drained[homes], worst_first))
            if not self._move_one(vms[order].tolist(), partial(self._gain, [rule]), rule.name, make_room):
                return

    def relieve(self, overload: Overload, make_room: bool) -> None:
        """Move VMs off an overloaded machine: the cheapest one that is enough, otherwise the largest."""
        cluster = self.cluster
        row = cluster.row_of(overload.resource, overload.cell)
        earlier = len(self.repairs)
        while (too_much := excess(self.now, overload)) > 0:
            vms = np.flatnonzero(self.now.bin_of == cluster.pm_ids.index(overload.pm))
            sizes = cluster.demand[cluster.shape_of[vms], self.now.variant_of[vms], row]
            order = np.lexsort((sizes, cluster.cost[vms], -np.minimum(sizes, too_much)))
            candidates = vms[order][sizes[order] > 0].tolist()
            if not self._move_one(candidates, lambda vm, pm: 1.0, f"the overload of {overload.pm}", make_room):
                break

        # Any memory that is freed helps. Cores are shared, so filling other hosts has to end the overload.
        if too_much > 0 and overload.resource in ("cpu", MEASURED_CPU):
            while len(self.repairs) > earlier:
                self._undo()

    def _move_one(self, vms: Sequence[int], gain: Callable[[int, int], float], goal: str, make_room: bool) -> bool:
        """Move the first of the VMs that has a target with a positive `gain(vm, pm)`. Return whether one has."""
        for vm in self._movable(vms):
            if move := self._best_move(vm, gain):
                self._make(move, REPAIRS + goal)
                return True
        if not make_room or len(self.repairs) + 2 > self.max_moves:
            return False

        for vm in self._movable(vms):
            for other in self._movable(self._in_the_way(vm, gain)):
                if aside := self._best_move(other, lambda vm, pm: 1.0):
                    self._make(aside, f"{REPAIRS}{goal}: makes room for {self.cluster.vm_ids[vm]}")
                    if move := self._best_move(vm, gain):
                        self._make(move, REPAIRS + goal)
                        return True
                    self._undo()
        return False

    def _movable(self, vms: Sequence[int]) -> Iterator[int]:
        """Generate the VMs that may still move, while moves and time are left."""
        for vm in vms:
            if len(self.repairs) >= self.max_moves or perf_counter() > self.deadline:
                return
            if self.cluster.can_move[vm] and self.now.bin_of[vm] == self.cluster.bin_of[vm]:
                yield vm

    def _in_the_way(self, vm: int, gain: Callable[[int, int], float]) -> list[int]:
        """Return the VMs on machines where this one would help, the cheapest first."""
        pms = list(islice((pm for pm in self._targets(vm) if gain(vm, pm) > 0), TARGETS_COMPARED))
        return sorted(
            np.flatnonzero(np.isin(self.now.bin_of, pms)).tolist(), key=lambda other: self.cluster.cost[other]
        )

    def _targets(self, vm: int) -> list[int]:
        """Return the other machines that are open to the VM, the least full first."""
        cluster = self.cluster
        is_open = cluster.allowed[cluster.class_of[vm]] & cluster.active & ~self.overloaded
        is_open[self.now.bin_of[vm]] = False

        used = cluster.capacity - self.now.free + self.now.demand(vm, 0)[:, None]
        fullness = (used / np.maximum(cluster.capacity, 1)).max(axis=0)
        order = np.lexsort((fullness, self.packs & (self.now.n_held == 0)))
        return [int(pm) for pm in order[is_open[order]]]

    def _best_move(self, vm: int, gain: Callable[[int, int], float]) -> Transfer | None:
        """Return the legal move of the VM that gains most, and then keeps most preferences. None: no move gains."""
        cluster = self.cluster
        shape = cluster.shape_of[vm]
        has_room = room_mask(cluster.demand[shape, : cluster.n_variants[shape]], self.now.free)
        spreads = cluster.spreads_of.get(vm, [])
        preferences = self.preferences_of[cluster.vm_ids[vm]]

        scores = {}
        for pm in self._targets(vm):
            move = vm, pm, int(has_room[:, pm].argmax())
            if not has_room[move[2], pm] or (progress := gain(vm, pm)) <= 0 or self.now.obstacle(*move):
                continue
            if all(self._gain([rule], vm, pm) >= 0 for rule in spreads):
                scores[move] = progress, min(self._gain(preferences, vm, pm), 0)
            if len(scores) == TARGETS_COMPARED:
                break
        return max(scores, key=scores.__getitem__, default=None)

    def _gain(self, rules: Sequence[PlacementRule], vm: int, pm: int) -> float:
        """Return how much nearer the rules come to holding if the VM moves to the machine."""
        after = ChainMap({self.cluster.vm_ids[vm]: self.cluster.pm_ids[pm]}, self.pm_of)
        return sum(sum(rule.violations(self.pm_of).values()) - sum(rule.violations(after).values()) for rule in rules)

    def _make(self, move: Transfer, reason: str) -> None:
        self._place(*move)
        self.repairs.append(Repair(move, reason))

    def _undo(self) -> None:
        vm = self.repairs.pop().move[0]
        self._place(vm, int(self.cluster.bin_of[vm]), int(self.cluster.variant_of[vm]))

    def _place(self, vm: int, pm: int, variant: int) -> None:
        self.now.move(vm, pm, variant)
        self.pm_of[self.cluster.vm_ids[vm]] = self.cluster.pm_ids[pm]
