"""Reading stored weights and matching them to a network. Shared tensors are stored only once."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from safetensors import SafetensorError

from allocenv.agents.files.model_cards import ModelCard, read_card
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.files.io import read_content
from allocenv.utils.hashing import checksum

if TYPE_CHECKING:
    from torch import Tensor

#: A network's tensors by name.
type Weights = Mapping[str, Tensor]

FEATURE_INPUTS = "feature_inputs"  # the name of the layer that knows a user's features; see `nn/feature_inputs.py`


class FeatureMismatchError(UserError):
    """The problem has other features than those on which the weights were trained."""


def read_exported(file: Path) -> tuple[Weights, ModelCard]:
    """Return the weights in a .safetensors file, and the card beside it.

    Raises:
        InputError: a file is missing or damaged.
    """
    from safetensors.torch import load  # imports torch

    card_file = file.with_suffix(".json")
    card = read_card(card_file)

    content = read_content(file)
    try:
        weights = dict(sorted(load(content).items()))  # their order differs from call to call
    except SafetensorError as error:
        raise InputError(str(file), "content", str(error), "a complete safetensors file") from None

    actual_checksum = checksum(file)
    if "weights_checksum" in card and card["weights_checksum"] != actual_checksum:
        raise InputError(str(file), "checksum", actual_checksum, f"that in {card_file.name}: the file is damaged")
    return weights, card


def canonical_names(weights: Weights) -> dict[str, str]:
    """Map each tensor name to the first name that shares its memory."""
    name_by_address: dict[int, str] = {}

    canonical = {}
    for name, tensor in weights.items():
        canonical[name] = name_by_address.setdefault(tensor.data_ptr(), name)
    return canonical


def match_weights(stored: Weights, expected: Weights) -> Weights:
    """Return the stored tensors under all the names that a network expects, including those of shared tensors.

    Raises:
        UserError: a name or a shape differs; FeatureMismatchError if that is so for the name of a feature.
    """
    weights = dict(stored)
    if _feature_names(stored):
        _validate_features(_feature_names(stored), _feature_names(expected))
    else:  # such as a model that the user has trained with SB3
        weights |= {key: tensor for key, tensor in expected.items() if f"{FEATURE_INPUTS}." in key}

    for name, canonical_name in canonical_names(expected).items():
        if name not in stored and canonical_name in stored:
            weights[name] = stored[canonical_name]

    for name in sorted(weights.keys() | expected.keys()):
        if name not in expected:
            raise UserError(f"{name} is only in the file")
        if name not in weights:
            raise UserError(f"{name} is only in the network")
        if weights[name].shape != expected[name].shape:
            raise UserError(f"{name} has shape {tuple(weights[name].shape)}, expected {tuple(expected[name].shape)}")

    return weights


def _feature_names(keys: Iterable[str]) -> set[tuple[str, ...]]:
    """Return the group and the name of each feature that has an entry among the keys of some weights."""
    entries = (key.partition(f"{FEATURE_INPUTS}.")[2] for key in keys)
    return {tuple(entry.split("/", 1)) for entry in entries if "/" in entry}


def _validate_features(stored: set[tuple[str, ...]], present: set[tuple[str, ...]]) -> None:
    differences = []
    for features, state in ((stored - present, "missing"), (present - stored, "new")):
        if names := sorted({name for _, name in features}):
            subject = f"feature {names[0]!r} is" if len(names) == 1 else f"features {', '.join(map(repr, names))} are"
            differences.append(f"the {subject} {state}")

    if differences:
        raise FeatureMismatchError(" and ".join(differences))
