"""Weights shipped with the library, each with a card that documents its training and results."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from allocenv.agents.two_stage import FrozenNetwork

FOLDER = Path(__file__).parent


def cards() -> dict[str, dict[str, Any]]:
    """Return name -> card of all shipped weights."""
    return {path.stem: json.loads(path.read_text(encoding="utf-8")) for path in sorted(FOLDER.glob("*.json"))}


def stored_names(weights: Mapping[str, Any]) -> dict[str, str]:
    """Return tensor name -> first name with the same memory, so that shared tensors are stored once."""
    first: dict[int, str] = {}
    return {name: first.setdefault(tensor.data_ptr(), name) for name, tensor in weights.items()}


def two_stage_network(name: str, problem: str = "") -> "FrozenNetwork":
    """Return a shipped two-stage network, such as `vm_two_stage`; of a generalist, with the adapter of `problem`.

    Raises:
        ValueError: there are no such weights.
    """
    from safetensors.numpy import load_file

    from allocenv.agents.two_stage import FrozenNetwork
    from allocenv.agents.two_stage.inference import TRUNK

    file = FOLDER / f"{name}.safetensors"
    if not file.exists():
        raise ValueError(f"Expected shipped weights ({', '.join(cards())}), got {name!r}.")
    parts = ((*key.rpartition("/"), weight) for key, weight in load_file(file).items())
    return FrozenNetwork.of({key: weight for part, _, key, weight in parts if part in ("", TRUNK, problem)})
