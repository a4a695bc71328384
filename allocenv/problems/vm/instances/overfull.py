"""Synthetic clusters with waiting VMs, for the `pending` objective.

The VMs have the sizes of Kubernetes pods, and are named like them.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np

from allocenv.core import LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Waiting
from allocenv.problems.vm.model import Dimensions
from allocenv.problems.vm.pending import MAX_PRIORITY_WEIGHT, build_with_placeholders

RESOURCES = ("cpu", "memory")
N_PRIORITIES = 4
N_PLACEMENT_CLASSES = 2  # the unrestricted class, which every cluster has, and "any machine except a placeholder"

# Each waiting VM needs a placeholder machine in the state, so their number is limited. Clusters over the limit are
# sampled again.
WAITING_LIMIT_PER_PM = 0.75
MIN_WAITING_LIMIT = 24  # the limit for small clusters

# Ranges, including both ends
VMS_PER_PM = (4, 8)  # on average over a cluster
REPLICAS = (1, 4)  # VMs that share their size and priority
MILLICORES = (100, 1000)
MEBIBYTES = (96, 960)
UTILISATION = (0.9, 1.05)  # the total demand as a fraction of the total capacity

MACHINE_SIZES = (1.0, 1.5, 2.0)  # relative to each other, where machines differ
TIE_NOISE = 1e-9  # breaks the scheduler's ties at random


@dataclass(frozen=True)
class OverfullSource:
    """A source of clusters that are too full: a scheduler has placed VMs as they came, and some are still waiting.

    Half of the clusters have machines of different sizes. Independently, half schedule the important VMs first, as if
    they had preempted the others.
    """

    n_pms: int

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def max_waiting(self) -> int:
        """The maximum number of waiting VMs in a cluster."""
        return max(MIN_WAITING_LIMIT, int(WAITING_LIMIT_PER_PM * self.n_pms))

    @property
    def max_dims(self) -> Dimensions:
        max_vms = VMS_PER_PM[1] * self.n_pms
        return Dimensions(
            vms=max_vms,
            pms=self.n_pms + self.max_waiting,
            resources=len(RESOURCES) + N_PRIORITIES,
            shapes=max_vms,
            variants=1,
            classes=N_PLACEMENT_CLASSES,
            groups=0,
            groups_per_vm=0,
            terms=0,
            loads=0,
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        while True:
            demand, priority = self._sample_vms(rng)
            capacity = self._sample_machines(demand, rng)

            important_first = rng.random() < 0.5
            order = np.argsort(-priority, kind="stable") if important_first else np.arange(len(demand))
            pm_of = _schedule(demand, capacity, order, rng)

            if 0 < np.count_nonzero(pm_of == UNPLACED) <= self.max_waiting:
                return self._build(demand, capacity, priority, pm_of)

    def _sample_vms(self, rng: np.random.Generator) -> tuple[LongArray, LongArray]:
        """Return the demand [M, 2] and the priority [M] of each VM."""
        n_vms = self.n_pms * int(rng.integers(*VMS_PER_PM, endpoint=True))
        n_replicas = rng.integers(*REPLICAS, n_vms, endpoint=True)
        replica_set_of = np.repeat(np.arange(n_vms), n_replicas)[:n_vms]

        cpu = rng.integers(*MILLICORES, n_vms, endpoint=True)
        memory = rng.integers(*MEBIBYTES, n_vms, endpoint=True)
        max_priority = rng.integers(1, N_PRIORITIES, endpoint=True)
        priority = rng.integers(1, max_priority, n_vms, endpoint=True)
        return np.stack([cpu, memory], axis=1)[replica_set_of], priority[replica_set_of]

    def _sample_machines(self, demand: LongArray, rng: np.random.Generator) -> LongArray:
        """Return the capacity of each machine, [N, 2]. Each can hold at least the largest VM."""
        machines_differ = rng.random() < 0.5
        size = rng.choice(MACHINE_SIZES, self.n_pms) if machines_differ else np.ones(self.n_pms)

        total_capacity = demand.sum(axis=0) / rng.uniform(*UTILISATION)
        proportional_capacity = total_capacity * (size / size.sum())[:, None]
        capacity: LongArray = np.maximum(np.ceil(proportional_capacity).astype(np.int64), demand.max(axis=0))
        return capacity

    def _build(self, demand: LongArray, capacity: LongArray, priority: LongArray, pm_of: LongArray) -> Cluster:
        """Return the cluster with a placeholder for each waiting VM."""
        pms = [PM(f"node_{i}", cells=(_amounts(amounts),)) for i, amounts in enumerate(capacity)]

        def make_vm(index: int, pm_id: str) -> VM:
            return VM(f"pod_{index}", pm=pm_id, cells=(0,), per_cell=_amounts(demand[index]))

        running_vms = [make_vm(index, pms[pm].id) for index, pm in enumerate(pm_of) if pm != UNPLACED]

        # Priorities are renumbered 0, -1, -2, ... from the highest, so that all clusters have the same objective.
        waiting_indices = np.flatnonzero(pm_of == UNPLACED)
        _, ranks = np.unique(-priority[waiting_indices], return_inverse=True)
        waiting_vms = [
            Waiting(make_vm(index, pm_id=""), priority=-rank)
            for index, rank in zip(waiting_indices.tolist(), ranks.tolist(), strict=True)
        ]

        weights = _priority_weights(self.max_waiting)
        return build_with_placeholders("overfull", pms, running_vms, (), {}, waiting_vms, weights, self.max_waiting)


def _priority_weights(max_waiting: int) -> dict[int, int]:
    """Return the objective weight of each priority, from 0 (the highest) to 1 - N_PRIORITIES.

    At most `max_waiting` VMs are waiting, so multiplying the weight by `max_waiting + 1` at each level makes one VM
    outweigh all lower-priority VMs together. Weights are capped at MAX_PRIORITY_WEIGHT.
    """
    weights = {}
    for rank in range(N_PRIORITIES):
        n_lower_priorities = N_PRIORITIES - 1 - rank
        weights[-rank] = min((max_waiting + 1) ** n_lower_priorities, MAX_PRIORITY_WEIGHT)
    return weights


def _schedule(demand: LongArray, capacity: LongArray, order: LongArray, rng: np.random.Generator) -> LongArray:
    """Place the VMs in this order, and return the machine of each, or UNPLACED.

    A VM goes to the machine left with the largest free fraction, as in the default Kubernetes scheduler.
    """
    free = capacity.copy()
    pm_of = np.full(len(demand), UNPLACED)

    for vm in order:
        free_after = free - demand[vm]
        fits = (free_after >= 0).all(axis=1)
        free_fraction = (free_after / capacity).sum(axis=1) + TIE_NOISE * rng.random(len(capacity))

        if fits.any():
            pm = int(np.where(fits, free_fraction, -1.0).argmax())
            pm_of[vm] = pm
            free[pm] = free_after[pm]
    return pm_of


def _amounts(values: LongArray) -> dict[str, int]:
    return dict(zip(RESOURCES, values.tolist(), strict=True))
