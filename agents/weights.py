"""TODO."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    pass


def canonical_names(weights: Mapping[str, Any]) -> dict[str, str]:
    """Return tensor name -> first name with the same memory, so that shared tensors are stored once."""
    first: dict[int, str] = {}
    return {name: first.setdefault(tensor.data_ptr(), name) for name, tensor in weights.items()}


def match_weights(stored: Mapping[str, Any], expected: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored tensors under all the expected names; an exported file holds shared tensors only once.

    Raises:
        ValueError: a name or a shape differs.
    """
    weights = {name: stored[first] for name, first in canonical_names(expected).items() if first in stored} | dict(
        stored
    )
    for name in sorted(weights.keys() | expected.keys()):
        if name not in weights or name not in expected:
            raise ValueError(f"{name} is only in the {'file' if name in weights else 'network'}")
        if weights[name].shape != expected[name].shape:
            raise ValueError(f"{name} has shape {tuple(weights[name].shape)}, expected {tuple(expected[name].shape)}")
    return weights
