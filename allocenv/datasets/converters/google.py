"""Convert the start of Google's 2011 cluster trace to our two tables, for the whole cell and for parts of it.

The rows with time 0 give the machines of one Borg cell, and the machine on which each task was running. We keep only
the production tasks, since Borg evicts the others when it needs room, and only the machines whose cores are not
overcommitted. The trace states amounts as shares of the largest machine, which we call 128 cores and 128 GiB.

Source: Reiss, Wilkes and Hellerstein, "Google cluster-usage traces: format + schema", 2011.
"""

import csv
import gzip
from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import NamedTuple

from allocenv.datasets.converters.common import Originals, to_csv

SCALE = 128
MIN_PRODUCTION_PRIORITY = 9
SCHEDULE_EVENT = "1"
MILLICORE = Decimal("0.001")  # the reader may round each task up by this much

# Consecutive machines form clusters, which are dealt out to the parts in turn.
PMS_PER_CLUSTER = 100
N_CLUSTERS = 118
PARTS = ("test", "validation", "training", "training")

FOLDERS = ("cell", *(f"{PARTS[index % len(PARTS)]}/{index:03}" for index in range(N_CLUSTERS)))
FILES = tuple(f"vm/google2011/{folder}/{table}.csv.gz" for folder in FOLDERS for table in ("pms", "vms"))


class _Task(NamedTuple):
    id: str
    pm: int
    cpu: Decimal
    memory_gib: Decimal
    group: str  # its job, if the job's tasks need different machines


class _Machine(NamedTuple):
    id: int
    cpu: Decimal
    memory_gib: Decimal
    tasks: list[_Task]


def snapshots(originals: Originals) -> list[bytes]:
    """Return `pms.csv` and `vms.csv` for each of `FOLDERS`, given the events of the machines and of the tasks."""
    machines = _read_machines(*originals.values())

    files = _tables(machines)
    for first in range(0, len(machines) - PMS_PER_CLUSTER + 1, PMS_PER_CLUSTER):
        files += _tables(machines[first : first + PMS_PER_CLUSTER])
    return files


def _read_machines(machine_events: bytes, task_events: bytes) -> list[_Machine]:
    """Return the machines that have enough cores for their production tasks, in the order of their ids."""
    machines = {}
    for _, pm, _, _, cpu, memory in _rows_at_start(machine_events):
        machines[int(pm)] = _Machine(int(pm), SCALE * Decimal(cpu), SCALE * Decimal(memory), tasks=[])

    for _, _, job, index, pm, event, _, _, priority, cpu, memory, _, is_spread in _rows_at_start(task_events):
        if event != SCHEDULE_EVENT or int(priority) < MIN_PRODUCTION_PRIORITY:
            continue

        group = job if is_spread == "1" else ""
        task = _Task(f"{job}-{index}", int(pm), SCALE * Decimal(cpu), SCALE * Decimal(memory), group)
        if task.pm in machines and (task.cpu or task.memory_gib):
            machines[task.pm].tasks.append(task)

    in_order = (machines[pm] for pm in sorted(machines))
    return [machine for machine in in_order if sum(task.cpu + MILLICORE for task in machine.tasks) <= machine.cpu]


def _rows_at_start(events: bytes) -> Iterator[list[str]]:
    lines = gzip.decompress(events).decode().splitlines()
    return csv.reader(line for line in lines if line.startswith("0,"))


def _tables(machines: Sequence[_Machine]) -> list[bytes]:
    return [
        to_csv("id,cpu,memory_gib", ((machine.id, machine.cpu, machine.memory_gib) for machine in machines)),
        to_csv("id,pm,cpu,memory_gib,group", (task for machine in machines for task in machine.tasks)),
    ]
