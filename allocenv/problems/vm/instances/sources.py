"""Sources of initial clusters for episodes: generators, real snapshots and files."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property, partial
from pathlib import Path
from typing import Protocol

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.calibrated import CALIBRATIONS, calibrated_cluster, churned_cluster
from allocenv.problems.vm.instances.families import FAMILIES, VariedSource, family_cluster
from allocenv.problems.vm.instances.gpu_clusters import GpuSource
from allocenv.problems.vm.instances.mixed import BlendedSource, MixedSource
from allocenv.problems.vm.instances.overfull import OverfullSource
from allocenv.problems.vm.instances.scheduled import ScheduledSource
from allocenv.problems.vm.model import Dimensions, dimensions_of
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.folders import list_data, validate_distinct
from allocenv.utils.files.io import FileVersion, missing_file
from allocenv.utils.files.names import distinct_names
from allocenv.utils.files.paths import data_file
from allocenv.utils.hashing import fingerprint

REAL_SNAPSHOTS = ("medium", "large")
GOOGLE_PARTS = {"google": "test", "google_validation": "validation", "google_training": "training"}  # their folders
GENERATORS = (*CALIBRATIONS, "varied", "scheduled", "mixed", "blended", *FAMILIES, "gpus", "gridlocked", "t1")
SOURCE_NAMES = (*GENERATORS, *REAL_SNAPSHOTS, *GOOGLE_PARTS)

# A generated cluster may have up to MAX_VMS_FACTOR * (the example's VM count) + EXTRA_VMS VMs.
MAX_VMS_FACTOR = 1.25
EXTRA_VMS = 16
MAX_DRAWS = 100


class Source(Protocol):
    """A distribution of clusters that all have the same cells and resources."""

    @property
    def example(self) -> Cluster:
        """A cluster with these cells and resources."""

    @property
    def max_dims(self) -> Dimensions:
        """Dimensions that hold every cluster. `terms` and `loads` are 0, because they depend on the objective."""

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        """Return a random cluster."""


@dataclass(frozen=True)
class FixedSource:
    """A source that draws uniformly from the given clusters."""

    clusters: tuple[Cluster, ...]
    names: tuple[str, ...] = ()  # of their files, if they come from a folder

    def __post_init__(self) -> None:
        schemas = {cluster.resource_schema: cluster.describe_resources() for cluster in self.clusters}
        if len(schemas) != 1:
            raise UserError(f"Expected clusters with the same cells and resources, got {sorted(schemas.values())}.")

    @property
    def example(self) -> Cluster:
        return self.clusters[0]

    @cached_property
    def max_dims(self) -> Dimensions:
        all_dims = [dimensions_of(cluster) for cluster in self.clusters]
        return Dimensions(*(max(lengths) for lengths in zip(*all_dims, strict=True)))

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        if len(self.clusters) == 1:
            return self.example
        return self.clusters[int(rng.integers(len(self.clusters)))]


@dataclass(frozen=True)
class GeneratedSource:
    """A source that generates a new cluster for every episode. They differ from `example` only in their VMs."""

    example: Cluster
    generate: Callable[[np.random.Generator], Cluster] = field(repr=False)

    @property
    def max_dims(self) -> Dimensions:
        return dimensions_of(self.example, vms=int(MAX_VMS_FACTOR * self.example.n_vms) + EXTRA_VMS)

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        max_vms = self.max_dims.vms
        for _ in range(MAX_DRAWS):
            cluster = self.generate(rng)
            if cluster.n_vms <= max_vms:
                return cluster
        raise UserError(f"None of {MAX_DRAWS} clusters had at most {max_vms} VMs.")


def find_source(names: Sequence[str], n_pms: int, places_vms: bool = False) -> Source:
    """Return the source with this name, or of these files.

    Args:
        names: one of `SOURCE_NAMES`, or the paths of snapshots or of folders of them.
        n_pms: the number of machines in a synthetic cluster.
        places_vms: whether the clusters should have waiting VMs, for the `pending` objective.

    Raises:
        UserError: the name is neither known nor a file, or the real data is missing.
    """
    if len(names) > 1:
        if places_vms:
            raise UserError(f"source: expected a single snapshot for the objective `pending`, got {len(names)}.")
        return _read_source([Path(name) for name in names])

    (name,) = names
    if places_vms:
        return _find_pending_source(name, n_pms)

    if name in CALIBRATIONS:
        generate = partial(calibrated_cluster, n_pms, calibration=CALIBRATIONS[name])
        return GeneratedSource(generate(np.random.default_rng(0)), generate)
    if name == "varied":
        return VariedSource(n_pms)
    if name == "scheduled":
        return ScheduledSource(n_pms)
    if name == "mixed":
        return MixedSource(n_pms)
    if name == "blended":
        return BlendedSource(n_pms)
    if name in FAMILIES:
        generate = partial(family_cluster, FAMILIES[name], n_pms)
        return GeneratedSource(generate(np.random.default_rng(0)), generate)
    if name in ("gpus", "gridlocked"):
        return GpuSource(n_pms, gridlocked=name == "gridlocked")
    if name == "t1":
        medium = real_snapshot("medium")
        return GeneratedSource(medium, partial(_churn_for_training, medium))
    if name in REAL_SNAPSHOTS:
        return FixedSource((real_snapshot(name),))
    if name in GOOGLE_PARTS:
        return _read_source(_google_folders(name))
    if Path(name).exists():
        return _read_source([Path(name)])

    raise missing_file(name, f", nor a built-in source ({', '.join(SOURCE_NAMES)})")


def real_snapshot(name: str) -> Cluster:
    """Return ByteDance's snapshot `medium` or `large`.

    Raises:
        MissingData: the data has not been downloaded.
    """
    return _read_cached(data_file(f"vm/bytedance/{name}.json.gz"))


def openb_snapshot() -> Cluster:
    """Return Alibaba's OpenB cluster with all the pods that fit. Raises MissingData as `real_snapshot` does."""
    return _read_cached(data_file("vm/openb/openb_pod_list_default.csv.gz"))


def google_cluster(part: str, index: int) -> Cluster:
    """Return a cluster of one of `GOOGLE_PARTS`. Raises MissingData as `real_snapshot` does."""
    return _read_cached(_google_folders(part)[index])


def is_snapshot(folder: Path) -> bool:
    """Return whether a folder is one snapshot, in a format that has several files."""
    from allocenv.problems.vm.readers.detection import detect_format

    try:
        detect_format(folder)
    except InputError:
        return False
    return True


def _google_folders(part: str) -> list[Path]:
    folder = data_file(f"vm/google2011/{GOOGLE_PARTS[part]}")
    return [Path(name) for name in list_data([str(folder)], is_instance=is_snapshot)]


def _find_pending_source(name: str, n_pms: int) -> Source:
    if name == "calibrated":
        return OverfullSource(n_pms)
    if name in SOURCE_NAMES:
        raise UserError(f"Expected the source calibrated or a file for the objective 'pending', got {name!r}.")

    # Pending VMs become resources of their cluster, so the snapshots of a folder would not fit together.
    if _holds_snapshots(Path(name)):
        raise InputError(name, "source", "a folder of snapshots", "a single snapshot for the objective `pending`")

    cluster = _read_cached(Path(name))
    return FixedSource((cluster.with_placeholders or cluster,))


def _read_source(paths: Sequence[Path]) -> FixedSource:
    """Read snapshots, and each snapshot in folders of them."""
    if len(paths) == 1 and not _holds_snapshots(paths[0]):
        return FixedSource((_read_cached(paths[0]),))

    entries = [Path(name) for name in list_data(map(str, paths), is_instance=is_snapshot)]
    clusters = tuple(_read_cached(entry) for entry in entries)
    validate_distinct(entries, map(fingerprint, clusters))

    first_resources = clusters[0].describe_resources()
    for entry, cluster in zip(entries, clusters, strict=True):
        resources = cluster.describe_resources()
        if resources != first_resources:
            raise InputError(str(entry), "resources", resources, f"{first_resources}, as in {entries[0].name}")

    return FixedSource(clusters, tuple(distinct_names([entry.name for entry in entries], entries)))


def _holds_snapshots(path: Path) -> bool:
    return path.is_dir() and not is_snapshot(path)


def _churn_for_training(base: Cluster, rng: np.random.Generator) -> Cluster:
    # Without a new seed, row 0 of a batch could draw the evaluation set T1: NumPy treats [seed, 0] like `seed`.
    return churned_cluster(base, np.random.default_rng(rng.integers(2**63)))


def _read_cached(path: Path) -> Cluster:
    return _read_version(FileVersion.of(path))


@cache
def _read_version(version: FileVersion) -> Cluster:
    from allocenv.problems.vm.readers.registry import read_cluster

    return read_cluster(version.path)
