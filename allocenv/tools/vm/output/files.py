"""Reading and writing `plan.json` and `plan.csv`.

The JSON document, version 2:

| field | content |
|---|---|
| `allocenv_plan` | 2, the version of this layout |
| `source`, `format` | the snapshot the plan was made for, and its format, such as `kubernetes` |
| `objective` | the minimised objective, such as `cpu:16` (see `Objective.parse`) |
| `bound` | lower bound of the objective for any plan with the same number of moves; null: unknown |
| `found_by` | the solver |
| `wave_cap`, `host_cap` | maximum number of concurrent moves per wave, and in and out of one host |
| `curve` | the objective after 0, 1, ..., n moves |
| `price` | the hourly price of machines with VMs after 0, 1, ..., n moves, if known |
| `moves` | the moves in order, each legal when its turn comes (below) |
| `emptied` | machines that hold VMs now and none after the plan |
| `pinned` | number of VMs that may not move, by reason; the reason is worded to follow "3 VMs" |
| `pending` | pending VMs: `vm`, the `pm` that takes it after the moves (null: none), `reason`, `takes`, `gang` |
| `room` | sizes of VMs to make room for, such as `cpu:64+memory:256`; then only these are in `pending` with a machine |
| `avoid` | machines excluded as targets |
| `drain` | machines that were to be emptied; for each, the VMs that stay there and why |
| `breaks` | preferences (soft rules) that hold now and not after the plan, with the VMs concerned |
| `violations` | rules that are broken now: `description`, `vms`, and whether the plan has them `repaired` |
| `tightened` | planning constraints that are stricter than the cluster's own rules; with any, there is no `bound` |
| `gpus` | GPUs `before` and `after`: `free`, `stranded`, and `fragmented` by FGD's measure; null: none, or unknown |
| `overcommit`, `allow` | the vCPU ratio (per cluster if inferred) and `--allow` switches used to read the snapshot |
| `memory_reserve` | the fraction of each host's memory that was kept free; null: the format has no reserve |
| `stopped` | VMs that are not running, and stay on machines that are to be emptied |
| `hostnames` | the label `kubernetes.io/hostname` of each target whose name differs from it |
| `known` | all pods of each controller whose pods move, by which `check vm` recognises their replacements |
| `checksum` | a checksum of the other fields, to detect damage; delete it if you edit the plan |

A move has `order` (from 1), `wave` (from 1; moves of a wave may run at once), `vm`, `from` and `to` (each with `pm`
and `cells`, the NUMA nodes or GPUs), `takes` (the VM's resources in millicores, MiB, milli-GPUs, others as counted),
`gain` (decrease of the objective) and `reason`. The move of a Kubernetes pod may also have `method` (`eviction` or
`live migration`) and `owner` (the name of its controller). The CSV contains only the moves.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from math import inf, isfinite
from os.path import isdir
from pathlib import Path
from typing import Any

from allocenv.problems.vm.cluster.cluster import INT_MAX, Overcommit
from allocenv.problems.vm.cluster.text import cells_text
from allocenv.problems.vm.cluster.units import amount_text
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.overcommit import MAX_RATIO
from allocenv.problems.vm.readers.parsing import read_json
from allocenv.problems.vm.readers.pinning import ALLOW_SWITCHES
from allocenv.problems.vm.reward.objective import Objective
from allocenv.tools.vm.output.export import STYLES, commands_file_name
from allocenv.tools.vm.plan.document import GPUChange, Move, Pending, Plan, Violation
from allocenv.tools.vm.plan.stranding import FreeGPUs
from allocenv.utils.display.escaping import spreadsheet_csv
from allocenv.utils.errors import InputError, UserError, one_line
from allocenv.utils.files.checksums import read_verified, with_checksum
from allocenv.utils.files.io import write_together
from allocenv.utils.files.ownership import OutputFiles
from allocenv.utils.migrations import Format


def _with_memory_reserve(plan: dict[str, Any]) -> dict[str, Any]:
    """Format 2 stores the reserve, which had been fixed."""
    return plan | {"memory_reserve": 0.05 if plan.get("format") in ("proxmox", "rvtools") else None}


FORMAT = Format(migrations=[_with_memory_reserve], key="allocenv_plan")
CURVE_FILE = "curve.csv"
PICTURE_FILE = "before_after.png"
CSV_COLUMNS = ("order", "wave", "vm", "takes", "from_pm", "from_cells", "to_pm", "to_cells", "gain", "reason")

# Limits for validating a plan file.
MAX_TEXT_LENGTH = 4000  # for paths and reasons
MAX_OBJECTIVE = 1e9
MAX_AMOUNT = 10**12
MAX_PRICE = 1e12
MAX_CELL = 1000

PLAN_FILES = OutputFiles(
    "plan.json", '"allocenv_plan"', ("plan.csv", CURVE_FILE, PICTURE_FILE, *map(commands_file_name, STYLES))
)


def write_plan(plan: Plan, folder: Path, other_files: Mapping[str, str] | None = None) -> list[Path]:
    """Write `plan.json`, `plan.csv` and other texts by file name, and return their paths.

    The remaining files of an earlier plan are removed. If a file cannot be written, that plan stays as it is.
    """
    earlier_names = set(PLAN_FILES.others) if PLAN_FILES.are_in(folder) else set()
    texts = {"plan.json": plan_json(plan), "plan.csv": plan_csv(plan), **(other_files or {})}
    write_together({folder / name: text for name, text in texts.items()})

    for name in earlier_names.difference(texts):
        (folder / name).unlink(missing_ok=True)
    return [folder / name for name in texts]


def plan_json(plan: Plan) -> str:
    """Return the text of the plan's JSON document."""
    document = {FORMAT.key: FORMAT.number, **asdict(plan)}
    document["source"] = one_line(plan.source, MAX_TEXT_LENGTH)
    document["bound"] = plan.bound if isfinite(plan.bound) else None

    for move in document["moves"]:
        move["from"] = {"pm": move.pop("from_pm"), "cells": move.pop("from_cells")}
        move["to"] = {"pm": move.pop("to_pm"), "cells": move.pop("to_cells")}
        if not move["method"]:
            del move["method"], move["owner"]
    return json.dumps(with_checksum(document), indent=1) + "\n"


def plan_csv(plan: Plan) -> str:
    """Return the moves as CSV text."""
    rows: list[Sequence[object]] = [CSV_COLUMNS]
    for move in plan.moves:
        record = asdict(move)
        record["takes"] = ", ".join(amount_text(resource, amount) for resource, amount in move.takes.items())
        record["from_cells"] = cells_text(move.from_cells)
        record["to_cells"] = cells_text(move.to_cells)
        record["gain"] = f"{move.gain:.9g}"
        rows.append([record[name] for name in CSV_COLUMNS])
    return spreadsheet_csv(rows)


def read_plan(path: str | Path) -> Plan:
    """Read a plan from its JSON file or from the folder it was written to.

    Raises:
        InputError: the file is damaged, or a field is missing or of the wrong type.
        NewerFormatError: a later version has written it.
    """
    path = Path(path)
    document = read_json(path / "plan.json" if isdir(path) else path)
    document.require(FORMAT.key)
    document = Field(document.source, (), FORMAT.upgraded(document.value, document.source))

    moves = [_parse_move(entry, order) for order, entry in enumerate(document.require("moves").elements(), 1)]
    curve = _parse_curve(document.require("curve"), len(moves))
    bound = document.find("bound")
    reserve = document.find("memory_reserve")
    plan = Plan(
        source=document.text("source", max_length=MAX_TEXT_LENGTH),
        objective=_parse_objective(document.require("objective")),
        curve=curve,
        moves=tuple(moves),
        bound=-inf if bound is None else _parse_objective_value(bound),
        found_by=document.text("found_by", max_length=MAX_TEXT_LENGTH),
        wave_cap=document.require("wave_cap").integer(1, INT_MAX),
        host_cap=document.require("host_cap").integer(1, INT_MAX),
        emptied=_parse_names(document, "emptied"),
        drain={pm: reasons.text_map() for pm, reasons in document.members("drain").items()},
        breaks={rule: _parse_names(vms) for rule, vms in document.members("breaks").items()},
        pinned={reason: count.integer(0, INT_MAX) for reason, count in document.members("pinned").items()},
        pending=tuple(_parse_pending(entry) for entry in document.elements("pending")),
        known={controller: _parse_names(pods) for controller, pods in document.members("known").items()},
        price=tuple(price.real(0, MAX_PRICE) for price in document.elements("price")),
        overcommit=_parse_overcommit(document.find("overcommit")),
        allow=tuple(_parse_switch(entry) for entry in document.elements("allow")),
        format=document.text("format"),
        room=_parse_names(document, "room"),
        avoid=_parse_names(document, "avoid"),
        violations=tuple(_parse_violation(entry) for entry in document.elements("violations")),
        tightened=_parse_names(document, "tightened"),
        gpus=_parse_gpus(document.find("gpus")),
        memory_reserve=None if reserve is None else reserve.real(0, 1),
        stopped={pm: _parse_names(vms) for pm, vms in document.members("stopped").items()},
        hostnames=document.text_map("hostnames"),
    )

    # The checksum comes last, since an error that names a field is more helpful.
    read_verified(document.source)
    return plan


def _parse_names(parent: Field, *keys: str) -> tuple[str, ...]:
    return tuple(element.name() for element in parent.elements(*keys))


def _parse_objective(objective: Field) -> str:
    text = objective.text()
    try:
        Objective.parse(text)
    except UserError:
        raise objective.error("an objective such as cpu:16") from None
    return text


def _parse_objective_value(value: Field) -> float:
    return value.real(-MAX_OBJECTIVE, MAX_OBJECTIVE)


def _parse_curve(curve: Field, n_moves: int) -> tuple[float, ...]:
    values = curve.elements()
    if len(values) != n_moves + 1:
        raise InputError(curve.source, curve.location, f"{len(values)} numbers", f"{n_moves + 1}: moves + 1")
    return tuple(_parse_objective_value(value) for value in values)


def _parse_move(entry: Field, order: int) -> Move:
    return Move(
        order=entry.require("order").integer(order, order),
        vm=entry.name("vm"),
        from_pm=entry.name("from", "pm"),
        from_cells=_parse_cells(entry.require("from", "cells")),
        to_pm=entry.name("to", "pm"),
        to_cells=_parse_cells(entry.require("to", "cells")),
        takes=_parse_demand(entry),
        gain=_parse_objective_value(entry.require("gain")),
        reason=entry.text("reason", max_length=MAX_TEXT_LENGTH),
        wave=entry.require("wave").integer(1, INT_MAX),
        method=entry.text("method"),
        owner=entry.text("owner"),
    )


def _parse_cells(cells: Field) -> tuple[int, ...]:
    indices = [cell.integer(0, MAX_CELL) for cell in cells.elements()]
    if len(set(indices)) < len(indices):
        raise cells.error("different cells")
    return tuple(sorted(indices))


def _parse_demand(entry: Field) -> dict[str, int]:
    return {resource: amount.integer(0, MAX_AMOUNT) for resource, amount in entry.members("takes").items()}


def _parse_pending(entry: Field) -> Pending:
    return Pending(
        vm=entry.name("vm"),
        pm=entry.text("pm") or None,
        reason=entry.text("reason", max_length=MAX_TEXT_LENGTH),
        takes=_parse_demand(entry),
        gang=entry.text("gang", max_length=MAX_TEXT_LENGTH),
    )


def _parse_overcommit(ratio: Field | None) -> Overcommit:
    if ratio is None:
        return None
    if isinstance(ratio.value, dict):  # inferred for each cluster of hosts
        return {cluster: value.real(1, INT_MAX) for cluster, value in ratio.members().items()}
    return ratio.real(1, MAX_RATIO)


def _parse_gpus(gpus: Field | None) -> GPUChange | None:
    if gpus is None:
        return None
    return GPUChange(_parse_free_gpus(gpus.require("before")), _parse_free_gpus(gpus.require("after")))


def _parse_free_gpus(entry: Field) -> FreeGPUs:
    return FreeGPUs(*(entry.require(key).real(0, MAX_AMOUNT) for key in ("free", "stranded", "fragmented")))


def _parse_switch(entry: Field) -> str:
    switch = entry.text()
    if switch not in ALLOW_SWITCHES:
        raise entry.error(f"one of {', '.join(ALLOW_SWITCHES)}")
    return switch


def _parse_violation(entry: Field) -> Violation:
    return Violation(
        vms=_parse_names(entry, "vms"),
        description=entry.text("description", max_length=INT_MAX),
        repaired=entry.flag("repaired"),
    )
