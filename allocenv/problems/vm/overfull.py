"""Synthetic clusters with pending pods, for the `pending` objective."""

from dataclasses import dataclass
from functools import cached_property

import numpy as np

from allocenv.core import LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Waiting
from allocenv.problems.vm.model import Dimensions
from allocenv.problems.vm.pending import MAX_PRIORITY_WEIGHT, add_placeholders

RESOURCES = ("cpu", "memory")
N_PRIORITIES = 4

# Ranges, including both ends
PODS_PER_PM = (4, 8)  # on average over a cluster
REPLICAS = (1, 4)  # pods that share their size and priority
MILLICORES = (100, 1000)
MEBIBYTES = (96, 960)
UTILISATION = (0.9, 1.05)  # the total demand as a fraction of the total capacity

MACHINE_SIZES = (1.0, 1.5, 2.0)  # relative to each other, where machines differ
TIE_NOISE = 1e-9  # breaks the scheduler's ties at random


@dataclass(frozen=True)
class OverfullSource:
    """A source of clusters that are too full: a scheduler has placed pods as they came, and some are still pending.

    Half of the clusters have machines of different sizes. Independently, half schedule the important pods first, as if
    they had preempted the others.
    """

    n_pms: int

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def max_waiting(self) -> int:
        """The maximum number of pending pods in a cluster."""
        return max(24, 3 * self.n_pms // 4)

    @property
    def max_dims(self) -> Dimensions:
        max_pods = PODS_PER_PM[1] * self.n_pms
        return Dimensions(
            vms=max_pods,
            pms=self.n_pms + self.max_waiting,
            resources=len(RESOURCES) + N_PRIORITIES,
            shapes=max_pods,
            variants=1,
            classes=2,
            groups=0,
            groups_per_vm=0,
            terms=0,
            loads=0,
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        while True:
            demand, priority = self._sample_pods(rng)
            capacity = self._sample_machines(demand, rng)

            important_first = rng.random() < 0.5
            order = np.argsort(-priority, kind="stable") if important_first else np.arange(len(demand))
            pm_of = _schedule(demand, capacity, order, rng)

            if 0 < np.count_nonzero(pm_of == UNPLACED) <= self.max_waiting:
                return self._build(demand, capacity, priority, pm_of)

    def _sample_pods(self, rng: np.random.Generator) -> tuple[LongArray, LongArray]:
        """Return the demand [M, 2] and the priority [M] of each pod."""
        n_pods = self.n_pms * int(rng.integers(*PODS_PER_PM, endpoint=True))
        n_replicas = rng.integers(*REPLICAS, n_pods, endpoint=True)
        replica_set_of = np.repeat(np.arange(n_pods), n_replicas)[:n_pods]

        cpu = rng.integers(*MILLICORES, n_pods, endpoint=True)
        memory = rng.integers(*MEBIBYTES, n_pods, endpoint=True)
        max_priority = rng.integers(1, N_PRIORITIES, endpoint=True)
        priority = rng.integers(1, max_priority, n_pods, endpoint=True)
        return np.stack([cpu, memory], axis=1)[replica_set_of], priority[replica_set_of]

    def _sample_machines(self, demand: LongArray, rng: np.random.Generator) -> LongArray:
        """Return the capacity of each machine, [N, 2]. Each can hold at least the largest pod."""
        machines_differ = rng.random() < 0.5
        size = rng.choice(MACHINE_SIZES, self.n_pms) if machines_differ else np.ones(self.n_pms)

        total_capacity = demand.sum(axis=0) / rng.uniform(*UTILISATION)
        proportional_capacity = total_capacity * (size / size.sum())[:, None]
        capacity: LongArray = np.maximum(np.ceil(proportional_capacity).astype(np.int64), demand.max(axis=0))
        return capacity

    def _build(self, demand: LongArray, capacity: LongArray, priority: LongArray, pm_of: LongArray) -> Cluster:
        """Return the cluster with a placeholder for each pending pod."""
        pms = [PM(f"node_{i}", cells=(_amounts(amounts),)) for i, amounts in enumerate(capacity)]

        running: list[VM] = []
        pending: list[VM] = []
        for i, pm in enumerate(pm_of):
            if pm == UNPLACED:
                pending.append(VM(f"pod_{i}", pm="", cells=(0,), per_cell=_amounts(demand[i])))
            else:
                running.append(VM(f"pod_{i}", pm=pms[pm].id, cells=(0,), per_cell=_amounts(demand[i])))

        # Priorities are replaced by ranks, 0 for the most important, so that all clusters have the same objective.
        _, ranks = np.unique(-priority[pm_of == UNPLACED], return_inverse=True)
        waiting = [Waiting(pod, priority=-int(rank)) for pod, rank in zip(pending, ranks, strict=True)]

        weight_of = {}
        for rank in range(N_PRIORITIES):
            n_lower_ranks = N_PRIORITIES - 1 - rank
            weight_of[-rank] = min((self.max_waiting + 1) ** n_lower_ranks, MAX_PRIORITY_WEIGHT)

        all_pms, all_pods = add_placeholders(pms, running, waiting, weight_of, self.max_waiting)
        return build_cluster("overfull", all_pms, all_pods)


def _schedule(demand: LongArray, capacity: LongArray, order: LongArray, rng: np.random.Generator) -> LongArray:
    """Place the pods in this order, and return the machine of each, or UNPLACED.

    A pod goes to the machine left with the largest free fraction, as in the default Kubernetes scheduler.
    """
    free = capacity.copy()
    pm_of = np.full(len(demand), UNPLACED)

    for pod in order:
        free_after = free - demand[pod]
        fits = (free_after >= 0).all(axis=1)
        free_fraction = (free_after / capacity).sum(axis=1) + TIE_NOISE * rng.random(len(capacity))

        if fits.any():
            pm = int(np.where(fits, free_fraction, -1.0).argmax())
            pm_of[pod] = pm
            free[pm] = free_after[pm]
    return pm_of


def _amounts(values: LongArray) -> dict[str, int]:
    return dict(zip(RESOURCES, values.tolist(), strict=True))
