"""`allocenv plan experts`: read loads and the present placement, plan each layer, write the plan and compare it.

Loads are tokens of each expert: CSV or JSON with one row a layer, a table with the columns `layer,expert,tokens`, or
JSON with several windows [windows, layers, experts], which are added up. A header may name the experts, and a first
column `layer` the layers. Placements name the expert in each slot, one row a layer. JSON may be an object with the keys
of SGLang's files, `logical_count` and `physical_to_logical_map`.

SGLang finds the row of a layer by its number in the model, also where the first layers are dense. So placement.json has
a row for every number up to the last layer with loads.
"""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.diagnosis import load_warnings, placement_flaws
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.instance_sets import DRIFTS, drifted
from allocenv.problems.experts.model import imbalance, settled
from allocenv.problems.experts.placement import (
    TOLERANCE,
    Deployment,
    fresh_if_better,
    place_afresh,
    place_incrementally,
)
from allocenv.utils.console import report_console, summary_table
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically
from allocenv.utils.tables import read_cells

LOADS, MAP = "logical_count", "physical_to_logical_map"
COLUMNS = ["layer", "expert", "tokens"]
SUMMED = {"rank", "step", "window"}  # further columns of such a table
MEANT = {  # what other tools call these columns
    **dict.fromkeys(("layer_idx", "layer_id", "moe_layer"), "layer"),
    **dict.fromkeys(("expert_idx", "expert_id"), "expert"),
    **dict.fromkeys(("count", "num_tokens", "token_count", "load"), "tokens"),
}
TORCH = (
    "JSON or CSV; in Python: json.dump({'logical_count': torch.load(FILE)['logical_count'].tolist()}, open(NEW, 'w'))"
)
MOST_LAYERS = 10_000
MAX_COPIES = 64
COPIES = "all copies of a layer read the weights as they were before the plan: receive them into a buffer, then switch"


class PlanOptions(NamedTuple):
    """Options of `allocenv plan experts`."""

    gpus: int
    spare: int
    max_copies: int | None  # None: MAX_COPIES with a present placement, else no limit
    enough: float
    groups: int = 1
    nodes: int = 1


def run_plan(input: Path, current: Path | None, options: PlanOptions, out: Path) -> None:
    """Plan every layer, write plan.json and placement.json into `out`, and print a comparison."""
    if out.exists() and not out.is_dir():
        raise ValueError(f"--out: expected a folder, got {out}, which is a file.")
    (loads, numbers), gpus = read_loads(input), options.gpus
    if current is None:
        model = _in_order(numbers, loads.shape[1] + options.spare, loads.shape[1])
    else:
        model = read_placement(current, numbers, loads.shape[1])
    held = model[numbers]
    deployment = _deployment(options, loads.shape[1], held.shape[1])
    if current is not None and options.max_copies is None:
        options = options._replace(max_copies=MAX_COPIES)

    plans = {
        "do nothing": (held, 0.0),
        "EPLB, from nothing": _timed(lambda load, now: settled(now, eplb(load, *deployment), gpus), loads, held),
        "this plan": _timed(lambda load, now: _place(load, now, deployment, options), loads, held),
    }
    after = plans["this plan"][0]
    figures = {
        name: np.array([imbalance(load, each, gpus) for load, each in zip(loads, plan, strict=True)])
        for name, (plan, _) in plans.items()
    }
    before, reached = figures["do nothing"], figures["this plan"]
    layers = [
        {"layer": numbers[i], "before": before[i], "after": reached[i], "copies": _copies(held[i], after[i], gpus)}
        for i in range(len(loads))
    ]
    model[numbers] = after
    placement = {MAP: model.tolist()}
    doubts = load_warnings(loads, gpus)
    active = loads.any(axis=1)
    warnings = doubts + (placement_flaws(held[active], after[active], deployment) if options.max_copies else [])
    document = {
        **deployment._asdict(),
        "max_copies": options.max_copies,
        "warnings": warnings,
        "copies": COPIES,
        "layers": layers,
        **placement,
    }
    write_atomically(out / "plan.json", json.dumps(document) + "\n")
    write_atomically(out / "placement.json", json.dumps(placement) + "\n")
    rows = [
        (
            name,
            f"{figures[name].mean():.4f}",
            f"{figures[name].max():.4f}",
            f"{(plan != held).sum(axis=1).mean():.1f}",
            f"{ms:.1f}",
        )
        for name, (plan, ms) in plans.items()
    ]
    columns = ("mean of all layers", "hottest / mean", "worst layer", "slots copied", "CPU ms")
    console = report_console(highlight=False)
    for warning in warnings:
        console.print(f"Warning: {warning}", soft_wrap=True)
    console.print(summary_table(f"{len(loads)} layers, {held.shape[1]} slots on {gpus} GPUs", columns, rows))
    changed = sum(bool(each["copies"]) for each in layers)
    gain = 1.0 - reached.mean() / before.mean()
    if doubts:
        console.print(f"{changed} of {len(loads)} layers change. Check the loads before you rely on these figures.")
    elif changed:
        trend = f"{'falls' if gain >= 0 else 'rises'} by {abs(gain):.1%}"
        console.print(f"{changed} of {len(loads)} layers change. On average the load of the hottest GPU {trend}.")
    else:
        console.print("No rebalance recommended: the search found no gain that is worth a copy.")

    behind = np.count_nonzero(reached > np.maximum(figures["EPLB, from nothing"] + TOLERANCE, options.enough))
    if options.max_copies is None:
        console.print("Without --current this is a placement to load at start-up, so copies are not limited.")
    elif behind and options.max_copies < deployment.slots:
        console.print(f"{behind} layers stay hotter than by EPLB; --max-copies {deployment.slots} places them anew.")
    if len(model) > len(numbers):
        console.print(
            f"placement.json has a row for each layer from 0 to {len(model) - 1}, as SGLang needs for all layers of "
            f"the model. The {len(model) - len(numbers)} without loads keep their placement."
        )
    console.print(f"Written: {out / 'plan.json'}, {out / 'placement.json'}", soft_wrap=True)


def _deployment(options: PlanOptions, experts: int, slots: int) -> Deployment:
    """Return the deployment that the options describe. Raises ValueError if they do not fit the layers."""
    for option, value, total, unit in (
        ("--gpus", options.gpus, slots, "slots of a layer"),
        ("--groups", options.groups, experts, "experts"),
        ("--nodes", options.nodes, options.gpus, "GPUs"),
        ("--nodes", options.nodes, options.groups, "groups (--groups)"),
    ):
        if total % value:
            raise ValueError(f"{option}: expected a number that divides the {total} {unit}, got {value}.")

    spare = slots - experts
    if options.spare not in (0, spare):
        raise ValueError(f"--spare: expected {spare}, as --current has, got {options.spare}. Leave out one of them.")

    max_spare = options.gpus * experts // options.nodes - experts
    if options.spare > max_spare:
        raise ValueError(f"--spare: expected at most {max_spare}, got {spare}: a GPU would hold an expert twice.")

    return Deployment(slots, options.gpus, options.groups, options.nodes)


def _place(loads: Array, held: IntArray, deployment: Deployment, options: PlanOptions) -> IntArray:
    """Return the placement [P] of one layer. Raises ValueError if the limit of copies allows no valid one."""
    limit = options.max_copies or deployment.slots
    if not loads.any():
        return held

    if options.max_copies is None or deployment.splits_groups(held):
        placement = settled(held, place_afresh(loads, deployment, options.enough), deployment.gpus)
        if np.count_nonzero(placement != held) > limit:
            raise ValueError(
                f"--max-copies: expected {deployment.slots}, got {limit}: the present placement has groups of experts "
                "on several nodes, and has to be made anew. Leave out --nodes if groups may be split."
            )
        return placement

    placement = place_incrementally(loads, held, deployment, limit, options.enough)
    fresh = fresh_if_better(loads, held, placement, deployment, enough=options.enough)
    return fresh if fresh is not None and np.count_nonzero(fresh != held) <= limit else placement


def _in_order(numbers: list[int], slots: int, experts: int) -> IntArray:
    """Return the placement with which engines start, [layers of the model up to the last with loads, slots]."""
    return np.tile(np.arange(slots, dtype=np.int32) % experts, (max(numbers) + 1, 1))


def run_generate(out: Path, layers: int, drift: str, seed: int) -> None:
    """Write loads.csv and placement.json, an example for `allocenv plan experts`."""
    if drift not in DRIFTS:
        raise ValueError(f"--drift: expected one of {', '.join(DRIFTS)}, got {drift!r}.")
    rng = np.random.default_rng(seed)
    made = [drifted(rng, 256, 288, 32, DRIFTS[drift]) for _ in range(layers)]
    rows = [",".join(f"{tokens:.0f}" for tokens in 1000 * each.loads) for each in made]
    write_atomically(out / "loads.csv", "\n".join(rows) + "\n")
    write_atomically(out / "placement.json", json.dumps({MAP: [each.held.tolist() for each in made]}) + "\n")
    files = f"--input {out / 'loads.csv'} --current {out / 'placement.json'}"
    report_console().print(f"Written. Try: allocenv plan experts {files} --gpus 32", soft_wrap=True)


def _timed(place: Callable[[Array, IntArray], IntArray], loads: Array, held: IntArray) -> tuple[IntArray, float]:
    """Return the placement of each layer and the mean CPU milliseconds for one."""
    place(loads[0], held[0])  # loads compiled code
    began = time.process_time()
    found = [place(load, now) for load, now in zip(loads, held, strict=True)]
    return np.array(found), 1e3 * (time.process_time() - began) / len(found)


def _copies(held: IntArray, after: IntArray, gpus: int) -> list[dict[str, int]]:
    """Return the slots that get other weights, and the first GPU that has these."""
    per_gpu = len(held) // gpus
    return [
        {
            "slot": slot,
            "gpu": slot // per_gpu,
            "expert": int(after[slot]),
            "from_gpu": int(np.argmax(held == after[slot])) // per_gpu,
        }
        for slot in np.flatnonzero(held != after).tolist()
    ]


def read_loads(path: Path) -> tuple[Array, list[int]]:
    """Return the tokens of each expert [layers, experts], and the numbers of the layers. Raises InputError."""
    loads, numbers = _parse_loads(path, _rows(path, LOADS))
    if not loads.any():
        raise InputError(str(path), "tokens", "zeros only", "those that were counted while the model served")
    return loads, numbers


def _parse_loads(path: Path, rows: Any) -> tuple[Array, list[int]]:
    header = _header(rows)
    if sorted(name for name in header if name not in SUMMED) != sorted(COLUMNS):
        named = header[:1] in (["layer"], [""])  # a data frame's index has no name
        wide = bool(header) and _numbered(header[named:])
        found = _numbers(path, rows[wide:], first=1 + wide)
        numbers = _layers(path, found[:, 0]) if wide and named else list(range(len(found)))
        loads = found[:, 1:] if wide and named else found
        if not wide and len(loads) > 2 and (np.diff(loads[:, 0]) == 1).all():
            raise InputError(
                str(path), "value 1 of each row", "layer numbers", "tokens, or a header that begins with layer"
            )
        return loads, numbers
    for number, row in enumerate(rows, 1):
        if not isinstance(row, list) or len(row) != len(header):
            raise InputError(str(path), f"row {number}", row, f"{len(header)} values, as in the header")
    cells = _numbers(path, [[row[header.index(name)] for name in COLUMNS] for row in rows[1:]], first=2)
    if (cells[:, :2] % 1).any():
        raise InputError(str(path), "layer, expert", "a fraction", "whole numbers from 0 on")
    distinct, layer = np.unique(cells[:, 0], return_inverse=True)
    expert = cells[:, 1].astype(np.int64)
    numbers = _layers(path, distinct)
    known = np.zeros((len(numbers), expert.max() + 1), np.bool_)
    known[layer, expert] = True
    for i, j in np.argwhere(~known)[:1].tolist():
        missing = f"none for layer {numbers[i]}, expert {j}"
        raise InputError(str(path), "rows", missing, "one for each, also without tokens")
    loads = np.zeros(known.shape)
    np.add.at(loads, (layer, expert), cells[:, 2])
    return loads, numbers


def _layers(path: Path, numbers: Array) -> list[int]:
    """Return the numbers of the layers. Raises InputError."""
    for i, number in enumerate(numbers.tolist()):
        if number % 1 or number >= MOST_LAYERS or number in numbers[:i]:
            wanted = f"whole numbers from 0 to {MOST_LAYERS - 1}, each layer once"
            raise InputError(str(path), "layer", f"{number:g}", wanted)
    return numbers.astype(int).tolist()  # type: ignore[no-any-return]


def read_placement(path: Path, numbers: list[int], experts: int) -> IntArray:
    """Return the expert in each slot [layers of the model, slots].

    The file has a row for each layer of the model, or for each of those with loads, whose `numbers` are given.

    Raises:
        InputError: the file is invalid, or has another number of rows.
    """
    found = _numbers(path, _rows(path, MAP))
    gaps = max(numbers) >= len(numbers)  # else nothing tells which rows of a longer placement are meant
    if len(found) != len(numbers) and not (gaps and len(found) > max(numbers)):
        wanted = f"{len(numbers)}, as the loads have"
        wanted += f", or one for each layer from 0 to {max(numbers)}" if gaps else ""
        raise InputError(str(path), "layers", len(found), wanted)
    for i, row in enumerate(found):
        wrong = row[(row % 1 != 0) | (row >= experts)]
        if len(wrong):
            raise InputError(str(path), f"layer {i}", wrong[0], f"experts from 0 to {experts - 1}, as the loads have")
        missing = np.setdiff1d(np.arange(experts), row)
        if len(missing):
            raise InputError(str(path), f"layer {i}", f"no slot with expert {missing[0]}", "every expert in a slot")
    placement = found.astype(np.int32)
    if len(found) > max(numbers):
        return placement
    model = _in_order(numbers, found.shape[1], experts)
    model[numbers] = placement
    return model


def _header(rows: Any) -> list[str]:
    """Return the names in the first row, in our words; [] if it has none."""
    first = rows[0] if isinstance(rows, list) and rows and isinstance(rows[0], list) else []
    names = [MEANT.get(str(cell).lower(), str(cell).lower()) for cell in first]
    return names if _numbered(names) or any(isinstance(cell, str) and np.isnan(_number(cell)) for cell in first) else []


def _numbered(names: list[str]) -> bool:
    """Return whether the names end with 0, 1, 2, ..., as those of experts do."""
    ends = [re.search(r"\d+$", name) for name in names]
    return len(names) > 2 and all(end is not None and int(end[0]) == i for i, end in enumerate(ends))


def _rows(path: Path, key: str) -> Any:
    """Return the rows of a CSV, or the value of a JSON file or of its key."""
    source = str(path)
    if path.suffix in (".pt", ".pth"):
        raise InputError(source, "file", "one of PyTorch", TORCH)
    text = read_text(path)
    if text.lstrip()[:1] not in ("{", "["):
        return [cells for _, cells in read_cells(source, text)]
    try:
        found = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(source, "file", str(error), "JSON, or CSV with one row a layer") from None
    if isinstance(found, dict) and key not in found:
        raise InputError(source, "keys", ", ".join(found), f"{key}, with one row a layer")
    found = found[key] if isinstance(found, dict) else found
    if isinstance(found, list) and found and all(isinstance(each, dict) for each in found):
        return [list(found[0]), *([each.get(name) for name in found[0]] for each in found)]
    return found


def _numbers(path: Path, rows: Any, first: int = 1) -> Array:
    """Return rows of equally many numbers; several windows of such rows are added up. Raises InputError."""
    source = str(path)
    if not isinstance(rows, list) or not rows or not all(isinstance(row, list) and row for row in rows):
        raise InputError(source, "rows", rows or "none", "one row of numbers a layer")
    if isinstance(rows[0][0], list):
        windows = [_numbers(path, window) for window in rows]
        if len({window.shape for window in windows}) > 1:
            raise InputError(source, "windows", "different sizes", "the same layers and experts in each")
        total: Array = np.sum(windows, axis=0)
        return total
    for i, row in enumerate(rows, first):
        if len(row) != len(rows[0]):
            raise InputError(source, f"row {i}", f"{len(row)} values", f"{len(rows[0])}, as in the first row")
    found = np.array([[_number(cell) for cell in row] for row in rows])
    for i, j in np.argwhere(~np.isfinite(found) | (found < 0))[:1].tolist():
        raise InputError(source, f"row {i + first}, value {j + 1}", rows[i][j], "a number from 0 on")
    return found


def _number(cell: Any) -> float:
    try:
        return float(cell)
    except (TypeError, ValueError, OverflowError):
        return np.nan
