"""The cores and the memory that a job may use. On a cluster or in a container, the machine has much more."""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

OWN_CGROUPS = Path("/proc/self/cgroup")
CGROUP_ROOT = Path("/sys/fs/cgroup")


def usable_cores() -> int:
    """Return the number of cores that this process may use, by its affinity and by any CPU quota, rounded up.

    Source: docs.kernel.org/admin-guide/cgroup-v2.html (`cpu.max`), and docs.kernel.org/scheduler/sched-bwc.html.
    """
    if hasattr(os, "sched_getaffinity"):
        n_cores = len(os.sched_getaffinity(0))
    else:
        n_cores = os.cpu_count() or 1

    quotas = [_quota(folder) for folder in _cgroup_folders("cpu")]
    return math.ceil(min([n_cores, *quotas]))


def usable_bytes() -> int:
    """Return the memory that further processes may take: what is free, within any limit of a control group."""
    own_bytes = psutil.Process().memory_info().rss
    limits: list[int] = [psutil.virtual_memory().available]
    for folder in _cgroup_folders("memory"):
        for name in ("memory.max", "memory.limit_in_bytes"):  # in versions 2 and 1
            with suppress(OSError, ValueError):  # `max` stands for no limit
                limits.append(int((folder / name).read_bytes()) - own_bytes)
    return min(limits)


def _cgroup_folders(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's control groups, and of all groups above them. Each may have a quota."""
    yield CGROUP_ROOT  # a container sees its own group here

    with suppress(OSError):
        for line in os.fsdecode(OWN_CGROUPS.read_bytes()).splitlines():
            _, controllers, name = line.split(":", 2)
            if not controllers or controller in controllers.split(","):  # only version 1 names them
                group = Path(name.lstrip("/"))
                yield from (CGROUP_ROOT / controllers / ancestor for ancestor in (group, *group.parents))


def _quota(folder: Path) -> float:
    """Return the quota of a control group in cores; infinite if it has none."""
    words: list[bytes] = []
    for name in ("cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):  # the first in version 2, the others in version 1
        with suppress(OSError):
            words += (folder / name).read_bytes().split()

    if len(words) != 2 or not words[0].isdigit():  # `max` or -1
        return math.inf

    quota_us, period_us = map(int, words)
    return quota_us / period_us
