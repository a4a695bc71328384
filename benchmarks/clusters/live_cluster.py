"""A simulated cluster in which VMs depart and arrive while others are migrated. `changing.py` compares methods on it.

It knows only capacities, so it suits clusters without rules such as anti-affinity.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.instances.calibrated import CHUNK_CORES, machines_of

CHUNK = CHUNK_CORES * UNITS["cpu"]


class Replacement(NamedTuple):
    """Two changes: one VM departs, and another arrives."""

    departing: int
    arriving: int
    shape: int  # of the arriving VM
    tie_breaker: float  # in [0, 1); chooses among the places that fit it equally well


class Migration(NamedTuple):
    """A move of a VM. The variant says which NUMA nodes of the machine it takes."""

    vm: int
    pm: int
    variant: int


class Placement(NamedTuple):
    """The size of a running VM, and where it runs."""

    shape: int
    pm: int
    variant: int


def draw_replacements(start: Cluster, n: int, rng: np.random.Generator) -> list[Replacement]:
    """Return `n` replacements in a row. Each VM is equally likely to depart, and new ones have the sizes of the old.

    They are drawn before any method acts, so they are the same for all. The new VMs are numbered from `start.n_vms`.
    """
    present = list(range(start.n_vms))
    replacements = []
    for arriving in range(start.n_vms, start.n_vms + n):
        departing = present.pop(rng.integers(len(present)))
        present.append(arriving)
        replacements.append(Replacement(departing, arriving, int(rng.choice(start.shape_of)), rng.random()))
    return replacements


class LiveCluster:
    """A cluster in which each VM keeps its number while others come and go.

    Attributes:
        vms: the placement of each running VM, by its number.
        free: the free resources of each machine, [machines, resources].
        rejected: the VMs that found no room when they arrived.
    """

    def __init__(self, start: Cluster) -> None:
        self.start = start
        self.cpu_rows = machines_of(start).cpu_rows

        self.vms = dict(enumerate(map(Placement, start.shape_of, start.bin_of, start.variant_of, strict=True)))
        self.free = (start.capacity - start.used).T
        self.rejected: set[int] = set()

    def fragments(self) -> float:
        """Return the free cores that are in no chunk, in units of a chunk.

        Counting the free chunks instead would punish a method whenever a large VM arrives and uses one of them.
        """
        free_cores = self.free[self.start.active][:, self.cpu_rows]
        return float((free_cores % CHUNK).sum() / CHUNK)

    def snapshot(self) -> Cluster:
        """Return the cluster as it is now. The id of each VM is its number."""
        shape_of, bin_of, variant_of = (np.array(column, np.int32) for column in zip(*self.vms.values(), strict=True))
        n_vms = len(self.vms)
        return replace(
            self.start,
            vm_ids=tuple(map(str, self.vms)),
            vm_types=(),
            shape_of=shape_of,
            bin_of=bin_of,
            variant_of=variant_of,
            movable=np.ones(n_vms, np.bool_),
            cost=np.ones(n_vms, np.float32),
            class_of=np.zeros(n_vms, np.int32),
            group_of=np.zeros((n_vms, 0), np.int32),
        )

    def migrate(self, migrations: Sequence[Migration]) -> None:
        """Move the VMs in order. A move is skipped if its VM has departed, or if its target has no room any more."""
        for vm, pm, variant in migrations:
            if vm not in self.vms:
                continue

            source = self._remove(vm)
            fits = (self.start.demand[source.shape, variant] <= self.free[pm]).all()
            self._place(vm, Placement(source.shape, pm, variant) if fits else source)

    def change(self, replacements: Sequence[Replacement]) -> None:
        """Remove the departing VMs, and place the arriving ones by best fit."""
        for departing, arriving, shape, tie_breaker in replacements:
            if departing not in self.rejected:
                self._remove(departing)

            placements = self._tightest_placements(shape)
            if placements:
                self._place(arriving, placements[int(tie_breaker * len(placements))])
            else:
                self.rejected.add(arriving)

    def _tightest_placements(self, shape: int) -> list[Placement]:
        """Return those placements with room for a new VM whose NUMA nodes have the fewest free cores."""
        demand = self.start.demand[shape, : self.start.n_variants[shape]]  # [variants, resources]
        fits = (demand <= self.free[:, None]).all(axis=2) & self.start.active[:, None]  # [machines, variants]
        if not fits.any():
            return []

        takes_node = demand[:, self.cpu_rows] > 0
        free_cores = self.free[:, self.cpu_rows] @ takes_node.T
        is_tightest = fits & (free_cores == free_cores[fits].min())
        return [Placement(shape, pm, variant) for pm, variant in np.argwhere(is_tightest).tolist()]

    def _place(self, vm: int, placement: Placement) -> None:
        self.vms[vm] = placement
        self.free[placement.pm] -= self.start.demand[placement.shape, placement.variant]

    def _remove(self, vm: int) -> Placement:
        placement = self.vms.pop(vm)
        self.free[placement.pm] += self.start.demand[placement.shape, placement.variant]
        return placement
