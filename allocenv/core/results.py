"""Evaluations: what a problem compares, and results with everything needed to check and reproduce them.

`allocenv/evaluation/` runs a comparison and writes its results.
"""

import csv
import io
import itertools
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.utils.checksums import CHECKSUM, read_verified, with_checksum
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text, write_atomically

if TYPE_CHECKING:
    pass

FORMAT = "allocenv-results-1"
FILE = "results.json"
PICTURE = "picture.png"  # of the first instance under the best plan


@dataclass(frozen=True)
class Row:
    """Result of one method on one instance."""

    method: str
    instance: str
    start: float  # objective before any action; NaN: unknown
    objective: float  # after the plan, as the environment computes it
    bound: float  # proven by this method; -inf: none
    decisions: int
    legal: bool  # the environment accepted every action
    wall: float  # seconds; NaN, as below: not measured
    cpu: float  # seconds, all threads
    seed: int = 0
    limit: float = np.inf  # time limit in seconds of the counted clock
    peak_mb: float = np.nan  # peak memory beyond what was in use before, 10**6 bytes
    figures: Mapping[str, float] = field(default_factory=dict)  # the problem's metrics at the end
    refused: str = ""  # the first illegal action, and why the environment refused it
    curves: Mapping[str, Sequence[float]] = field(default_factory=dict)  # for charts
    run: int = 0  # which of an agent's trainings with different seeds

    def to_dict(self) -> dict[str, Any]:
        return asdict(self)


@dataclass(frozen=True)
class Column:
    """Column of a problem's own table: the mean of a figure over the seeds, with half its 95 % interval."""

    header: str
    figure: str  # one of `Row.metrics`
    digits: int = 1
    scale: float = 1.0
    interval: bool = True
    brief: bool = True  # also in a terminal, which has room for about five


@dataclass(frozen=True)
class Results:
    """Results of all methods on a named instance set of a problem."""

    problem: str
    instances: str  # the named set
    objective: str  # what is minimised, in words
    rows: Sequence[Row]
    kinds: Mapping[str, str]  # method -> one of `benchmark.KINDS`
    warnings: Mapping[str, str] = field(default_factory=dict)  # method -> why its figures do not count
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # instance -> content hash
    params: Mapping[str, Any] = field(default_factory=dict)  # parameters of the problem that differ from the defaults
    provenance: Mapping[str, Any] = field(default_factory=dict)
    pictures: Mapping[str, str] = field(default_factory=dict)  # PNG beside the results -> what it shows
    details: Mapping[str, Any] = field(default_factory=dict)  # data specific to this kind of comparison
    columns: Sequence[Column] = ()  # of the problem's own table, instead of the general one
    note: str = ""  # explains these columns

    @property
    def methods(self) -> list[str]:
        return methods_of(self.rows)

    @property
    def labels(self) -> list[str]:
        """Labels of the instances, in order."""
        return list(dict.fromkeys(row.instance for row in self.rows))

    @property
    def seeds(self) -> list[int]:
        return sorted({row.seed for row in self.rows})

    @property
    def command(self) -> str:
        return str(self.provenance.get("command", ""))

    def n_runs(self, method: str) -> int:
        """Return the number of training seeds that a method stands for."""
        return len({row.run for row in self.rows if row.method == method})

    def final(self) -> "Results":
        """Return the results with only the longest time limit of each method."""
        most: dict[str, float] = {}
        for row in self.rows:
            most[row.method] = max(most.get(row.method, -np.inf), row.limit)
        kept = [row for row in self.rows if row.limit == most[row.method]]
        return Results(**{**{f.name: getattr(self, f.name) for f in fields(self)}, "rows": kept})


def write_results(results: Results, folder: Path) -> list[Path]:
    """Write results.json, rows.csv and, if pyarrow is installed, rows.parquet; return their paths."""
    flat = [flat_row(row) for row in results.rows]
    columns = list(dict.fromkeys(key for row in flat for key in row))
    text = io.StringIO()
    writer = csv.DictWriter(text, columns, lineterminator="\n")
    writer.writeheader()
    writer.writerows(flat)
    document = {**asdict(results), "format": FORMAT, "rows": [_plain(row.to_dict()) for row in results.rows]}
    write_atomically(folder / FILE, json.dumps(with_checksum(document), indent=1) + "\n")
    write_atomically(folder / "rows.csv", text.getvalue())
    written = [folder / FILE, folder / "rows.csv"]
    parquet = _parquet(flat, columns)
    if parquet is not None:
        write_atomically(folder / "rows.parquet", parquet)
        written.append(folder / "rows.parquet")
    return written


def read_results(path: Path) -> Results:
    """Read what `write_results` wrote into a folder; `path` may also be the file itself.

    Raises:
        InputError: the file is missing or has another format.
    """
    file = path / FILE if path.is_dir() else path
    try:
        document = json.loads(read_text(file))
    except ValueError as error:
        if isinstance(error, InputError):
            raise
        raise InputError(str(file), "the file", str(error), "results of `allocenv evaluate --out`") from None
    found = document.get("format") if isinstance(document, dict) else type(document).__name__
    if found != FORMAT:
        raise InputError(str(file), "format", found, f"{FORMAT!r}, as `allocenv evaluate --out` writes it")
    del document["format"]
    document.pop(CHECKSUM, None)
    document = {"columns": [], "note": "", **document}  # missing in files of version 0.1
    texts = dict.fromkeys(("problem", "instances", "objective", "note"), str)
    kinds: dict[str, type] = {"rows": list, "columns": list, **texts}
    for key in (*document, *kinds):
        kind = kinds.get(key, dict) if key in {f.name for f in fields(Results)} else None
        if kind is None or not isinstance(document.get(key), kind):
            expected = f"{_KINDS[kind]}" if kind else f"a key among {', '.join(f.name for f in fields(Results))}"
            raise InputError(str(file), key, document.get(key), expected)
    rows = [_row(values, str(file), i) for i, values in enumerate(document["rows"])]
    columns = [_checked(values, _COLUMN, str(file), f"columns[{i}]") for i, values in enumerate(document["columns"])]
    if not rows:
        raise InputError(str(file), "rows", "none", "at least one row")
    _expect_whole(rows, str(file))
    read_verified(file)
    return Results(**{**document, "rows": rows, "columns": tuple(Column(**each) for each in columns)})


_KINDS = {
    list: "a list",
    str: "a text",
    dict: "an object",
    bool: "true or false",
    int: "a whole number",
    float: "a number",
}
_TYPES: dict[str, type] = {
    **dict.fromkeys(("method", "instance", "refused"), str),
    **dict.fromkeys(("start", "objective", "wall", "cpu", "bound", "limit", "peak_mb"), float),
    **dict.fromkeys(("decisions", "seed", "run"), int),
    "legal": bool,
    **dict.fromkeys(("figures", "curves"), dict),
}
_COLUMN: dict[str, type] = {
    "header": str, "figure": str, "digits": int, "scale": float, "interval": bool, "brief": bool,
}  # fmt: skip
_UNKNOWN = {  # null in the file, since JSON has no infinity
    **dict.fromkeys(("start", "wall", "cpu", "peak_mb"), np.nan),
    "bound": -np.inf,
    "limit": np.inf,
}


def _row(values: Any, source: str, i: int) -> Row:
    """Return the row with these values. Raises InputError."""
    if isinstance(values, dict):
        values = {"refused": "", "curves": {}, "run": 0, **values}  # missing in older files
    return Row(**_checked(values, _TYPES, source, f"rows[{i}]"))


def _checked(values: Any, kinds: Mapping[str, type], source: str, where: str) -> dict[str, Any]:
    """Return the values of an object with these fields. Raises InputError."""
    if not isinstance(values, dict) or set(values) != set(kinds):
        raise InputError(source, where, values, f"an object of {', '.join(sorted(kinds))}")
    told: dict[str, Any] = {key: _UNKNOWN.get(key) if value is None else value for key, value in values.items()}
    for key, kind in kinds.items():
        accepted = (int, float) if kind is float else kind
        if not isinstance(told[key], accepted) or (isinstance(told[key], bool) and kind is not bool):
            raise InputError(source, f"{where}.{key}", values[key], _KINDS[kind])
    return told


def _expect_whole(rows: Sequence[Row], source: str) -> None:
    """Raise InputError unless each method has exactly one row per run, limit, instance and seed."""
    met = [(row.method, row.run, row.limit, row.instance, row.seed) for row in rows]
    labels, seeds = {row.instance for row in rows}, {row.seed for row in rows}
    known = set(met)
    if len(known) < len(met):
        raise InputError(source, "rows", next(one for one in met if met.count(one) > 1), "each row once")
    for method, run, limit in {one[:3] for one in met}:
        for label, seed in itertools.product(labels, seeds):
            if (method, run, limit, label, seed) not in known:
                raise InputError(source, "rows", f"none of {method} on {label}, seed {seed}", "one of everybody")


def _plain(row: dict[str, Any]) -> dict[str, Any]:
    """Replace infinities and NaN by None, since JSON has neither."""
    return {k: None if isinstance(v, float) and not math.isfinite(v) else v for k, v in row.items()}


def flat_row(row: Row) -> dict[str, Any]:
    """Return one row of a table, with a column for each figure."""
    values = row.to_dict()
    figures, _ = values.pop("figures"), values.pop("curves")
    return {**values, **{f"figure_{name}": value for name, value in figures.items()}}


def _parquet(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> bytes | None:
    try:
        import pyarrow
        from pyarrow import parquet
    except ImportError:
        return None
    table = pyarrow.table({name: [row.get(name) for row in rows] for name in columns})
    buffer = io.BytesIO()
    parquet.write_table(table, buffer)
    return buffer.getvalue()


def methods_of(rows: Sequence[Row]) -> list[str]:
    """Return the names of the methods, in order of appearance."""
    return list(dict.fromkeys(row.method for row in rows))
