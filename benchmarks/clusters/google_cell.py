"""Drains, balance and pending VMs on the whole of Google's cell. It needs `allocenv data get google`.

    python -m benchmarks.clusters.google_cell     (about a minute, on an idle machine)

The placement is Google's. The machines to drain and the pending VMs are our choice.
"""

import csv
import gzip
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np

import allocenv
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.tools.vm.plan.document import Plan
from allocenv.utils.code.provenance import machine
from allocenv.utils.files.paths import data_file

SECONDS = 5.0
MAX_MOVES = 3000
PMS_PER_DRAINED = 10
PMS_PER_PENDING = 4
PENDING_SHARES = (0.6, 0.7, 0.8)  # of the median machine

Rows = list[dict[str, Any]]


def read_rows(file: Path) -> Rows:
    with gzip.open(file, "rt", encoding="utf-8", newline="") as stream:
        return list(csv.DictReader(stream))


def write_tables(folder: Path, pms: Rows, vms: Rows) -> Path:
    folder.mkdir()
    for name, rows in (("pms", pms), ("vms", vms)):
        with open(folder / f"{name}.csv", "w", encoding="utf-8", newline="") as stream:
            writer = csv.DictWriter(stream, list(rows[0]))
            writer.writeheader()
            writer.writerows(rows)
    return folder


def pending_vms(pms: Rows) -> Rows:
    """Return large VMs without a machine."""
    cpu, memory = np.median([[float(pm["cpu"]), float(pm["memory_gib"])] for pm in pms], axis=0)
    shares = np.random.default_rng(0).choice(PENDING_SHARES, len(pms) // PMS_PER_PENDING)
    return [
        {"id": f"new-{index}", "pm": "", "cpu": round(share * cpu), "memory_gib": round(share * memory)}
        for index, share in enumerate(shares)
    ]


def outcome(plan: Plan) -> str:
    if plan.drain:
        return f"{len(plan.drained):,} of {len(plan.drain):,} machines drained"
    if plan.objective == "pending":
        return f"{plan.n_placed:,} of {len(plan.pending):,} VMs placed"
    return f"standard deviation from {plan.before**0.5:.1%} to {plan.after**0.5:.1%}"


def measure(folder: Path, options: dict[str, Any]) -> list[str]:
    """Return what a plan achieves, its moves, and its wall time with reading and checking."""
    start_time = time.perf_counter()
    plan = allocenv.plan("vm", input=folder, max_moves=MAX_MOVES, seconds=SECONDS, table=False, **options).document
    return [outcome(plan), f"{len(plan.moves):,}", f"{time.perf_counter() - start_time:.0f}"]


def main() -> None:
    cell = data_file("vm/google2011/cell")
    pms = read_rows(cell / "pms.csv.gz")
    vms = read_rows(cell / "vms.csv.gz")

    with tempfile.TemporaryDirectory() as scratch:
        with_pending = write_tables(Path(scratch, "pending"), pms, vms + pending_vms(pms))
        cases: dict[str, tuple[Path, dict[str, Any]]] = {
            "drain every tenth machine": (cell, {"drain": [pm["id"] for pm in pms[::PMS_PER_DRAINED]]}),
            "balance": (cell, {"objective": "balance"}),
            "place large pending VMs": (with_pending, {"objective": "pending"}),
        }
        rows = [[name, *measure(*case)] for name, case in cases.items()]

    print(markdown_grid(["request", "result", "moves", "seconds in all"], rows))
    print(f"\n`python -m benchmarks.clusters.google_cell`; --seconds {SECONDS:g} --max-moves {MAX_MOVES}; {machine()}.")


if __name__ == "__main__":
    main()
