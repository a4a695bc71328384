"""Filling machines with random VMs by best fit, in logarithmic time per VM.

A place is a machine and a variant. An arriving VM takes the place with room whose cells have the fewest free cores, and
ties are broken at random. Each shape has a tournament tree over all places, which finds that place without a scan.
A tree catches up with the changed machines only when a VM of its shape arrives.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import kernel

ARRIVALS_PER_BATCH = 2_048
MAX_FAILURES = 300  # the cluster counts as full once this many arrivals in a row find no room

NO_ROOM = 2**62  # more free cores than any place has
ROOT = 1

# The fields of a node
CORES = 0  # the free cores of the tightest place with room below it, or NO_ROOM
COUNT = 1  # how many places below it are that tight; meaningless for NO_ROOM


class Machines(NamedTuple):
    """The machines on which VMs arrive, and the shapes of these VMs."""

    free: LongArray  # [N, R]  updated by every arrival
    is_open: BoolArray  # [N]
    cpu_rows: IntArray  # [K]  the capacity row of each cell's cores
    demand: IntArray  # [S, V, R]
    n_variants: IntArray  # [S]


class Arrivals(NamedTuple):
    """The n VMs that have arrived and found room."""

    pool_index: IntArray  # [n]  the entry of the pool that each one copies
    shape_of: IntArray  # [n]
    bin_of: IntArray  # [n]
    variant_of: IntArray  # [n]


def fill(machines: Machines, pool: IntArray, target_free: int, rng: np.random.Generator) -> Arrivals:
    """Let VMs arrive until at most `target_free` millicores are free, or the machines are full.

    The shapes of the VMs are drawn uniformly from `pool`.
    """
    free, is_open, cpu_rows, demand, n_variants = machines
    n_shapes, max_variants, n_resources = demand.shape
    is_cpu = np.zeros(n_resources, np.int64)
    is_cpu[cpu_rows] = 1

    n_leaves = 1 << (len(free) * max_variants - 1).bit_length()
    trees = np.zeros((n_shapes, 2 * n_leaves, 2), np.int64)
    trees[:, :, CORES] = NO_ROOM
    n_seen = np.zeros(n_shapes, np.int64)

    # The log starts with a place on each open machine, from which the trees learn of them.
    log = np.flatnonzero(is_open) * max_variants
    n_open = len(log)
    index_batches = []
    surplus = int((free @ is_cpu).sum()) - target_free
    n_failures = 0

    while n_failures < MAX_FAILURES:
        pool_index = rng.integers(len(pool), size=ARRIVALS_PER_BATCH)
        tie_breakers = rng.random(ARRIVALS_PER_BATCH)

        places = np.concatenate([log, np.empty(ARRIVALS_PER_BATCH, np.int64)])
        is_placed = np.zeros(ARRIVALS_PER_BATCH, np.bool_)
        n_handled, n_logged, surplus, n_failures = _place_arrivals(
            free,
            demand,
            n_variants,
            is_cpu,
            trees,
            n_seen,
            pool[pool_index],
            tie_breakers,
            surplus,
            n_failures,
            places,
            is_placed,
        )

        log = places[:n_logged]
        index_batches.append(pool_index[is_placed])
        if n_handled < ARRIVALS_PER_BATCH:
            break

    all_indices = np.concatenate(index_batches, dtype=np.int32)
    bin_of, variant_of = np.divmod(log[n_open:].astype(np.int32), np.int32(max_variants))
    return Arrivals(all_indices, pool[all_indices], bin_of, variant_of)


@kernel
def _place_arrivals(
    free: LongArray,
    demand: IntArray,
    n_variants: IntArray,
    is_cpu: LongArray,
    trees: LongArray,
    n_seen: LongArray,
    shapes: IntArray,
    tie_breakers: Array,
    surplus: int,
    n_failures: int,
    log: LongArray,
    is_placed: BoolArray,
) -> tuple[int, int, int, int]:
    """Place a batch of n arrivals, until the surplus is used up or too many in a row find no room.

    This is one function because helpers would add a fifth to its compile time, for which the first episode waits.

    Args:
        free: the free resources of each machine, updated in place, [N, R].
        demand: the demand of each shape and variant, [S, V, R].
        n_variants: the number of variants of each shape, [S].
        is_cpu: 1 for the resources that are cores, and 0 for the others, [R].
        trees: the CORES and COUNT of each node, [S, 2L, 2]. Node i has the children 2i and 2i + 1, and the leaf of a
            place is L + machine * V + variant.
        n_seen: the number of entries of the log that each tree has caught up with, [S].
        shapes: the shape of each arrival, [n].
        tie_breakers: a uniform random number for each arrival, [n].
        surplus: the millicores that are still to be filled.
        n_failures: how many arrivals in a row have found no room so far.
        log: the places that have changed, in order, followed by room for n more.
        is_placed: is set for each arrival that finds room, [n].

    Returns:
        The number of arrivals handled, the length of the log, and the new `surplus` and `n_failures`.
    """
    _, max_variants, n_resources = demand.shape
    n_leaves = trees.shape[1] // 2
    n_logged = len(log) - len(shapes)

    for i in range(len(shapes)):
        if surplus <= 0 or n_failures >= MAX_FAILURES:
            return i, n_logged, surplus, n_failures
        shape = shapes[i]

        # Update the leaves of the changed machines, and the nodes above those that differ.
        for entry in range(n_seen[shape], n_logged):
            pm = log[entry] // max_variants
            for variant in range(n_variants[shape]):
                has_room = True
                cores = 0
                for resource in range(n_resources):
                    need = demand[shape, variant, resource]
                    has_room &= need <= free[pm, resource]
                    cores += free[pm, resource] * is_cpu[resource] * (need > 0)

                node = n_leaves + pm * max_variants + variant
                cores = cores if has_room else NO_ROOM
                count = 1
                differs = cores != trees[shape, node, CORES]
                while differs:
                    trees[shape, node, CORES] = cores
                    trees[shape, node, COUNT] = count
                    other = trees[shape, node ^ 1, CORES]
                    count = count * (cores <= other) + trees[shape, node ^ 1, COUNT] * (other <= cores)
                    cores = cores if cores <= other else other
                    node //= 2
                    differs = node >= ROOT
        n_seen[shape] = n_logged

        tightest = trees[shape, ROOT, CORES]
        if tightest == NO_ROOM:
            n_failures += 1
            continue
        n_failures = 0

        # Descend to one of the tightest places, picked at random.
        rank = int(tie_breakers[i] * trees[shape, ROOT, COUNT])
        node = ROOT
        while node < n_leaves:
            n_left = trees[shape, 2 * node, COUNT] * (trees[shape, 2 * node, CORES] == tightest)
            goes_right = rank >= n_left
            rank -= n_left * goes_right
            node = 2 * node + goes_right

        place = node - n_leaves
        log[n_logged] = place
        n_logged += 1
        is_placed[i] = True

        for resource in range(n_resources):
            need = demand[shape, place % max_variants, resource]
            free[place // max_variants, resource] -= need
            surplus -= need * is_cpu[resource]

    return len(shapes), n_logged, surplus, n_failures
