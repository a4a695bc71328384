"""A user's snapshots in `train --input`: the last ones are held out."""

from collections.abc import Iterator

from allocenv.core.instances.own_data import DataSplit, OwnData, split_files
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.sources import is_snapshot
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.utils.files.folders import list_data


def split(problem: VMRescheduling) -> DataSplit:
    """Divide a folder by its snapshots, each of which may itself be a folder."""
    return split_files(list_data([str(problem.source)], is_instance=is_snapshot), problem.built_in_sources)


def placements(cluster: Cluster) -> Iterator[tuple[str, str, list[int]]]:
    """Yield each VM with its machine and its size."""
    demands = cluster.shape_demand[cluster.shape_of].tolist()
    for vm_id, pm, demand in zip(cluster.vm_ids, cluster.bin_of.tolist(), demands, strict=True):
        yield vm_id, cluster.pm_ids[pm], demand


OWN_DATA = OwnData(split, parts=placements, parts_name="VM placements")
