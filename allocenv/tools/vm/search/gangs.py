"""Placing pending VMs that depend on each other: gangs, and VMs with an affinity to other pending VMs.

The solvers place each VM on its own. If their plan for all VMs splits no gang, it stands. Otherwise the VMs that belong
together take turns in order of priority, as with a gang scheduler, and the better of the two plans is kept.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray
from allocenv.core.solving import clock
from allocenv.planner import OutOfTimeError, PlanResult
from allocenv.problems.vm.cluster.cluster import Cluster, Gang
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import PLACEHOLDER_RESOURCE, placeholder_mask, waiting_mask
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.pinning import OTHER_SCHEDULERS
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.tools.vm.plan.transfers import Transfer, drop_useless, replay_transfers
from allocenv.tools.vm.search.scenarios import confine_vms
from allocenv.tools.vm.search.search import PortfolioSearch, SearchOutcome, solution_without_actions, without_proofs

JOINT_TIME_FRACTION = 0.4  # of the time limit, for the search for all VMs at once
MIN_TURNS_SECONDS = 2.0  # all turns together may take this long, however short the limit is
MIN_SEARCH_SECONDS = 0.1
MAX_DOMAINS_TRIED = 8  # for VMs that have to share a domain


def keep_startable(cluster: Cluster, weights: CompiledObjective, transfers: Sequence[Transfer]) -> list[Transfer]:
    """Return the migrations, followed by the placements of the VMs that would really start, in a legal order.

    A VM does not start if too few of its gang do, or without the VMs that its affinity names.
    """
    while True:
        transfers = _in_legal_order(cluster, weights, transfers)
        split_gangs = [gang for gang in cluster.gangs if 0 < _count_placed(cluster, gang, transfers) < gang.n_needed]
        if not split_gangs:
            return transfers
        transfers = _without_gangs(cluster, transfers, split_gangs)


def _in_legal_order(cluster: Cluster, weights: CompiledObjective, transfers: Sequence[Transfer]) -> list[Transfer]:
    """Return the migrations, followed by those placements that become legal one after the other."""
    is_waiting = waiting_mask(cluster)
    ordered = [transfer for transfer in transfers if not is_waiting[transfer[0]]]
    remaining = [transfer for transfer in transfers if is_waiting[transfer[0]]]
    current = replay_transfers(cluster, weights, ordered)
    assert current is not None

    while transfer := next((transfer for transfer in remaining if current.obstacle(*transfer) is None), None):
        current.move(*transfer)
        ordered.append(transfer)
        remaining.remove(transfer)
    return ordered


def _count_placed(cluster: Cluster, gang: Gang, transfers: Sequence[Transfer]) -> int:
    return len({cluster.vm_ids[vm] for vm, _, _ in transfers}.intersection(gang.vms))


def _without_gangs(cluster: Cluster, transfers: Sequence[Transfer], gangs: Sequence[Gang]) -> list[Transfer]:
    vm_ids = {vm_id for gang in gangs for vm_id in gang.vms}
    return [transfer for transfer in transfers if cluster.vm_ids[transfer[0]] not in vm_ids]


class _Turn(NamedTuple):
    """Pending VMs that are planned for together."""

    priority: int
    is_linked: bool  # whether gangs or affinities connect them
    vms: list[int]


class GangSearch:
    """The search for moves that let pending VMs start, on a cluster with placeholders.

    Args:
        compiled_objective: the objective `pending`.
        max_moves: the move limit for running VMs.
    """

    def __init__(
        self, search: PortfolioSearch, cluster: Cluster, weights: CompiledObjective, max_moves: int, seed: int
    ) -> None:
        self.search = search
        self.cluster = cluster
        self.compiled_objective = weights
        self.max_moves = max_moves
        self.seed = seed

        self.is_waiting = waiting_mask(cluster)
        self.followers = set(self._indices([vm_id for rule in cluster.pending_affinities for vm_id in rule.vms]))
        self.reasons: dict[str, str] = {}
        self.found_by = ""  # the last solver that has placed a VM

    def run(self, priorities: Mapping[str, int], seconds: float) -> SearchOutcome:
        """Return the best transfers found, which place each gang whole or not at all. `priorities` are by VM id."""
        start_time = clock.now()
        hopeful_vms = self._without_oversized_gangs(np.flatnonzero(self.is_waiting).tolist())
        independent_vms = [vm for vm in hopeful_vms if vm not in self.followers]
        joint = self._extend([], independent_vms, JOINT_TIME_FRACTION * seconds)

        joint_transfers = joint.transfers
        if self._count_migrations(joint_transfers):
            uncertain_gangs = [gang for gang in self.cluster.gangs if gang.scheduler]
            joint_transfers = _without_gangs(self.cluster, joint_transfers, uncertain_gangs)
        joint_transfers = self._pruned(joint_transfers)
        if len(joint_transfers) == len(joint.transfers) and self.followers.isdisjoint(hopeful_vms):
            return joint._replace(pending_reasons=self.reasons)

        seconds_left = max(seconds - (clock.now() - start_time), MIN_TURNS_SECONDS)
        turns = self._turns(hopeful_vms, priorities)
        transfers = min(self._take_turns(turns, seconds_left), joint_transfers, key=self._rank)

        result = without_proofs(joint.result)
        solution = replace(result.solution, found_by=self.found_by)
        result = replace(result, solution=solution, seconds=clock.now() - start_time)
        return SearchOutcome(result, transfers, pending_reasons=self.reasons)

    def _without_oversized_gangs(self, vms: Sequence[int]) -> list[int]:
        """Return the VMs without the gangs that exceed the total free room, or the machines even if empty."""
        cluster = self.cluster
        is_open = cluster.active & ~placeholder_mask(cluster)
        total_free = np.maximum(cluster.capacity - cluster.used, 0)[:, is_open].sum(axis=1)  # [R]

        for gang in cluster.gangs:
            demands = cluster.demand[cluster.shape_of[self._indices(gang.vms)], 0]  # [members, R]; nodes have one cell
            least_demands = np.sort(demands, axis=0).cumsum(axis=0)  # of 1, 2, ... members
            n_in_total = (least_demands <= total_free).all(axis=1).sum()
            n_by_machine = (least_demands[:, :, None] <= cluster.capacity[:, is_open]).all(axis=1).sum()
            n_fitting = int(min(n_in_total, n_by_machine))
            if len(demands) and n_fitting < gang.n_needed:
                reason = f"at most {_share_text(gang, n_fitting)} fit, whatever is moved"
                self.reasons |= dict.fromkeys(gang.vms, reason)
        return [vm for vm in vms if cluster.vm_ids[vm] not in self.reasons]

    # --- Taking turns ---

    def _take_turns(self, turns: Sequence[_Turn], seconds: float) -> list[Transfer]:
        deadline = clock.now() + seconds
        transfers: list[Transfer] = []
        for n_done, turn in enumerate(turns):
            turn_seconds = (deadline - clock.now()) / (len(turns) - n_done)
            if turn_seconds > 0:
                transfers = self._place(transfers, turn.vms, turn_seconds)
            elif turn.is_linked:
                reason = "there was no time to plan for it and the pods that it starts with: try more --seconds"
                self.reasons |= {self.cluster.vm_ids[vm]: reason for vm in turn.vms}
        return transfers

    def _turns(self, hopeful_vms: Sequence[int], priorities: Mapping[str, int]) -> list[_Turn]:
        """Return the turns by priority. Within a priority, the largest sets of linked VMs come first."""
        cluster = self.cluster
        links = [gang.vms for gang in cluster.gangs]
        links += [rule.vms + rule.neighbour_vms for rule in cluster.pending_affinities]

        linked_sets: list[set[int]] = []
        for link in filter(None, (set(self._indices(vm_ids)).intersection(hopeful_vms) for vm_ids in links)):
            merged = link.union(*(vms for vms in linked_sets if not vms.isdisjoint(link)))
            linked_sets = [*(vms for vms in linked_sets if vms.isdisjoint(link)), merged]
        single_vms = sorted(set(hopeful_vms).difference(*linked_sets))

        turns = [_Turn(max(priorities[cluster.vm_ids[vm]] for vm in vms), True, sorted(vms)) for vms in linked_sets]
        turns += [_Turn(priorities[cluster.vm_ids[vm]], False, [vm]) for vm in single_vms]
        turns.sort(key=lambda turn: (-turn.priority, not turn.is_linked, -len(turn.vms)))

        # Single VMs that follow each other share one turn.
        shared_turns = []
        for is_linked, neighbours in groupby(turns, key=lambda turn: turn.is_linked):
            run = list(neighbours)
            shared_turns += run if is_linked else [run[0]._replace(vms=[turn.vms[0] for turn in run])]
        return shared_turns

    def _place(self, earlier: list[Transfer], vms: list[int], seconds: float) -> list[Transfer]:
        """Return the earlier transfers with those that let these VMs start, and record why the others cannot."""
        cluster = self.cluster
        if self.followers.isdisjoint(vms):
            outcome = self._extend(earlier, vms, seconds)
            transfers = outcome.transfers
            is_proven = outcome.result.proven and not earlier and not cluster.tightened
        else:
            transfers = self._place_in_domains(earlier, vms, seconds)
            is_proven = False
            reason = "no place was found for it together with the pending pods that its affinity names"
            self.reasons |= {cluster.vm_ids[vm]: reason for vm in self.followers.intersection(vms)}

        gangs = [gang for gang in cluster.gangs if not set(self._indices(gang.vms)).isdisjoint(vms)]
        n_new_moves = self._count_migrations(transfers) - self._count_migrations(earlier)
        refused_gangs = []
        for gang in gangs:
            if reason := self._refusal(gang, _count_placed(cluster, gang, transfers), n_new_moves, is_proven):
                self.reasons |= dict.fromkeys(gang.vms, reason)
                refused_gangs.append(gang)
        return self._pruned(_without_gangs(cluster, transfers, refused_gangs))

    def _refusal(self, gang: Gang, n_placed: int, n_moves: int, is_proven: bool) -> str:
        """Return why a gang stays pending if `n_moves` make room for `n_placed` of its VMs; empty if it starts."""
        share = _share_text(gang, n_placed)
        if n_placed < gang.n_needed and is_proven:
            return f"at most {share} fit within {count_of(self.max_moves, 'move')}"
        if n_placed < gang.n_needed:
            return f"room was found for only {share}"
        if gang.scheduler and n_moves:
            return (
                f"its gang {gang.name} would fit after {count_of(n_moves, 'move')}, but whether the scheduler "
                f"{gang.scheduler} would then start it is not known (see --allow {OTHER_SCHEDULERS})"
            )
        return ""

    # --- Affinities ---

    def _place_in_domains(self, transfers: list[Transfer], vms: list[int], seconds: float) -> list[Transfer]:
        """Place as many of the VMs as possible in one domain, then in the next, while that helps any follower."""
        deadline = clock.now() + seconds
        while self.followers.intersection(remaining := _unplaced(vms, transfers)):
            best = transfers
            for machines in self._best_domains(transfers, remaining):
                extended = self._extend(transfers, remaining, seconds / MAX_DOMAINS_TRIED, machines).transfers
                best = min(best, self._pruned(extended, may_split_gangs=True), key=self._rank)
                if not _unplaced(vms, best) or clock.tick() > deadline:
                    break

            if self.followers.isdisjoint(set(remaining).difference(_unplaced(vms, best))):
                break
            transfers = best
            if clock.tick() > deadline:
                break

        independent_vms = [vm for vm in _unplaced(vms, transfers) if vm not in self.followers]
        return self._extend(transfers, independent_vms, seconds / MAX_DOMAINS_TRIED).transfers

    def _best_domains(self, transfers: Sequence[Transfer], vms: Sequence[int]) -> list[BoolArray]:
        """Return the most promising sets of machines that are one domain for all affinities of the VMs, each [N]."""
        cluster = self.cluster
        vm_ids = {cluster.vm_ids[vm] for vm in vms}
        affinities = [rule for rule in cluster.pending_affinities if not vm_ids.isdisjoint(rule.vms)]
        followers = sorted(self.followers.intersection(vms))

        domains = defaultdict[tuple[str, ...], list[int]](list)
        for pm in np.flatnonzero(cluster.active).tolist():
            pm_id = cluster.pm_ids[pm]
            if all(pm_id in rule.domain_of for rule in affinities):
                domains[tuple(rule.domain_of[pm_id] for rule in affinities)].append(pm)

        # How many of the largest follower each machine could take: now, and without its movable VMs.
        state = cluster.after_moves(transfers)
        largest = max(followers, key=lambda vm: cluster.variant_demands(vm)[0].tolist())
        pinned = np.flatnonzero(~cluster.can_move)
        n_now = _count_fitting(state, largest, state.capacity - state.used)
        n_emptied = _count_fitting(state, largest, state.capacity - _used_by(state, pinned.tolist()))

        def promise(pms: list[int]) -> tuple[float, ...]:
            """Prefer room for all VMs as it is, then after moves, and then the tightest fit or the most free room."""
            whole_now = np.floor(n_now[pms]).sum()
            whole_emptied = np.floor(n_emptied[pms]).sum()
            tightness = -whole_now if whole_now >= len(vms) else n_now[pms].sum()
            return min(whole_now, len(vms)), min(whole_emptied, len(vms)), tightness

        ranked = sorted(domains.values(), key=promise, reverse=True)[:MAX_DOMAINS_TRIED]
        return [np.isin(np.arange(cluster.n_pms), pms) for pms in ranked]

    # --- Searching and comparing ---

    def _extend(
        self, earlier: list[Transfer], vms: Sequence[int], seconds: float, machines: BoolArray | None = None
    ) -> SearchOutcome:
        """Return the earlier transfers, followed by the solvers' for these VMs, which may be confined to `machines`."""
        unchanged = SearchOutcome(without_proofs(PlanResult(solution_without_actions(), start=0.0)), earlier)
        if not vms:
            return unchanged

        cluster = self.cluster
        moves_left = self.max_moves - self._count_migrations(earlier)
        movable = cluster.movable & (self.is_waiting | (moves_left > 0))
        movable[[vm for vm, _, _ in earlier]] = False
        state = replace(cluster.after_moves(earlier), movable=movable)
        if machines is not None:
            state = confine_vms(state, np.array(vms), machines)

        # The solvers see the real machines, which come first, and the placeholders of these VMs.
        pms = np.append(np.flatnonzero(~placeholder_mask(cluster)), cluster.bin_of[list(vms)]).astype(np.int64)
        residents = np.flatnonzero(np.isin(state.bin_of, pms))
        part = state.subcluster(pms, residents)
        problem = planning_problem(part, "pending", moves_left)
        try:
            outcome = self.search.run(problem, part, moves_left, max(seconds, MIN_SEARCH_SECONDS), self.seed)
        except OutOfTimeError:
            return unchanged

        if outcome.transfers:
            self.found_by = outcome.result.solution.found_by
        transfers = [(int(residents[vm]), int(pms[pm]), variant) for vm, pm, variant in outcome.transfers]
        return outcome._replace(transfers=earlier + transfers)

    def _pruned(self, transfers: Sequence[Transfer], may_split_gangs: bool = False) -> list[Transfer]:
        """Return the transfers without the VMs that would not start, and without the moves that were made for those."""
        keep = _in_legal_order if may_split_gangs else keep_startable
        return drop_useless(
            self.cluster, self.compiled_objective, keep(self.cluster, self.compiled_objective, transfers)
        )

    def _rank(self, transfers: Sequence[Transfer]) -> tuple[float, int]:
        """Return the objective and the number of migrations; lower is better."""
        final = MutableCluster(self.cluster.after_moves(transfers), self.compiled_objective)
        return final.objective(), self._count_migrations(transfers)

    def _count_migrations(self, transfers: Sequence[Transfer]) -> int:
        return sum(not self.is_waiting[vm] for vm, _, _ in transfers)

    def _indices(self, vm_ids: Collection[str]) -> list[int]:
        """Return the indices of those VMs that are planned for."""
        return [self.cluster.vm_index[vm_id] for vm_id in vm_ids if vm_id in self.cluster.vm_index]


def _share_text(gang: Gang, n_vms: int) -> str:
    return f"{n_vms} of the {count_of(gang.n_needed, 'pending pod')} that its gang {gang.name} needs"


def _unplaced(vms: Sequence[int], transfers: Sequence[Transfer]) -> list[int]:
    placed = {vm for vm, _, _ in transfers}
    return [vm for vm in vms if vm not in placed]


def _used_by(cluster: Cluster, vms: Sequence[int]) -> Array:
    """Return the resources that these VMs use on each machine, [R, N]."""
    used = np.zeros(cluster.capacity.shape, np.int64)
    np.add.at(used.T, cluster.bin_of[vms], cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]])
    return used


def _count_fitting(cluster: Cluster, vm: int, free: Array) -> Array:
    """Return how many times the VM fits into the `free` resources [R, N] of each machine open to it, with fractions."""
    demand = cluster.variant_demands(vm)[0]
    rows = [row for row in np.flatnonzero(demand) if not cluster.row_names[row].startswith(PLACEHOLDER_RESOURCE)]
    counts: Array = (free[rows] / demand[rows, None]).min(axis=0, initial=cluster.n_vms)

    groups = cluster.group_of[vm][cluster.group_of[vm] >= 0]
    max_per_host = cluster.group_limit[groups].min(initial=cluster.n_vms)
    return np.where(cluster.allowed[cluster.class_of[vm]], np.minimum(counts, max_per_host), 0.0)
