"""The cores and the memory that a job may use. On a cluster or in a container, the machine has much more."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

OWN_CGROUPS = Path("/proc/self/cgroup")
CGROUP_ROOT = Path("/sys/fs/cgroup")


def usable_cores() -> int:
    """Return the number of cores that this process may use, by its affinity, any CPU quota, and Slurm's grant."""
    import loky

    n_cores: int = loky.cpu_count()

    # Some sites do not bind a job to its cores, and then only this variable tells it its share.
    grant = os.environ.get("SLURM_CPUS_PER_TASK", "")
    return min(n_cores, int(grant)) if grant.isdecimal() and int(grant) > 0 else n_cores


def usable_bytes() -> int:
    """Return the memory that further processes may take: what is free, within any limit of a control group."""
    own_bytes = psutil.Process().memory_info().rss
    limits: list[int] = [psutil.virtual_memory().available]
    for folder in _memory_cgroups():
        for name in ("memory.max", "memory.limit_in_bytes"):  # in versions 2 and 1
            with suppress(OSError, ValueError):  # `max` stands for no limit
                limits.append(int((folder / name).read_bytes()) - own_bytes)
    return min(limits)


def _memory_cgroups() -> Iterator[Path]:
    """Yield the folders of this process's control groups, and of all groups above them. Each may have a limit."""
    yield CGROUP_ROOT  # a container sees its own group here

    with suppress(OSError):
        for line in os.fsdecode(OWN_CGROUPS.read_bytes()).splitlines():
            _, controllers, name = line.split(":", 2)
            if not controllers or "memory" in controllers.split(","):  # only version 1 names them
                group = Path(name.lstrip("/"))
                yield from (CGROUP_ROOT / controllers / ancestor for ancestor in (group, *group.parents))
