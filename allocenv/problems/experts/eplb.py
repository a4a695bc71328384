"""A reimplementation of DeepSeek's EPLB (github.com/deepseek-ai/EPLB), which places experts from scratch.

EPLB is the default in current serving engines. It gives each redundant slot to the expert with the heaviest replicas,
then packs the replicas onto GPUs, heaviest first. It ignores the current placement, so nearly every slot gets new
weights. We use it as a baseline, and to create the initial placements of generated instances.
"""

from heapq import heapify, heappop, heappush, heapreplace

import numpy as np

from allocenv.core import Array, IntArray, LongArray


def eplb(loads: Array, n_slots: int, n_gpus: int, n_groups: int = 1, n_nodes: int = 1) -> IntArray:
    """Return the expert in each slot, [P], for the loads [E] of one layer.

    If the expert groups divide evenly among the nodes, each group is put on one node ("hierarchical" in EPLB).
    """
    if n_groups % n_nodes:
        n_groups = 1
        n_nodes = 1

    group_size = len(loads) // n_groups
    group_loads = loads.reshape(n_groups, group_size).sum(axis=1)
    node_of_expert = np.repeat(_pack_evenly(group_loads, n_nodes), group_size)

    node_placements = []
    for node in range(n_nodes):
        experts = np.flatnonzero(node_of_expert == node)
        n_replicas = replicate(loads[experts], n_slots // n_nodes)
        replica_experts = np.repeat(experts, n_replicas)
        replica_loads = np.repeat(loads[experts] / n_replicas, n_replicas)

        gpu_of_replica = _pack_evenly(replica_loads, n_gpus // n_nodes)
        node_placements.append(replica_experts[np.argsort(gpu_of_replica, kind="stable")])

    return np.concatenate(node_placements).astype(np.int32)


def replicate(loads: Array, n_slots: int) -> LongArray:
    """Return the replica counts [E] that fill the slots and make the heaviest replica as light as possible."""
    n_replicas = [1] * len(loads)
    heaviest_first = [(-load, expert) for expert, load in enumerate(loads.tolist())]
    heapify(heaviest_first)

    for _ in range(n_slots - len(loads)):
        _, expert = heaviest_first[0]
        n_replicas[expert] += 1
        heapreplace(heaviest_first, (-float(loads[expert]) / n_replicas[expert], expert))

    return np.array(n_replicas, np.int64)


def _pack_evenly(weights: Array, n_bins: int) -> LongArray:
    """Return the bin of each item, with equal counts per bin. The heaviest item goes to the lightest bin with room."""
    bin_of = np.zeros(len(weights), np.int64)
    room = [len(weights) // n_bins] * n_bins
    lightest_first = [(0.0, bin_index) for bin_index in range(n_bins)]

    for item in np.argsort(-weights, kind="stable").tolist():
        total, bin_index = heappop(lightest_first)
        bin_of[item] = bin_index
        room[bin_index] -= 1
        if room[bin_index]:
            heappush(lightest_first, (total + float(weights[item]), bin_index))

    return bin_of
