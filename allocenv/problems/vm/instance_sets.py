"""The fixed evaluation sets of clusters. Training uses seeds from 1,000 up, and never these sets."""

from collections.abc import Iterator

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.instances import calibrated_cluster, churned_cluster
from allocenv.problems.vm.overfull import OverfullSource
from allocenv.problems.vm.sources import REAL_SNAPSHOTS, real_snapshot

VERSION = 1  # raise this whenever the instances of a set change

#: The description of each set, for `allocenv list vm`
INSTANCE_SETS = {
    "default": "20 synthetic clusters of 100 machines, calibrated to T1; needs no data",
    "t1": "T1: ByteDance's Medium snapshot after churn, seeds 0 to 19",
    "validation": "like T1, with seeds 2000 to 2009; for model selection and tuning",
    "pending": "20 synthetic clusters of 4 to 32 machines with pending pods, for the objective `pending`",
    "medium": "ByteDance's Medium snapshot, unchanged: 279 machines, 2,089 VMs",
    "large": "ByteDance's Large snapshot: 1,176 machines, 4,546 VMs",
}

N_SYNTHETIC = 20  # clusters per synthetic set
SYNTHETIC_SEED = 500_000
DEFAULT_N_PMS = 100
PENDING_N_PMS = (4, 8, 16, 32)
CHURN_SEEDS = {"t1": range(20), "validation": range(2000, 2010)}


def instance_set(name: str, places_vms: bool = False) -> Iterator[tuple[str, Cluster]]:
    """Yield the label and the cluster of each member of a set. With `places_vms`, `default` means `pending`.

    Raises:
        ValueError: the name or version is unknown, or the real data is missing.
    """
    name = bare_name(name, VERSION)
    if name == "default" and places_vms:
        name = "pending"

    if name == "default":
        for index in range(N_SYNTHETIC):
            rng = np.random.default_rng([SYNTHETIC_SEED, index])
            yield f"default-{index}", calibrated_cluster(DEFAULT_N_PMS, rng)
    elif name == "pending":
        for index in range(N_SYNTHETIC):
            rng = np.random.default_rng([SYNTHETIC_SEED, index])
            n_pms = PENDING_N_PMS[index % len(PENDING_N_PMS)]
            yield f"pending-{index}", OverfullSource(n_pms).sample_instance(rng)
    elif name in CHURN_SEEDS:
        medium = real_snapshot("medium")
        for seed in CHURN_SEEDS[name]:
            yield f"{name}-{seed}", churned_cluster(medium, np.random.default_rng(seed))
    elif name in REAL_SNAPSHOTS:
        yield name, real_snapshot(name)
    else:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
