"""CSV and JSON parsing shared by the load and placement readers."""

import json
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text
from allocenv.utils.tables import read_cells

Rows: TypeAlias = list[list[Any]]  # the cells are text or JSON values

TORCH_HINT = (
    "JSON or CSV; in Python: json.dump({'logical_count': torch.load(FILE)['logical_count'].tolist()}, open(NEW, 'w'))"
)


def read_rows(path: Path, key: str) -> Rows:
    """Return the rows of a file: at least one, and none of them empty.

    Args:
        path: a CSV or JSON file. A JSON list of records becomes a table with a header.
        key: the key that holds the rows, if the file is a JSON object.

    Raises:
        InputError: the file cannot be read, or does not consist of rows.
    """
    source = str(path)
    if path.suffix in (".pt", ".pth"):
        raise InputError(source, "file", "a PyTorch file", TORCH_HINT)

    text = read_text(path)
    if text.lstrip().startswith(("{", "[")):
        return _as_rows(path, _parse_json(source, text, key))
    return _as_rows(path, [cells for _, cells in read_cells(source, text)])


def to_matrix(path: Path, rows: Rows, first_row: int = 1) -> Array:
    """Return the rows as a matrix of non-negative numbers. If each row is itself a matrix (a window), return their sum.

    Args:
        path: the source file, for error messages.
        rows: the result of `read_rows`.
        first_row: the file's row number for `rows[0]`, for error messages.

    Raises:
        InputError: there are no rows, they differ in length, or a cell is not a non-negative number.
    """
    source = str(path)
    rows = _as_rows(path, rows)
    if isinstance(rows[0][0], list):
        return _sum_windows(path, rows)

    for row_number, row in enumerate(rows, first_row):
        if len(row) != len(rows[0]):
            raise InputError(source, f"row {row_number}", f"{len(row)} values", f"{len(rows[0])}, as in the first row")

    matrix = np.array([[to_number(cell) for cell in row] for row in rows])
    invalid_cells = np.argwhere(~np.isfinite(matrix) | (matrix < 0))
    if len(invalid_cells) > 0:
        i, j = invalid_cells[0].tolist()
        raise InputError(source, f"row {i + first_row}, value {j + 1}", rows[i][j], "a non-negative number")
    return matrix


def to_number(cell: Any) -> float:
    """Return the value of a cell, or NaN if it is not a number."""
    try:
        return float(cell)
    except (TypeError, ValueError, OverflowError):
        return np.nan


def _parse_json(source: str, text: str, key: str) -> object:
    try:
        content = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InputError(source, "file", str(error), "JSON, or CSV with one row per layer") from None

    if isinstance(content, dict):
        if key not in content:
            raise InputError(source, "keys", ", ".join(content), f"{key}, with one row per layer")
        content = content[key]

    is_records = isinstance(content, list) and content and all(isinstance(record, dict) for record in content)
    if is_records:
        header = list(content[0])
        body = [[record.get(name) for name in header] for record in content]
        return [header, *body]
    return content


def _as_rows(path: Path, content: object) -> Rows:
    if isinstance(content, list) and content and all(isinstance(row, list) and row for row in content):
        return content
    raise InputError(str(path), "rows", content or "none", "one row of numbers per layer")


def _sum_windows(path: Path, windows: Rows) -> Array:
    matrices = [to_matrix(path, window) for window in windows]
    if len({matrix.shape for matrix in matrices}) > 1:
        raise InputError(str(path), "windows", "different sizes", "the same layers and experts in each")

    total: Array = np.sum(matrices, axis=0)
    return total
