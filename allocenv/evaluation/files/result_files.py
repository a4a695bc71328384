"""Evaluation output files: results.json, which can be read back, and its rows as CSV and Parquet.

The files hold objectives with their natural sign.
"""

import io
import itertools
import json
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, fields, replace
from importlib.util import find_spec
from pathlib import Path, PureWindowsPath
from typing import Any

import numpy as np

from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.analysis.result_data import COMMANDS, DEFAULTS, PICTURED
from allocenv.evaluation.analysis.summary import row_gaps
from allocenv.evaluation.files.migrations import FORMAT
from allocenv.evaluation.results import Results
from allocenv.utils.display.escaping import spreadsheet_csv
from allocenv.utils.errors import InputError
from allocenv.utils.files.checksums import CHECKSUM, verify_checksum, with_checksum
from allocenv.utils.files.io import read_json_object, write_atomically, write_together
from allocenv.utils.validation import convert

FILE = "results.json"
PLANS = "plans.npz"
PICTURE = "picture.png"  # an agent in mid-episode, beside a chart that compares it with the baselines
EPISODE_PICTURES = (PICTURE, *(f"picture-{number}.png" for number in range(2, 7)))  # one for each of the best agents

# JSON has neither NaN nor infinity, so these values are stored as null.
_NULL_VALUES = {
    "start": math.nan,
    "wall": math.nan,
    "cpu": math.nan,
    "peak_mb": math.nan,
    "bound": -math.inf,
    "limit": math.inf,
}


def write_results(results: Results, folder: Path) -> list[Path]:
    """Write results.json, rows.csv, the plans and, with pyarrow, rows.parquet into a folder. Return their paths."""
    gaps = row_gaps(results, results.rows).tolist() if results.best_known else []
    results = _converted(results)
    records = [row.to_flat_dict() for row in results.rows]
    for record, gap in zip(records, gaps, strict=False):
        record["gap"] = gap

    contents: dict[str, str | bytes] = {FILE: _to_json(results), "rows.csv": _to_csv(records)}
    contents[PLANS] = _to_plans(results.final().rows)
    if find_spec("pyarrow") is not None:
        contents["rows.parquet"] = _to_parquet(records)

    write_together({folder / name: content for name, content in contents.items()})
    return [folder / name for name in contents]


def rewrite_document(results: Results, folder: Path) -> None:
    """Write results.json again, for results whose rows are those that `write_results` has saved."""
    write_atomically(folder / FILE, _to_json(_converted(results)))


def read_results(path: Path) -> Results:
    """Read results saved by `write_results`. The path is either the folder or results.json itself.

    Raises:
        InputError: the file is missing, corrupt or in an unknown format.
        NewerFormatError: a later version has written it.
    """
    file = path / FILE if path.is_dir() else path
    source = str(file)
    document = read_json_object(file)

    values = FORMAT.upgraded(document, source)
    values.pop(CHECKSUM, None)
    known_keys = [field.name for field in fields(Results) if field.compare]
    for key, value in values.items():
        if key not in known_keys:
            raise InputError(source, key, value, f"a key among {', '.join(known_keys)}")

    if "rows" in values:
        records = convert(values["rows"], list[dict[str, Any]], source, "rows")
        label = ObjectiveLabel(higher_is_better=bool(values.get("higher_is_better")))
        null_values = label.convert(_NULL_VALUES, ["bound"])
        values["rows"] = [_restore(record, null_values) for record in records]

    results = convert(values, Results, source)
    _validate_complete(results.rows, source)
    for name in results.pictures:
        if PureWindowsPath(name).name != name or "\0" in name:  # a path of Windows may have either separator
            raise InputError(source, "pictures", name, "the name of a file beside the results")

    _validate_details(results, source)

    # Verify the checksum last, because the other checks can name the faulty field.
    verify_checksum(document, source)
    return _converted(results)


def _validate_details(results: Results, source: str) -> None:
    """Raise InputError if one of the entries of `details` that a report reads has another form than we write."""
    for key, form in ((PICTURED, dict[str, str]), (DEFAULTS, dict[str, str]), (COMMANDS, list[str])):
        if key in results.details:
            convert(results.details[key], form, source, f"details.{key}")

    for name, method in results.details.get(PICTURED, {}).items():
        if name not in results.pictures or method not in results.methods:
            raise InputError(source, f"details.{PICTURED}", name, "one of the pictures, with one of the methods")


def _plan_name(row: Row) -> str:
    return f"{row.method}/{row.instance}/{row.run}/{row.seed}"


def _converted(results: Results) -> Results:
    """Return the results with their objectives changed from costs to the natural sign, or back."""
    label = results.objective_label
    bounds = {instance: label.natural(bound) for instance, bound in results.bounds.items()}
    best_known = {instance: label.natural(cost) for instance, cost in results.best_known.items()}
    return replace(results, rows=[row.converted(label) for row in results.rows], bounds=bounds, best_known=best_known)


def _to_json(results: Results) -> str:
    """Return the document with one line per row, which keeps it small and its diffs readable."""
    document = asdict(replace(results, rows=(), problem_by_method={}, instance_by_label={})) | FORMAT.marker
    del document["problem_by_method"], document["instance_by_label"], document["folder"]

    # A traceback names the files of this machine. `asdict` would take seconds to copy the rows.
    names = [field.name for field in fields(Row) if field.compare]
    document["rows"] = [_with_nulls({name: getattr(row, name) for name in names}) for row in results.rows]
    document = with_checksum(document)

    rows = ",\n".join(f"  {json.dumps(record)}" for record in document.pop("rows"))
    entries = [f" {json.dumps(key)}: {json.dumps(value)}" for key, value in document.items()]
    entries.append(f' "rows": [\n{rows}\n ]')
    return "{\n" + ",\n".join(entries) + "\n}\n"


def _header(records: Sequence[Mapping[str, Any]]) -> list[str]:
    return list(dict.fromkeys(key for record in records for key in record))


def _to_csv(records: Sequence[Mapping[str, Any]]) -> str:
    """Return the results of `Row.to_flat_dict` as CSV."""
    header = _header(records)
    return spreadsheet_csv([header, *([record.get(name) for name in header] for record in records)])


def _to_plans(rows: Sequence[Row]) -> bytes:
    """Return an archive with the actions [n, 2] of each row that has a plan, as `METHOD/INSTANCE/RUN/SEED`."""
    plans = {_plan_name(row): row.plan for row in rows if row.packed_plan}
    buffer = io.BytesIO()
    np.savez_compressed(buffer, **plans)  # type: ignore[arg-type]
    return buffer.getvalue()


def _to_parquet(records: Sequence[Mapping[str, Any]]) -> bytes:
    import pyarrow
    from pyarrow import parquet

    table = pyarrow.table({name: [record.get(name) for record in records] for name in _header(records)})
    buffer = io.BytesIO()
    parquet.write_table(table, buffer)
    return buffer.getvalue()


def _with_nulls(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return a row with None in place of NaN and infinity."""
    not_finite = [key for key, value in record.items() if isinstance(value, float) and not math.isfinite(value)]
    return {**record, **dict.fromkeys(not_finite)}


def _restore(record: Mapping[str, Any], null_values: Mapping[str, float]) -> dict[str, Any]:
    """Return a stored row with None converted back to NaN or infinity."""
    return {key: null_values.get(key) if value is None else value for key, value in record.items()}


def _validate_complete(rows: Sequence[Row], source: str) -> None:
    """Raise InputError unless each method has exactly one row per run, time limit, instance and seed."""
    if not rows:
        raise InputError(source, "rows", "none", "at least one row")

    counts = Counter((row.method, row.run, row.limit, row.instance, row.seed) for row in rows)
    most_common, count = counts.most_common(1)[0]
    if count > 1:
        raise InputError(source, "rows", most_common, "each row once")

    entries = {(row.method, row.run, row.limit) for row in rows}
    labels = {row.instance for row in rows}
    seeds = {row.seed for row in rows}
    for (method, run, limit), label, seed in itertools.product(entries, labels, seeds):
        if (method, run, limit, label, seed) not in counts:
            raise InputError(source, "rows", f"none of {method} on {label}, seed {seed}", "a row for every method")
