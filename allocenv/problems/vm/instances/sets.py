"""The fixed evaluation sets of clusters. Training uses seeds from 1,000 up, and never these sets."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core.instances.instance_sets import SAMPLED_SETS, TEST_SEED, GeneratedSet, unknown_set
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.calibrated import churned_cluster
from allocenv.problems.vm.instances.families import ODD, PODS, family_cluster
from allocenv.problems.vm.instances.overfull import OverfullSource
from allocenv.problems.vm.instances.sources import GOOGLE_PARTS, google_cluster, openb_snapshot, real_snapshot

VERSION = 1  # raise this whenever the instances of a set change

# The first part of each synthetic cluster's seed is this or TEST_SEED. The second is its index.
TUNING_SEED = 700_000

N_PMS = 100
LARGE_N_PMS = 500
PENDING_N_PMS = (4, 8, 16, 32)
OPENB_N_PMS = 200


class InstanceSet(NamedTuple):
    """A named set of clusters."""

    description: str  # for `allocenv list vm`
    make_cluster: Callable[[int], Cluster]  # from an index
    indices: Sequence[int]
    params: Mapping[str, object] = {}  # the problem parameters that evaluations use by default


def _seeded(generate: Callable[[np.random.Generator], Cluster], seed: int) -> Callable[[int], Cluster]:
    return lambda index: generate(np.random.default_rng([seed, index]))


def _churned_medium(index: int) -> Cluster:
    return churned_cluster(real_snapshot("medium"), np.random.default_rng(index))


def _pending_cluster(index: int) -> Cluster:
    source = OverfullSource(PENDING_N_PMS[index % len(PENDING_N_PMS)])
    return source.sample_instance(np.random.default_rng([TEST_SEED, index]))


def _openb_sample(rng: np.random.Generator) -> Cluster:
    """Return random GPU machines of the OpenB cluster, with their pods."""
    snapshot = openb_snapshot()
    gpu_machines = np.flatnonzero(snapshot.capacity[snapshot.row_of("gpu")] > 0)
    sample = snapshot.subcluster(np.sort(rng.choice(gpu_machines, OPENB_N_PMS, replace=False)))
    return replace(sample, workload=None)  # it knows only its own pods


_odd_cluster = partial(family_cluster, ODD, N_PMS)
_pods_cluster = partial(family_cluster, PODS, N_PMS)

INSTANCE_SETS = {
    "t1": InstanceSet("T1: ByteDance's Medium snapshot after churn, seeds 0 to 19", _churned_medium, range(20)),
    "odd": InstanceSet(
        "20 synthetic clusters of 100 machines, with VMs of 1, 3, 5, 6, 7, 10 and 12 cores",
        _seeded(_odd_cluster, TEST_SEED),
        range(20),
    ),
    "pods": InstanceSet(
        "20 synthetic clusters of 100 nodes, with about 1,700 small pods and anti-affinity",
        _seeded(_pods_cluster, TEST_SEED),
        range(20),
        params={"objective": "cpu:4"},
    ),
    "pods_large": InstanceSet(
        "5 clusters like `pods`, with 500 nodes and 250 moves",
        _seeded(partial(family_cluster, PODS, LARGE_N_PMS), TEST_SEED + 1),
        range(5),
        params={"objective": "cpu:4", "max_moves": 250},
    ),
    "openb": InstanceSet(
        "10 samples of 200 nodes of Alibaba's OpenB cluster, with real pods that share GPUs",
        _seeded(_openb_sample, TEST_SEED),
        range(10),
        params={"objective": "fill"},
    ),
    "pending": InstanceSet(
        "20 synthetic clusters of 4 to 32 machines with pending pods",
        _pending_cluster,
        range(20),
        params={"objective": "pending"},
    ),
    "medium": InstanceSet(
        "ByteDance's Medium snapshot, unchanged: 279 machines, 2,089 VMs", lambda _: real_snapshot("medium"), [0]
    ),
    "large": InstanceSet(
        "ByteDance's Large snapshot: 1,176 machines, 4,546 VMs", lambda _: real_snapshot("large"), [0]
    ),
    "google": InstanceSet(
        "30 clusters of 100 machines, cut from one cell as Google's scheduler had filled it",
        partial(google_cluster, "google"),
        range(30),
    ),
    "google_validation": InstanceSet(
        "30 other clusters of that cell, for tuning", partial(google_cluster, "google_validation"), range(30)
    ),
    "google_training": InstanceSet(
        "the other 58 clusters of that cell, for training", partial(google_cluster, "google_training"), range(58)
    ),
    "t1_validation": InstanceSet("like T1, with seeds 2000 to 2009; for tuning", _churned_medium, range(2000, 2010)),
    "odd_validation": InstanceSet("like `odd`, for tuning", _seeded(_odd_cluster, TUNING_SEED), range(20)),
    "pods_validation": InstanceSet(
        "like `pods`, for tuning", _seeded(_pods_cluster, TUNING_SEED), range(20), params={"objective": "cpu:4"}
    ),
}

# Only the other sets can be extended.
SETS_FROM_REAL_DATA = ("t1", "t1_validation", "openb", "medium", "large", *GOOGLE_PARTS)


def named_set(name: str) -> Iterator[tuple[str, Cluster]]:
    """Yield the label and the cluster of each member of one of the INSTANCE_SETS.

    Raises:
        UserError: the name is unknown, or the real data is missing.
    """
    if name not in INSTANCE_SETS:
        raise unknown_set(name, [*SAMPLED_SETS, *INSTANCE_SETS])

    _, make_cluster, indices, _ = INSTANCE_SETS[name]

    def member(index: int) -> tuple[str, Cluster]:
        return f"{name}-{index}" if len(indices) > 1 else name, make_cluster(index)

    if name in SETS_FROM_REAL_DATA:
        return map(member, indices)
    return GeneratedSet(lambda n_members: map(member, range(n_members)), len(indices))
