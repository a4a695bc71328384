"""Clusters by name: sources that episodes draw from, and fixed sets for evaluation.

Training uses seeds from 1,000 and never the instances of the fixed sets.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import numpy as np

from allocenv.core.instance_sets import bare_name
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.instances import CALIBRATIONS, Overfull, calibrated, churned
from allocenv.problems.vm.model import Dimensions, dimensions_of
from allocenv.utils.paths import data_file

VERSION = 1  # increment whenever the instances of a name change
# Name -> description, for `allocenv list vm`.
INSTANCE_SETS = {
    "default": "20 made-up clusters of 100 machines, calibrated to T1; needs no data",
    "t1": "T1: ByteDance's Medium snapshot after churn, seeds 0 to 19",
    "validation": "as T1, seeds 2000 to 2009: to choose and tune by",
    "pending": "20 made-up clusters of 4 to 32 machines in which VMs wait, for the objective `pending`",
    "medium": "ByteDance's Medium snapshot as it is: 279 machines, 2,089 VMs",
    "large": "ByteDance's Large snapshot: 1,176 machines, 4,546 VMs",
}
SPARE = 1.25  # maximum number of VMs of a drawn cluster, relative to the example
MAX_DRAWS = 100


@dataclass(frozen=True)
class Drawn:
    """A source that generates a new cluster for every episode, similar to the example."""

    example: Cluster
    make: Callable[[np.random.Generator], Cluster] = field(repr=False)

    @property
    def limits(self) -> Dimensions:
        return dimensions_of(self.example, int(SPARE * self.example.n_vms) + 16)

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        for _ in range(MAX_DRAWS):
            cluster = self.make(rng)
            if cluster.n_vms <= self.limits.vms:
                return cluster
        raise ValueError(f"None of {MAX_DRAWS} clusters had at most {self.limits.vms} VMs.")


def find_source(name: str, n_pms: int, places_vms: bool = False) -> Drawn | Overfull | Cluster:
    """Return the source with this name: a kind of synthetic cluster with `n_pms` machines, `t1`, or a snapshot.

    With `places_vms`, VMs wait in its clusters.

    Raises:
        ValueError: neither a known name nor a file, or the real data is missing.
    """
    if places_vms:
        return _waiting_source(name, n_pms)
    if name in CALIBRATIONS:
        calibration = CALIBRATIONS[name]
        make = lambda rng: calibrated(n_pms, rng, calibration)  # noqa: E731
        return Drawn(make(np.random.default_rng(0)), make)
    if name == "t1":
        base = real_snapshot("medium")
        # Seed through another generator: NumPy treats [seed, 0] like `seed`, and T1 itself uses seeds 0 to 19.
        return Drawn(base, lambda rng: churned(base, np.random.default_rng(rng.integers(2**63))))
    if name in ("medium", "large"):
        return real_snapshot(name)
    if Path(name).exists():
        return _read(Path(name))
    raise ValueError(
        f"Expected a source among {', '.join([*CALIBRATIONS, 't1', 'medium', 'large'])} or a file, got {name!r}."
    )


def _waiting_source(name: str, n_pms: int) -> Drawn | Overfull | Cluster:
    if name == "calibrated":
        return Overfull(n_pms)
    if not Path(name).exists():
        raise ValueError(f"Expected the source calibrated or a file for the objective 'pending', got {name!r}.")
    cluster = _read(Path(name))
    return cluster if cluster.with_placeholders is None else cluster.with_placeholders


def real_snapshot(name: str) -> Cluster:
    """Return ByteDance's `medium` or `large` snapshot.

    Raises:
        MissingData: the data is not on this machine.
    """
    return _read(data_file(f"vm/bytedance/{name}.json.gz"))


@cache
def _read(path: Path) -> Cluster:
    from allocenv.problems.vm.readers.registry import read_cluster

    return read_cluster(path)


def instance_set(name: str, places_vms: bool = False) -> Iterator[tuple[str, Cluster]]:
    """Generate the pairs (label, cluster) of a named instance set. With `places_vms`, `default` means `pending`.

    Raises:
        ValueError: an unknown name or version, or missing data.
    """
    name = bare_name(name, VERSION)
    if name == "default" and not places_vms:
        for seed in range(20):
            yield f"default-{seed}", calibrated(100, np.random.default_rng([500_000, seed]))
    elif name in ("default", "pending"):
        for seed in range(20):
            source = Overfull((4, 8, 16, 32)[seed % 4])
            yield f"pending-{seed}", source.sample_instance(np.random.default_rng([500_000, seed]))
    elif name in ("t1", "validation"):
        base = real_snapshot("medium")
        for seed in range(20) if name == "t1" else range(2000, 2010):
            yield f"{name}-{seed}", churned(base, np.random.default_rng(seed))
    elif name in ("medium", "large"):
        yield name, real_snapshot(name)
    else:
        raise ValueError(f"Expected an instance set, one of {', '.join(INSTANCE_SETS)}; got {name!r}.")
