"""The rules `best_fit` and `fewest_first`, in plain Python."""

import math

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from tests.reference import vm_reference as reference
from tests.reference.vm_reference import Places

LOAD_WEIGHT = 0.5


def value_with_potential(cluster: Cluster, places: Places, chunk: int, weight: float) -> float:
    """Return the free chunks of this many millicores, plus the potential of each NUMA node's remainder."""
    value = 0.0
    for pm in np.flatnonzero(cluster.active):
        free = reference.free_resources(cluster, places, pm)
        for cell in range(cluster.n_cells):
            n_chunks, millicores = divmod(free[cluster.row_of("cpu", cell)], chunk)
            remainder = millicores / chunk
            value += n_chunks + weight * (remainder**2 - math.sqrt(remainder))
    return value


def fewest_first(cluster: Cluster, max_moves: int) -> list[tuple[int, int, int]]:
    """Return the moves of `fewest_first` if moves are free."""
    mean_capacity = cluster.capacity.mean(axis=1)
    vms_of = [np.flatnonzero(cluster.bin_of == pm).tolist() for pm in range(cluster.n_pms)]

    def effort(pm: int) -> float:
        return len(vms_of[pm]) + LOAD_WEIGHT * max(cluster.used[:, pm] / mean_capacity)

    def size(vm: int) -> float:
        return max(cluster.variant_demands(vm)[cluster.variant_of[vm]] / mean_capacity)

    candidates = [pm for pm, vms in enumerate(vms_of) if vms and all(reference.may_move(cluster, vm) for vm in vms)]
    candidates.sort(key=effort)
    spared = _machines_to_spare(cluster, candidates, max_moves)

    moves: list[tuple[int, int, int]] = []
    for pm in candidates:
        spared.discard(pm)
        if any(target == pm for _, target, _ in moves) or len(moves) + len(vms_of[pm]) > max_moves:
            continue

        attempt = list(moves)
        for vm in sorted(vms_of[pm], key=size, reverse=True):
            place = _tightest_place(cluster, reference.replay(cluster, attempt), vm, spared)
            if place is None:
                break
            attempt.append((vm, *place))
        else:
            moves = attempt
            spared -= {target for _, target, _ in moves}
    return moves


def _machines_to_spare(cluster: Cluster, candidates: list[int], max_moves: int) -> set[int]:
    in_use = [pm for pm in set(cluster.bin_of.tolist()) if cluster.active[pm]]
    total_free = (cluster.capacity - cluster.used)[:, in_use].sum(axis=1)

    spared: list[int] = []
    for pm in candidates:
        with_it = [*spared, pm]
        n_moves = np.isin(cluster.bin_of, with_it).sum()
        if n_moves > max_moves or (cluster.capacity[:, with_it].sum(axis=1) > total_free).any():
            break
        spared = with_it
    return set(spared)


def _tightest_place(cluster: Cluster, places: Places, vm: int, spared: set[int]) -> tuple[int, int] | None:
    other_pms_in_use = {pm for pm, _ in places} - {places[vm][0]}

    def looseness(place: tuple[int, int]) -> tuple[bool, float]:
        pm, variant = place
        free_shares = reference.free_resources(cluster, places, pm) / cluster.capacity.mean(axis=1)
        is_needed = cluster.variant_demands(vm)[variant] > 0
        return pm in spared, round(free_shares[is_needed].sum(), 8)

    legal_places = [
        (pm, variant)
        for pm, variant in reference.destinations(cluster, vm)
        if pm in other_pms_in_use and reference.is_legal(cluster, places, vm, pm, variant)
    ]
    return min(legal_places, key=looseness, default=None)
