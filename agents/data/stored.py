"""Reading the `RunData` that a run or a model card has stored."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from allocenv.agents.data.training_data import RunData
from allocenv.agents.files import formats
from allocenv.agents.files.runs import MANIFEST_FILE
from allocenv.utils.validation import convert


def recorded_data(folder: Path) -> RunData | None:
    """Return the roles and the history of a run's data; None if its manifest is missing or damaged."""
    file = folder / MANIFEST_FILE
    data = formats.MANIFEST.read_if_intact(file).get("data")
    return None if data is None else convert(data, RunData, str(file), "data")


def exported_data(card: Mapping[str, Any], card_file: Path) -> RunData:
    """Return the same for exported weights, from their model card."""
    return convert(card.get("data", {}), RunData, str(card_file), "data")
