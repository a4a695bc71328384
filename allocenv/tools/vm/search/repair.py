"""Moves that repair rules which the snapshot already breaks. They come first in every plan.

Solvers need a feasible start and rules that do not depend on the placement, so readers raise the capacity of overloaded
machines and pin the pods of a broken spread. `with_real_limits` undoes both, giving the cluster used for repairs and
for checking plans. `after_repairs` then returns the cluster that the solvers start from.
"""

from collections import ChainMap, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import NamedTuple

import numpy as np

from allocenv.core.resource_state import room_mask
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.placement_rules import Overload, PlacementRule
from allocenv.problems.vm.cluster.units import MEASURED_CPU
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.readers.pinning import TOPOLOGY_SPREAD, UNEVEN_SPREAD
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.tools.vm.plan.document import DRAIN_PREFIX, REPAIR_PREFIX
from allocenv.tools.vm.plan.transfers import Transfer
from allocenv.tools.vm.plan.violations import excess_load
from allocenv.tools.vm.search.scenarios import avoid_machines

MAX_TARGETS_COMPARED = 20  # candidate targets per move

_GainFunction = Callable[[int, int], float]  # (vm, pm) -> gain; positive if that move helps


class Repair(NamedTuple):
    """A move that helps to repair a broken rule."""

    transfer: Transfer
    reason: str

    @property
    def vm(self) -> int:
        return self.transfer[0]


def with_real_limits(snapshot: Cluster) -> Cluster:
    """Return the snapshot with the real capacity of overloaded machines, and with spread pods free to move."""
    if not snapshot.overloads and not snapshot.spreads:
        return snapshot

    capacity = snapshot.capacity.copy()
    for overload in snapshot.overloads:
        row = snapshot.row_of(overload.resource, overload.cell)
        capacity[row, snapshot.pm_ids.index(overload.pm)] = max(overload.limit, 0)
    is_released = np.array([snapshot.pin_reasons.get(vm) == UNEVEN_SPREAD for vm in snapshot.vm_ids], np.bool_)

    with_placeholders = snapshot.with_placeholders
    if with_placeholders is not None:
        with_placeholders = replace(with_placeholders, overloads=snapshot.overloads, spreads=snapshot.spreads)
        with_placeholders = with_real_limits(with_placeholders)

    return replace(
        snapshot,
        capacity=capacity,
        movable=snapshot.movable | is_released,
        pin_reasons={vm: reason for vm, reason in snapshot.pin_reasons.items() if reason != UNEVEN_SPREAD},
        with_placeholders=with_placeholders,
    )


def after_repairs(cluster: Cluster, repairs: Sequence[Repair]) -> Cluster:
    """Return the cluster after the repairs, such that no move of a solver can undo them."""
    if repairs:
        is_moved = np.isin(np.arange(cluster.n_vms), [repair.vm for repair in repairs])
        cluster = replace(
            cluster.after_moves([repair.transfer for repair in repairs]),
            movable=cluster.movable & ~is_moved,
            tightened=(*cluster.tightened, "repairs first"),
        )

    if cluster.overloads:
        cluster = replace(
            avoid_machines(cluster, [overload.pm for overload in cluster.overloads]),
            capacity=np.maximum(cluster.capacity, cluster.used).astype(np.int32),
            tightened=(*cluster.tightened, "no moves to overloaded machines"),
        )

    return _confine_to_domains(cluster) if cluster.spreads else cluster


def _confine_to_domains(cluster: Cluster) -> Cluster:
    """Confine spread pods to their domains, so that the counts cannot change. Pods in overfull domains are pinned."""
    pm_of = cluster.machines_by_vm(cluster.bin_of)
    allowed_by_vm = {vm: cluster.allowed[cluster.class_of[vm]].copy() for vm in cluster.spreads_of}
    for rule in cluster.spreads:
        domains = np.array([rule.domain_of.get(pm) for pm in cluster.pm_ids])
        in_overfull_domain = rule.violations(pm_of)
        for vm_id in set(rule.neighbour_vms).difference(rule.daemon_hosts):
            vm = cluster.vm_index[vm_id]
            if vm_id in in_overfull_domain:
                allowed_by_vm[vm][:] = False
            else:
                allowed_by_vm[vm] &= domains == domains[cluster.bin_of[vm]]

    # Each distinct mask becomes a new class of VMs.
    masks = np.array(list(allowed_by_vm.values())).reshape(-1, cluster.n_pms)
    class_masks, classes = np.unique(masks, axis=0, return_inverse=True)
    class_of = cluster.class_of.copy()
    class_of[list(allowed_by_vm)] = len(cluster.allowed) + classes.ravel()

    pinned_vms = [vm for vm, allowed in allowed_by_vm.items() if not np.delete(allowed, cluster.bin_of[vm]).any()]
    pin_reasons = {cluster.vm_ids[vm]: TOPOLOGY_SPREAD for vm in pinned_vms}
    return replace(
        cluster,
        allowed=np.vstack([cluster.allowed, class_masks]).astype(np.bool_),
        class_of=class_of,
        movable=cluster.movable & ~np.isin(np.arange(cluster.n_vms), pinned_vms),
        pin_reasons={**pin_reasons, **cluster.pin_reasons},
        spreads=(),
    )


def find_repairs(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    drain: Collection[str] = (),
    is_after_drain: bool = False,
) -> list[Repair]:
    """Return legal moves that repair broken rules and overloaded machines, as far as a greedy search finds them.

    Each VM moves at most once. Where a VM has room nowhere, one other VM may make room for it.

    Args:
        cluster: the result of `with_real_limits`.
        weights: the objective of the plan. If it empties machines, repairs prefer targets that are in use.
        drain: machines that will be emptied. Their VMs are tried first, since they have to move anyway, and do not
            count towards `max_moves`.
        is_after_drain: whether the solvers have had their turn. Spread VMs that they left then try other domains.
    """
    if not cluster.overloads and not cluster.hard_rules and not cluster.spreads:
        return []

    search = _RepairSearch(cluster, weights, max_moves, clock.now() + seconds, drain)
    search.evacuate_spread_vms(is_last_resort=is_after_drain)

    # Making room is slow, so it waits until all direct moves are made.
    for make_room in (False, True):
        for rule in cluster.hard_rules:
            search.repair_rule(rule, make_room)
        for overload in cluster.overloads:
            if overload.pm not in drain and overload.limit >= 0:
                search.relieve(overload, make_room)
    return search.repairs


class _RepairSearch:
    """A placement and the repairs that have led to it."""

    def __init__(
        self, cluster: Cluster, weights: CompiledObjective, max_moves: int, deadline: float, drain: Collection[str]
    ) -> None:
        self.cluster = cluster
        self.max_moves = max_moves
        self.deadline = deadline
        self.avoid_empty_machines = weights.empty_weight > 0 and not drain
        self.is_overloaded = np.isin(cluster.pm_ids, [overload.pm for overload in cluster.overloads])
        self.is_drained = np.isin(cluster.pm_ids, list(drain))

        self.current = MutableCluster(cluster, weights)
        self.pm_of = cluster.machines_by_vm(cluster.bin_of)  # VM id -> machine id, the form that rules need
        self.repairs: list[Repair] = []

        self.preferences_of = defaultdict[str, list[PlacementRule]](list)
        for preference in cluster.preferences:
            for vm_id in {*preference.vms, *preference.neighbour_vms}:
                self.preferences_of[vm_id].append(preference)

    def evacuate_spread_vms(self, is_last_resort: bool) -> None:
        """Move the VMs of spreads off the drained machines, to where they repair the most.

        The solvers could not move them to another domain, and a repair by other VMs would fill the domains they need.

        Args:
            is_last_resort: whether the solvers have failed to move them. Then the VMs of spreads that hold leave too,
                to wherever the scheduler accepts them, even if the domain that they leave falls behind.
        """
        cluster = self.cluster
        leaving_vms = [vm for vm in cluster.spreads_of if self.is_drained[cluster.bin_of[vm]]]
        if not is_last_resort:
            leaving_vms = [
                vm for vm in leaving_vms if any(rule.violations(self.pm_of) for rule in cluster.spreads_of[vm])
            ]

        for vm in self._movable_vms(sorted(leaving_vms, key=lambda vm: -int(self.current.demand(vm, 0).sum()))):
            spreads = cluster.spreads_of[vm]
            transfer = self._best_transfer(vm, partial(self._departure_gain, spreads), may_worsen=is_last_resort)
            if transfer is None:
                continue

            reason = DRAIN_PREFIX + cluster.pm_ids[cluster.bin_of[vm]]
            if repaired := [rule.name for rule in spreads if self._violation_decrease([rule], vm, transfer[1]) > 0]:
                reason += f"; {REPAIR_PREFIX}{repaired[0]}"
            self._apply(transfer, reason)

    def repair_rule(self, rule: PlacementRule, make_room: bool) -> None:
        """Move members of the rule until it holds or no move reduces the violation."""
        while violations := rule.violations(self.pm_of):
            candidates = self._candidates_for_rule(rule, violations)
            if not self._move_first_possible(
                candidates, partial(self._violation_decrease, [rule]), rule.name, make_room
            ):
                return

    def relieve(self, overload: Overload, make_room: bool) -> None:
        """Move VMs off an overloaded machine until it is within its limit."""
        n_earlier_repairs = len(self.repairs)
        while (excess := excess_load(self.current, overload)) > 0:
            candidates = self._candidates_for_overload(overload, excess)
            if not self._move_first_possible(candidates, _constant_gain, f"the overload of {overload.pm}", make_room):
                break

        # Freeing any memory helps. CPU is time-shared, so moves are only worthwhile if they end the overload.
        if excess > 0 and overload.resource in ("cpu", MEASURED_CPU):
            while len(self.repairs) > n_earlier_repairs:
                self._undo()

    def _candidates_for_rule(self, rule: PlacementRule, violations: Mapping[str, float]) -> list[int]:
        """Return the VMs that break the rule and their neighbours, in the order in which they are tried.

        The worst violations come first, then VMs on machines to drain, on overloaded machines, and the cheapest.
        """
        cluster = self.cluster
        domains = {rule.domain_of.get(self.pm_of.get(vm_id) or rule.daemon_hosts[vm_id]) for vm_id in violations}
        neighbours = [vm_id for vm_id in rule.neighbour_vms if rule.domain_of.get(self.pm_of.get(vm_id, "")) in domains]
        vm_ids = {*violations, *neighbours}.difference(rule.daemon_hosts)

        def priority(vm: int) -> tuple[float, bool, bool, float, int]:
            source = cluster.bin_of[vm]
            severity = violations.get(cluster.vm_ids[vm], 0)
            return -severity, not self.is_drained[source], not self.is_overloaded[source], cluster.cost[vm], vm

        return sorted((cluster.vm_index[vm_id] for vm_id in vm_ids), key=priority)

    def _candidates_for_overload(self, overload: Overload, excess: int) -> list[int]:
        """Return the machine's VMs: those that would end the overload, cheapest first, then the rest, largest first."""
        cluster = self.cluster
        row = cluster.row_of(overload.resource, overload.cell)
        vms = np.flatnonzero(self.current.bin_of == cluster.pm_ids.index(overload.pm))
        sizes = cluster.demand[cluster.shape_of[vms], self.current.variant_of[vms], row]

        relief = np.minimum(sizes, excess)
        order = np.lexsort((sizes, cluster.cost[vms], -relief))  # the last key decides first
        return [int(vms[i]) for i in order if sizes[i] > 0]

    def _move_first_possible(self, vms: Sequence[int], gain_fn: _GainFunction, rule_name: str, make_room: bool) -> bool:
        """Move the first of the VMs that has a target with a positive gain. Return whether a VM moved."""
        reason = REPAIR_PREFIX + rule_name
        for vm in self._movable_vms(vms):
            if transfer := self._best_transfer(vm, gain_fn):
                self._apply(transfer, reason)
                return True

        if not make_room or self._moves_left() < 2:
            return False
        return any(self._move_after_making_room(vm, gain_fn, reason) for vm in self._movable_vms(vms))

    def _move_after_making_room(self, vm: int, gain_fn: _GainFunction, reason: str) -> bool:
        """Move another VM aside so that this one can move. Return whether that succeeded."""
        for blocker in self._movable_vms(self._blockers(vm, gain_fn)):
            blocker_transfer = self._best_transfer(blocker, _constant_gain)
            if blocker_transfer is None:
                continue

            self._apply(blocker_transfer, f"{reason}: makes room for {self.cluster.vm_ids[vm]}")
            if transfer := self._best_transfer(vm, gain_fn):
                self._apply(transfer, reason)
                return True
            self._undo()
        return False

    def _movable_vms(self, vms: Sequence[int]) -> Iterator[int]:
        """Generate the VMs that may still move, while moves and time are left."""
        has_moves_left = self._moves_left() > 0
        for vm in vms:
            if clock.tick() > self.deadline:
                return
            is_affordable = has_moves_left or self.is_drained[self.cluster.bin_of[vm]]
            if is_affordable and self.cluster.can_move[vm] and self.current.bin_of[vm] == self.cluster.bin_of[vm]:
                yield vm

    def _blockers(self, vm: int, gain_fn: _GainFunction) -> list[int]:
        """Return the VMs on machines where this one would help, the cheapest first."""
        helpful_targets = (pm for pm in self._targets(vm) if gain_fn(vm, pm) > 0)
        machines = list(islice(helpful_targets, MAX_TARGETS_COMPARED))
        residents = np.flatnonzero(np.isin(self.current.bin_of, machines)).tolist()
        return sorted(residents, key=lambda resident: self.cluster.cost[resident])

    def _targets(self, vm: int) -> list[int]:
        """Return the other machines that are open to the VM, the least full first."""
        cluster = self.cluster
        is_open = cluster.allowed[cluster.class_of[vm]] & cluster.active & ~self.is_overloaded
        is_open[self.current.bin_of[vm]] = False

        used_with_vm = cluster.capacity - self.current.free + self.current.demand(vm, 0)[:, None]
        fullness = (used_with_vm / np.maximum(cluster.capacity, 1)).max(axis=0)
        is_last_resort = self.avoid_empty_machines & (self.current.n_held == 0)
        order = np.lexsort((fullness, is_last_resort))
        return [int(pm) for pm in order[is_open[order]]]

    def _best_transfer(self, vm: int, gain_fn: _GainFunction, may_worsen: bool = False) -> Transfer | None:
        """Return the VM's legal move with the highest gain, breaking ties by preferences; None if no move gains."""
        cluster = self.cluster
        shape = cluster.shape_of[vm]
        has_room = room_mask(cluster.demand[shape, : cluster.n_variants[shape]], self.current.free)  # [variants, N]
        spreads = cluster.spreads_of.get(vm, [])
        preferences = self.preferences_of[cluster.vm_ids[vm]]

        scores = {}
        for pm in self._targets(vm):
            variant = int(has_room[:, pm].argmax())
            if not has_room[variant, pm]:
                continue
            target_gain = gain_fn(vm, pm)
            if target_gain <= 0 or self.current.obstacle(vm, pm, variant):
                continue

            worsens_spread = any(self._violation_decrease([rule], vm, pm) < 0 for rule in spreads)
            if may_worsen or not worsens_spread:
                preference_loss = min(self._violation_decrease(preferences, vm, pm), 0)
                scores[vm, pm, variant] = (target_gain, preference_loss)
            if len(scores) == MAX_TARGETS_COMPARED:
                break
        return max(scores, key=lambda transfer: scores[transfer]) if scores else None

    def _departure_gain(self, rules: Sequence[PlacementRule], vm: int, pm: int) -> float:
        """Gain function for a VM that has to leave: positive even if the move repairs nothing."""
        decrease = self._violation_decrease(rules, vm, pm)
        return 1.0 + decrease if decrease >= 0 else 1.0 / (1.0 - decrease)

    def _moves_left(self) -> int:
        return self.max_moves - sum(not self.is_drained[self.cluster.bin_of[repair.vm]] for repair in self.repairs)

    def _violation_decrease(self, rules: Sequence[PlacementRule], vm: int, pm: int) -> float:
        """Return the decrease in the rules' total violation if the VM moves to the machine."""
        pm_of_after = ChainMap({self.cluster.vm_ids[vm]: self.cluster.pm_ids[pm]}, self.pm_of)
        return sum(_total_violation(rule, self.pm_of) - _total_violation(rule, pm_of_after) for rule in rules)

    def _apply(self, transfer: Transfer, reason: str) -> None:
        self._move(*transfer)
        self.repairs.append(Repair(transfer, reason))

    def _undo(self) -> None:
        vm = self.repairs.pop().vm
        self._move(vm, int(self.cluster.bin_of[vm]), int(self.cluster.variant_of[vm]))

    def _move(self, vm: int, pm: int, variant: int) -> None:
        self.current.move(vm, pm, variant)
        self.pm_of[self.cluster.vm_ids[vm]] = self.cluster.pm_ids[pm]


def _constant_gain(vm: int, pm: int) -> float:
    """Gain function for a VM that only has to leave its machine: every target is equally good."""
    return 1.0


def _total_violation(rule: PlacementRule, pm_of: Mapping[str, str]) -> float:
    return sum(rule.violations(pm_of).values())
