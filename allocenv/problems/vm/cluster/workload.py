"""The typical pods of a cluster, which stand for the pods that are still to come.

They are the commonest sizes among the pods that ask for GPUs: the "target workload" of Weng et al., "Beware of
Fragmentation", USENIX ATC 2023, section 3. In a cluster without GPUs, cores take the place of GPUs.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.problems.vm.cluster.units import UNITS, is_gpu

COVERAGE = 0.95  # the share of the pods that the typical sizes cover, as in the paper
MAX_TYPICAL_SIZES = 48  # the time to value a machine grows with this


class PodSize(NamedTuple):
    """The size of a pod or VM, as in a row of `Cluster.shape_nodes` and `Cluster.shape_demand`."""

    n_cells: int
    demand: tuple[int, ...]  # per cell, then host-level


#: The typical sizes in ascending order, each with the number of pods that it stands for.
type Workload = tuple[tuple[PodSize, int], ...]


def commonest_sizes(counts: Mapping[PodSize, int]) -> Workload:
    """Return the commonest sizes that cover COVERAGE of the pods, given the number of pods of each size."""
    n_uncovered = COVERAGE * sum(counts.values())

    commonest = []
    for size in sorted(counts, key=lambda size: (-counts[size], size)):
        if n_uncovered <= 0:
            break
        commonest.append((size, counts[size]))
        n_uncovered -= counts[size]
    return tuple(sorted(commonest))


def typical_sizes(counts: Mapping[PodSize, int]) -> Workload:
    """Return at most MAX_TYPICAL_SIZES sizes that stand for the pods, given the number of pods of each size.

    These are the `commonest_sizes`. If there are too many of those, as when an autoscaler sets every pod's requests, no
    size is common. An evenly spaced sample of the pods, ordered by size, is then returned instead.
    """
    commonest = commonest_sizes(counts)
    return commonest if len(commonest) <= MAX_TYPICAL_SIZES else _even_sample(counts)


def _even_sample(counts: Mapping[PodSize, int]) -> Workload:
    sizes = sorted(counts)
    n_up_to = np.cumsum([counts[size] for size in sizes])
    ranks = (np.arange(MAX_TYPICAL_SIZES) + 0.5) / MAX_TYPICAL_SIZES * n_up_to[-1]
    sample = Counter(sizes[index] for index in np.searchsorted(n_up_to, ranks))
    return tuple(sample.items())


def fill_scale(resources: Sequence[str]) -> list[int]:
    """Return what one stored unit of each resource counts in the objective `fill`.

    GPUs count in thousandths, and other resources not at all. Without GPUs, the first resource counts as it is stored.
    """
    if any(map(is_gpu, resources)):
        return [UNITS["gpu"] // UNITS.get(resource, 1) if is_gpu(resource) else 0 for resource in resources]
    return [int(resource == resources[0]) for resource in resources]


def amount_of(size: PodSize, cell_resources: tuple[str, ...], host_resources: tuple[str, ...]) -> int:
    """Return the GPUs (or cores) that a pod of this size takes, in the unit of `fill_scale`."""
    scales = fill_scale(cell_resources + host_resources)
    amounts = [scale * demand for scale, demand in zip(scales, size.demand, strict=True)]
    return size.n_cells * sum(amounts[: len(cell_resources)]) + sum(amounts[len(cell_resources) :])
