"""Reader for expert loads: the number of tokens routed to each expert in each layer.

The file is CSV or JSON, in one of these forms:

- wide: one row per layer. A header may name the experts, and a first column `layer` may number the layers.
- long: a table with the columns `layer,expert,tokens`. Rows with the same layer and expert are summed.
- windows: a JSON array [windows, layers, experts], which is summed over the windows.

JSON may be an object with the key `logical_count`, as in SGLang's files.
"""

import re
from pathlib import Path

import numpy as np

from allocenv.core import Array
from allocenv.problems.experts.readers.rows import Rows, read_rows, to_matrix, to_number
from allocenv.utils.errors import InputError

LOADS_KEY = "logical_count"
MAX_LAYERS = 10_000

LONG_COLUMNS = ["layer", "expert", "tokens"]
SUMMED_COLUMNS = {"rank", "step", "window"}  # optional columns in the long form
COLUMN_ALIASES = {
    "layer_idx": "layer",
    "layer_id": "layer",
    "moe_layer": "layer",
    "expert_idx": "expert",
    "expert_id": "expert",
    "count": "tokens",
    "num_tokens": "tokens",
    "token_count": "tokens",
    "load": "tokens",
}


def read_loads(path: Path) -> tuple[Array, list[int]]:
    """Return the token counts, [layers, experts], and each layer's index in the model.

    Raises:
        InputError: the file is invalid, or all its loads are zero.
    """
    rows = read_rows(path, LOADS_KEY)
    header = _header(rows)

    key_columns = [name for name in header if name not in SUMMED_COLUMNS]
    if sorted(key_columns) == sorted(LONG_COLUMNS):
        loads, layer_numbers = _parse_long(path, rows, header)
    else:
        loads, layer_numbers = _parse_wide(path, rows, header)

    if not loads.any():
        raise InputError(str(path), "tokens", "zeros only", "the counts from a model that was serving requests")
    return loads, layer_numbers


def _parse_wide(path: Path, rows: Rows, header: list[str]) -> tuple[Array, list[int]]:
    has_layer_column = bool(header) and header[0] in ("layer", "")  # a data frame's index has no name
    expert_columns = header[1:] if has_layer_column else header

    if _are_numbered(expert_columns):
        matrix = to_matrix(path, rows[1:], first_row=2)
        if has_layer_column:
            return matrix[:, 1:], _parse_layer_numbers(path, matrix[:, 0])
        return matrix, list(range(len(matrix)))

    matrix = to_matrix(path, rows)
    first_column_counts_up = len(matrix) > 2 and (np.diff(matrix[:, 0]) == 1).all()
    if first_column_counts_up:
        expected = "tokens, or a header that begins with layer"
        raise InputError(str(path), "value 1 of each row", "layer numbers", expected)
    return matrix, list(range(len(matrix)))


def _parse_long(path: Path, rows: Rows, header: list[str]) -> tuple[Array, list[int]]:
    source = str(path)
    for row_number, row in enumerate(rows, 1):
        if len(row) != len(header):
            raise InputError(source, f"row {row_number}", row, f"{len(header)} values, as in the header")

    positions = [header.index(name) for name in LONG_COLUMNS]
    body = [[row[position] for position in positions] for row in rows[1:]]
    layer_column, expert_column, tokens = to_matrix(path, body, first_row=2).T
    if (layer_column % 1).any() or (expert_column % 1).any():
        raise InputError(source, "layer, expert", "a fraction", "whole numbers, starting at 0")

    distinct_layers, layers = np.unique(layer_column, return_inverse=True)
    layer_numbers = _parse_layer_numbers(path, distinct_layers)
    experts = expert_column.astype(np.int64)

    is_listed = np.zeros((len(layer_numbers), experts.max() + 1), np.bool_)
    is_listed[layers, experts] = True
    if not is_listed.all():
        layer, expert = np.argwhere(~is_listed)[0].tolist()
        missing = f"none for layer {layer_numbers[layer]}, expert {expert}"
        raise InputError(source, "rows", missing, "one for each expert, even without tokens")

    loads = np.zeros(is_listed.shape)
    np.add.at(loads, (layers, experts), tokens)
    return loads, layer_numbers


def _parse_layer_numbers(path: Path, column: Array) -> list[int]:
    layer_numbers: list[int] = []
    for number in column.tolist():
        if number % 1 or number >= MAX_LAYERS or number in layer_numbers:
            expected = f"whole numbers from 0 to {MAX_LAYERS - 1}, each layer once"
            raise InputError(str(path), "layer", f"{number:g}", expected)
        layer_numbers.append(int(number))
    return layer_numbers


def _header(rows: Rows) -> list[str]:
    """Return the names in the first row, in lower case and with aliases resolved; empty if it is not a header."""
    names = [str(cell).lower() for cell in rows[0]]
    names = [COLUMN_ALIASES.get(name, name) for name in names]

    has_text = any(isinstance(cell, str) and np.isnan(to_number(cell)) for cell in rows[0])
    return names if has_text or _are_numbered(names) else []


def _are_numbered(names: list[str]) -> bool:
    """Return whether there are at least three names and they end in 0, 1, 2 and so on, like expert columns."""
    for index, name in enumerate(names):
        suffix = re.search(r"\d+$", name)
        if suffix is None or int(suffix[0]) != index:
            return False
    return len(names) > 2
