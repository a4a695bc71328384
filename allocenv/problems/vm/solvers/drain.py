"""TODO."""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.placement import Placement


def drain(cluster: Cluster, rules: Rules, max_moves: int, seconds: float = np.inf) -> IntArray:
    """Return moves [n, 3] that empty machines, starting with the fewest VMs; none if emptied machines have no value.

    The VMs of a machine move, largest first, to their best fit on machines in use. A machine that cannot be emptied
    keeps all its VMs. There is no kernel, so the first plan does not wait for compilation.
    """
    moves: list[tuple[int, int, int]] = []
    if rules.empty_weight == 0:
        return np.zeros((0, 3), np.int32)
    until = perf_counter() + seconds
    now, size = Placement(cluster, rules), cluster.demand.max((1, 2))[cluster.shape_of]
    # What has room nowhere stays so, as machines in use only get fuller. VMs with groups are each of their own kind.
    kind = np.where((cluster.group_of >= 0).any(1), -1 - np.arange(cluster.n_vms), cluster.shape_of)
    stuck: set[tuple[int, int]] = set()  # (kind, class)
    for machine in np.argsort(now.n_held, kind="stable").tolist():
        if now.objective() <= rules.goal or len(moves) == max_moves or perf_counter() > until:
            break
        if not 0 < now.n_held[machine] <= max_moves - len(moves):
            continue
        vms = np.flatnonzero(now.bin_of == machine)
        if not cluster.can_move[vms].all():
            continue
        if any(key in stuck for key in zip(kind[vms].tolist(), cluster.class_of[vms].tolist(), strict=True)):
            continue
        tried: list[tuple[int, int, int, tuple[int, int]]] = []
        for vm in vms[np.argsort(-size[vms], kind="stable")].tolist():
            home = int(machine), int(now.variant_of[vm])
            now.remove(vm)
            place = now.best_fit(vm, but=machine)
            if place is None:
                now.place(vm, *home)
                ways = cluster.demand[cluster.shape_of[vm], : cluster.n_variants[cluster.shape_of[vm]]]
                if not tried and not room_mask(ways, now.free[:, [machine]]).any():
                    stuck.add((int(kind[vm]), int(cluster.class_of[vm])))
                break
            now.place(vm, *place)
            tried.append((vm, *place, home))
        if len(tried) == len(vms):
            moves += [(vm, pm, variant) for vm, pm, variant, _ in tried]
            continue
        for vm, _, _, home in reversed(tried):
            now.move(vm, *home)
    return np.array(moves, np.int32).reshape(-1, 3)
