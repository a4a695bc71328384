"""Weights shipped with the library, each with a card that documents its training and results."""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    pass

PRETRAINED_FOLDER = Path(__file__).parent


def model_cards() -> dict[str, dict[str, Any]]:
    """Return name -> card of all shipped weights."""
    return {
        path.stem: json.loads(path.read_text(encoding="utf-8")) for path in sorted(PRETRAINED_FOLDER.glob("*.json"))
    }
