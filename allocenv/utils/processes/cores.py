"""The cores and the memory that a job may use. On a cluster or in a container, the machine has much more."""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

OWN_CGROUPS = Path("/proc/self/cgroup")
CGROUP_ROOT = Path("/sys/fs/cgroup")

#: The files with a group's limit, and with what all its processes use, in versions 2 and 1.
MEMORY_FILES = {
    "memory.max": "memory.current",
    "memory.high": "memory.current",  # above it, the group is slowed to a crawl
    "memory.limit_in_bytes": "memory.usage_in_bytes",
}
#: The files with a group's quota and its period, in versions 2 and 1.
QUOTA_FILES = (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"])


def usable_cores() -> int:
    """Return the number of cores that this process may use, by its affinity, any CPU quota, and Slurm's grant."""
    import loky

    n_cores: int = loky.cpu_count()

    # loky reads only the quota of the root group, and systemd sets one further down.
    for folder in _cgroups("cpu"):
        for files in QUOTA_FILES:
            with suppress(OSError, ValueError):  # `max` stands for no quota, as does -1
                quota, period = (int(word) for file in files for word in (folder / file).read_bytes().split())
                if quota > 0:
                    n_cores = min(n_cores, math.ceil(quota / period))

    # Some sites do not bind a job to its cores, and then only this variable tells it its share.
    grant = os.environ.get("SLURM_CPUS_PER_TASK", "")
    return min(n_cores, int(grant)) if grant.isdecimal() and int(grant) > 0 else n_cores


def usable_core_ids() -> list[int]:
    """Return a number for each usable core. Processes that are bound to different cores get different numbers."""
    n_cores = usable_cores()
    return sorted(os.sched_getaffinity(0))[:n_cores] if hasattr(os, "sched_getaffinity") else list(range(n_cores))


def usable_bytes() -> int:
    """Return the memory that further processes may take: what is free, within any limit of a control group."""
    limits: list[int] = [psutil.virtual_memory().available]
    for folder in _cgroups("memory"):
        for limit_file, usage_file in MEMORY_FILES.items():
            with suppress(OSError, ValueError):  # `max` stands for no limit
                limits.append(int((folder / limit_file).read_bytes()) - _used_bytes(folder / usage_file))
    return min(limits)


def _used_bytes(usage_file: Path) -> int:
    """Return what a control group uses, without the cached files that the kernel drops when it needs their memory."""
    used: int = psutil.Process().memory_info().rss  # all that is known if the group's files cannot be read
    with suppress(OSError, ValueError):
        used = int(usage_file.read_bytes())
        words = usage_file.with_name("memory.stat").read_bytes().split()
        amounts = dict(zip(words[::2], map(int, words[1::2]), strict=True))
        used -= sum(amounts.get(b"total_" + name, amounts.get(name, 0)) for name in (b"active_file", b"inactive_file"))
    return used


def _cgroups(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's control groups, and of all groups above them. Each may have a limit."""
    yield CGROUP_ROOT  # a container sees its own group here

    with suppress(OSError):
        for line in os.fsdecode(OWN_CGROUPS.read_bytes()).splitlines():
            _, controllers, name = line.split(":", 2)
            if not controllers or controller in controllers.split(","):  # only version 1 names them
                group = Path(name.lstrip("/"))
                yield from (CGROUP_ROOT / controllers / ancestor for ancestor in (group, *group.parents))
