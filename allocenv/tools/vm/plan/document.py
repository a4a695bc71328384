"""A migration plan as a record: ordered moves with their gains, reasons and waves.

The names of the fields are the keys of `plan.json`. `output/files.py` describes each of them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import inf

from allocenv.problems.vm.cluster.cluster import Overcommit
from allocenv.tools.vm.plan.stranding import FreeGPUs

# KubeVirt's defaults: concurrent migrations in the cluster, and out of one node.
WAVE_CAP = 5
HOST_CAP = 2

# Prefixes of `Move.reason` that other modules look for.
DRAIN_PREFIX = "has to leave "  # followed by the drained machine
REPAIR_PREFIX = "repairs "  # followed by the broken rule


@dataclass(frozen=True)
class Move:
    """One migration."""

    order: int  # 1-based position in the plan
    vm: str
    from_pm: str
    from_cells: tuple[int, ...]
    to_pm: str
    to_cells: tuple[int, ...]
    takes: Mapping[str, int]  # the VM's demand over all its cells: millicores, MiB, milli-GPUs, others as counted
    gain: float  # decrease of the objective
    reason: str
    wave: int  # 1-based
    method: str = ""  # for a pod of Kubernetes: `EVICTION` or `LIVE_MIGRATION`
    owner: str = ""  # the name of such a pod's controller, which for a live migration is the virtual machine


@dataclass(frozen=True)
class Pending:
    """A pending VM, and the machine that takes it after the moves."""

    vm: str
    pm: str | None  # None: it stays pending
    reason: str
    takes: Mapping[str, int] = field(default_factory=dict)  # as in `Move.takes`; empty if the VM stays pending
    gang: str = ""  # the name of the VMs that only start together with it, if any


@dataclass(frozen=True)
class Violation:
    """A rule that is broken before the plan."""

    description: str
    vms: tuple[str, ...]  # the VMs that break the rule; empty for an overloaded machine
    repaired: bool  # whether the rule holds after the plan


@dataclass(frozen=True)
class GPUChange:
    """The free GPUs of the machines that take new VMs, before and after a plan."""

    before: FreeGPUs
    after: FreeGPUs


@dataclass(frozen=True)
class Plan:
    """Ordered moves, each legal when its turn comes, and their effect on the objective."""

    source: str  # the snapshot's path
    objective: str
    curve: tuple[float, ...]  # the objective after 0, 1, ..., n moves
    moves: tuple[Move, ...]
    bound: float = -inf
    found_by: str = ""
    wave_cap: int = WAVE_CAP
    host_cap: int = HOST_CAP
    emptied: tuple[str, ...] = ()  # the machines that the plan empties
    pinned: Mapping[str, int] = field(default_factory=dict)  # reason -> number of VMs that may not move
    pending: tuple[Pending, ...] = ()
    drain: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # machine to drain -> VM that stays -> why
    breaks: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # preference given up -> VMs concerned
    known: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # controller of a moved pod -> all its pods
    price: tuple[float, ...] = ()  # the hourly price after 0, 1, ..., n moves
    overcommit: Overcommit = None  # the vCPU ratio used to read the snapshot, if any
    allow: tuple[str, ...] = ()  # the `--allow` switches used to read the snapshot
    format: str = ""  # the snapshot's format
    room: tuple[str, ...] = ()  # sizes of VMs to make room for
    avoid: tuple[str, ...] = ()  # the machines excluded as targets
    violations: tuple[Violation, ...] = ()
    tightened: tuple[str, ...] = ()  # planning constraints that are stricter than the cluster's own rules
    gpus: GPUChange | None = None  # None if the cluster has no GPUs, or if stranded ones cannot be told
    memory_reserve: float | None = None  # the fraction of each host's memory that was kept free, if the format has one
    stopped: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # machine to empty -> VMs that are not running
    hostnames: Mapping[str, str] = field(default_factory=dict)  # target -> its label kubernetes.io/hostname, if other

    @property
    def before(self) -> float:
        """The objective before the first move."""
        return self.curve[0]

    @property
    def after(self) -> float:
        """The objective after the last move."""
        return self.curve[-1]

    @property
    def n_placed(self) -> int:
        """The number of pending VMs that have a machine after the moves."""
        return sum(entry.pm is not None for entry in self.pending)

    @property
    def drained(self) -> list[str]:
        """The machines to drain that are empty after the moves."""
        return [machine for machine, remaining_vms in self.drain.items() if not remaining_vms]
