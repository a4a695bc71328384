"""Matching stored weights to a network. A safetensors file holds a tensor that several layers share only once."""

from allocenv.agents.base import Weights


def canonical_names(weights: Weights) -> dict[str, str]:
    """Return, for each tensor's name, the first name of a tensor with the same memory."""
    name_by_address: dict[int, str] = {}

    canonical = {}
    for name, tensor in weights.items():
        canonical[name] = name_by_address.setdefault(tensor.data_ptr(), name)
    return canonical


def match_weights(stored: Weights, expected: Weights) -> Weights:
    """Return the stored tensors under all the names that a network expects, including those of shared tensors.

    Raises:
        ValueError: a name or a shape differs.
    """
    weights = dict(stored)
    for name, canonical_name in canonical_names(expected).items():
        if name not in stored and canonical_name in stored:
            weights[name] = stored[canonical_name]

    for name in sorted(weights.keys() | expected.keys()):
        if name not in expected:
            raise ValueError(f"{name} is only in the file")
        if name not in weights:
            raise ValueError(f"{name} is only in the network")
        if weights[name].shape != expected[name].shape:
            raise ValueError(f"{name} has shape {tuple(weights[name].shape)}, expected {tuple(expected[name].shape)}")

    return weights
