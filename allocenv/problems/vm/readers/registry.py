"""The table of snapshot formats, and `read_cluster`, which reads any of them.

To add a format, write a function `read_NAME(path, ...) -> Cluster` that raises InputError, add it to `READERS`, and
teach `detection.py` to recognise its files.
"""

from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import Cluster, Overcommit, broken_groups
from allocenv.problems.vm.readers.bytedance import read_bytedance
from allocenv.problems.vm.readers.detection import detect_format
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.openb import read_openb
from allocenv.problems.vm.readers.openstack import read_openstack
from allocenv.problems.vm.readers.pinning import ALLOW_SWITCHES, GPU_MODELS, REPLICAS_TOGETHER
from allocenv.problems.vm.readers.proxmox import read_proxmox
from allocenv.problems.vm.readers.rvtools import read_rvtools
from allocenv.problems.vm.readers.table import read_table
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.garbage import garbage_collection_paused


class Reader(NamedTuple):
    """The reader of one format."""

    read: Callable[..., Cluster]
    options: tuple[str, ...] = ()  # the keyword arguments that `read` accepts


READERS = {
    "bytedance": Reader(read_bytedance, ("content",)),
    "kubernetes": Reader(read_kubernetes, ("content", "allow", "prices", "drain")),
    "openb": Reader(read_openb),
    "openstack": Reader(read_openstack, ("overcommit", "allow")),
    "proxmox": Reader(read_proxmox, ("overcommit", "allow", "drain", "memory_reserve")),
    "rvtools": Reader(read_rvtools, ("overcommit", "drain", "memory_reserve")),
    "table": Reader(read_table, ("overcommit",)),
}
FORMATS = tuple(READERS)


def read_cluster(
    path: str | Path,
    format: str | None = None,
    allow: Collection[str] = (),
    prices: Path | None = None,
    overcommit: Overcommit = None,
    drain: Collection[str] = (),
    memory_reserve: float | None = None,
) -> Cluster:
    """Read a cluster snapshot from a file or folder.

    Args:
        format: one of `FORMATS`. If None, it is detected.
        allow: keys of `ALLOW_SWITCHES`, which unpin some VMs and pods.
        prices: a CSV file with instance type prices, for Kubernetes.
        overcommit: the maximum number of vCPUs per physical core. The default is 1, except for Proxmox and VMware,
            where it is inferred (see `hosts.py`).
        drain: the machines to empty, regardless of node annotations or HA rules.
        memory_reserve: the fraction of each host's memory that stays free, for Proxmox and VMware (see `hosts.py`).

    Raises:
        InputError: the content is in none of `FORMATS`, or is invalid.
        UserError: an unknown name in `allow`, or an option for a format that has no use for it.
    """
    path = Path(path)
    content = None
    if format is None:
        format, content = detect_format(path)
    _validate_options(path, format, allow, prices, overcommit, memory_reserve)

    reader = READERS[format]
    options = {
        "content": content,
        "allow": allow,
        "prices": None if prices is None else Path(prices),
        "overcommit": overcommit,
        "drain": drain,
        "memory_reserve": memory_reserve,
    }
    with garbage_collection_paused():
        cluster = reader.read(path, **{name: options[name] for name in reader.options})

    # The groups of a Kubernetes snapshot may be stricter than its rules, so its reader checks the rules themselves.
    broken_rules = [] if format == "kubernetes" else broken_groups(cluster)
    return replace(
        cluster,
        format=format,
        replicas=() if REPLICAS_TOGETHER in allow else cluster.replicas,
        gpu_models={} if GPU_MODELS in allow else cluster.gpu_models,
        hard_rules=(*cluster.hard_rules, *broken_rules),
    )


def _validate_options(
    path: Path,
    format: str,
    allow: Collection[str],
    prices: Path | None,
    overcommit: Overcommit,
    memory_reserve: float | None,
) -> None:
    if format not in READERS:
        raise InputError(str(path), "format", format, f"one of {', '.join(FORMATS)}")
    if unknown := set(allow) - ALLOW_SWITCHES.keys():
        raise UserError(f"--allow: expected {', '.join(ALLOW_SWITCHES)}, got {min(unknown)!r}.")

    accepted_options = READERS[format].options
    if prices is not None and "prices" not in accepted_options:
        raise UserError("--prices: expected a Kubernetes snapshot; the CSV tables have a column price in pms.csv.")

    # Per-cluster ratios come from an earlier plan, and only two readers infer them.
    if isinstance(overcommit, dict) and format not in ("proxmox", "rvtools"):
        raise InputError(str(path), "format", format, "proxmox or rvtools, for which the plan was made")
    for option, value in {"overcommit": overcommit, "memory_reserve": memory_reserve}.items():
        if value is not None and option not in accepted_options:
            formats = ", ".join(name for name, reader in READERS.items() if option in reader.options)
            raise UserError(f"--{option.replace('_', '-')}: expected it for {formats} only, got it for {format}.")
