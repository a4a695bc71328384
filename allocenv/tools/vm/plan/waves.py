"""Grouping of moves into waves.

All moves of a wave may run at once and finish in any order, and no disruption budget is exceeded. While a wave runs,
both the old and the new place of each VM count as occupied. A move may overtake an earlier one only if they share no
host, VM or anti-affinity group, so running the waves in sequence has the same effect as the plan.
"""

from collections import Counter
from collections.abc import Sequence

from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.tools.vm.plan.document import HOST_CAP, WAVE_CAP
from allocenv.tools.vm.plan.transfers import Transfer
from allocenv.utils.errors import UserError


def assign_waves(
    cluster: Cluster,
    weights: CompiledObjective,
    transfers: Sequence[Transfer],
    wave_cap: int = WAVE_CAP,
    host_cap: int = HOST_CAP,
) -> list[int]:
    """Return the 1-based wave number of each transfer.

    Args:
        transfers: the moves in plan order. They must be legal in sequence, which guarantees that no wave is empty.
        wave_cap: the maximum number of transfers per wave.
        host_cap: the maximum number of transfers into and out of one host per wave.

    Raises:
        UserError: a cap below 1.
    """
    if wave_cap < 1 or host_cap < 1:
        raise UserError(f"Expected caps of at least 1, got {wave_cap} per wave and {host_cap} per host.")

    current = MutableCluster(cluster, weights)
    wave_of: dict[int, int] = {}
    unassigned_indices = list(range(len(transfers)))
    wave_number = 0
    while unassigned_indices:
        wave_number += 1
        for i in _next_wave(current, transfers, unassigned_indices, wave_cap, host_cap):
            current.move(*transfers[i])
            wave_of[i] = wave_number
        unassigned_indices = [i for i in unassigned_indices if i not in wave_of]
    return [wave_of[i] for i in range(len(transfers))]


def _next_wave(
    current: MutableCluster, transfers: Sequence[Transfer], candidates: Sequence[int], wave_cap: int, host_cap: int
) -> list[int]:
    """Return the `candidates` (indices into `transfers`) that form the next wave, taken greedily in order."""
    wave = _Wave(current, host_cap)
    members = []
    for i in candidates:
        if wave.try_add(transfers[i]):
            members.append(i)
        if len(members) == wave_cap:
            break
    return members


class _Wave:
    """A wave that is being filled, starting from the placement before it."""

    def __init__(self, current: MutableCluster, host_cap: int) -> None:
        self.current = current
        self.cluster = current.cluster
        self.host_cap = host_cap

        self.free = current.free.copy()
        self.moving_vms: set[int] = set()
        self.n_at_host = Counter[int]()
        self.n_arriving = Counter[tuple[int, int]]()  # by anti-affinity group and domain
        self.n_evicted = Counter[str]()  # by disruption budget

        self.is_exclusive = False  # no transfer may join the first one
        self.blocked_keys: set[tuple[str, int]] = set()  # the hosts, VMs and rules of postponed transfers

    def try_add(self, transfer: Transfer) -> bool:
        """Add the transfer if possible. Otherwise block later ones that share a host, VM or rule with it."""
        vm, target, variant = transfer
        source = int(self.current.bin_of[vm])
        groups = self.current.groups(vm)
        spread_keys = {("spread", id(rule)) for rule in self.cluster.spreads_of.get(vm, ())}
        keys = {("vm", vm), ("pm", target), ("pm", source), *(("group", group) for group in groups), *spread_keys}

        budget = self.cluster.budget_of.get(self.cluster.vm_ids[vm], "")
        within_budget = not budget or self.n_evicted[budget] < self.cluster.budget_limits[budget]
        is_blocked = self.is_exclusive or not keys.isdisjoint(self.blocked_keys)
        can_join = within_budget and not is_blocked and self._has_room(transfer, source)

        # The first transfer is always legal alone, even if it changes NUMA nodes on a host without room for it twice.
        if not can_join and self.moving_vms:
            self.blocked_keys |= keys
            return False

        self.is_exclusive = not can_join
        self.blocked_keys |= spread_keys  # whether a spread allows a move depends on the moves before it
        self.moving_vms.add(vm)
        self.n_evicted[budget] += 1
        self.n_at_host.update({source, target})
        self.n_arriving.update((group, self.current.domain(group, target)) for group in groups)
        self.free[:, target] -= self.current.demand(vm, variant)
        return True

    def _has_room(self, transfer: Transfer, source: int) -> bool:
        """Return whether the transfer is legal while every VM of the wave occupies both its places."""
        vm, target, variant = transfer
        if vm in self.moving_vms or max(self.n_at_host[source], self.n_at_host[target]) >= self.host_cap:
            return False
        if not room_mask(self.current.demand(vm, variant), self.free[:, [target]]).all():
            return False

        for group in self.current.groups(vm):
            n_present = int(self.current.other_members(group, vm)[target])
            n_arriving = self.n_arriving[group, self.current.domain(group, target)]
            if n_present + n_arriving >= self.cluster.group_limit[group]:
                return False
        return True
