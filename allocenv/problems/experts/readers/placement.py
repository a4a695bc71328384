"""Reader for placements: CSV or JSON with one row per layer, listing the expert in each slot.

JSON may be an object with the key `physical_to_logical_map`, as in SGLang's files.
"""

from pathlib import Path

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.experts.readers.rows import read_rows, to_matrix
from allocenv.utils.errors import InputError

PLACEMENT_KEY = "physical_to_logical_map"


def initial_placement(n_layers: int, n_slots: int, n_experts: int) -> IntArray:
    """Return a serving engine's initial placement, [layers, slots]: the experts in index order, wrapping around."""
    layer = np.arange(n_slots, dtype=np.int32) % n_experts
    return np.tile(layer, (n_layers, 1))


def read_placement(path: Path, layer_numbers: list[int], n_experts: int) -> IntArray:
    """Return the expert in each slot, [model layers, slots].

    Args:
        path: a file with a row for every model layer, or only for the layers with loads. In the latter case the other
            layers get `initial_placement`.
        layer_numbers: the layers that have loads.
        n_experts: the number of experts per layer.

    Raises:
        InputError: the file is invalid, or has the wrong number of rows.
    """
    matrix = to_matrix(path, read_rows(path, PLACEMENT_KEY))
    _validate_layer_count(path, len(matrix), layer_numbers)
    for layer, experts in enumerate(matrix):
        _validate_experts(path, layer, experts, n_experts)

    placement = matrix.astype(np.int32)
    n_model_layers = max(layer_numbers) + 1
    if len(placement) >= n_model_layers:
        return placement

    model_placement = initial_placement(n_model_layers, placement.shape[1], n_experts)
    model_placement[layer_numbers] = placement
    return model_placement


def _validate_layer_count(path: Path, n_rows: int, layer_numbers: list[int]) -> None:
    if n_rows == len(layer_numbers):
        return
    expected = f"{len(layer_numbers)}, to match the loads"

    # Gapless layer numbers may just be row indices, which cannot be matched to the rows of a longer placement.
    last_layer = max(layer_numbers)
    has_gaps = last_layer >= len(layer_numbers)
    if has_gaps:
        if n_rows > last_layer:
            return
        expected += f", or one for each layer from 0 to {last_layer}"

    raise InputError(str(path), "layers", n_rows, expected)


def _validate_experts(path: Path, layer: int, experts: Array, n_experts: int) -> None:
    field = f"layer {layer}"

    unknown = experts[(experts % 1 != 0) | (experts >= n_experts)]
    if len(unknown) > 0:
        raise InputError(str(path), field, unknown[0], f"experts from 0 to {n_experts - 1}, to match the loads")

    missing = np.setdiff1d(np.arange(n_experts), experts)
    if len(missing) > 0:
        raise InputError(str(path), field, f"no slot with expert {missing[0]}", "every expert in a slot")
