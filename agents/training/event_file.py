"""Finding, reading and removing the event files of TensorBoard. This module does not import torch."""

import os
import re
from pathlib import Path

from tensorboard.backend.event_processing.event_accumulator import EventAccumulator, ScalarEvent

from allocenv.agents.training.validation import OBJECTIVE, SCORE
from allocenv.utils.files.io import writing
from allocenv.utils.files.ownership import own_entries, remove_if_empty

EVALUATION_GROUPS = {SCORE: "eval", OBJECTIVE: "eval_objective"}

# Other writers of event files add their host's name.
FILE_PREFIX = "events.out.tfevents."
_FILE_NAME = re.compile(re.escape(FILE_PREFIX) + r"[0-9]+\.[0-9]{9}")


def event_files(folder: Path) -> list[Path]:
    """Return the files that an `EventWriter` has written into this folder."""
    return own_entries(folder, _FILE_NAME)


def start_times(folder: Path) -> list[float]:
    """Return when each of the folder's `event_files` was begun, in order, as seconds since the epoch."""
    return sorted(float(file.name.removeprefix(FILE_PREFIX)) for file in event_files(folder))


def remove_curves(folder: Path) -> None:
    """Remove the folder's `event_files`, and then the folder if it is empty.

    Raises:
        WriteError: a file cannot be removed, as on Windows while TensorBoard has it open.
    """
    for file in event_files(folder):
        with writing(file):
            file.unlink()
    remove_if_empty(folder)


def read_objectives(folder: Path, setting: str) -> list[ScalarEvent]:
    """Return the points of the validation objective, in its natural sign."""
    return read_scalars(folder, f"{EVALUATION_GROUPS[OBJECTIVE]}/{setting}/")


def read_pauses(folder: Path) -> dict[float, float]:
    """Return how long a run had been stopped, for each time at which it was resumed. Both are in seconds.

    Each resumption begins a new event file, and the pause before it reaches back to the last point of any curve.
    """
    starts = start_times(folder)
    if len(starts) < 2:
        return {}

    times = [*starts, *(event.wall_time for event in read_scalars(folder, ""))]
    return {start: start - max(time for time in times if time < start) for start in starts[1:]}


def read_scalars(folder: Path, prefix: str) -> list[ScalarEvent]:
    """Return the points of the curves whose tags begin like this, each with `step`, `wall_time` and `value`."""
    if not folder.is_dir():
        return []

    events = EventAccumulator(os.fspath(folder), size_guidance={"scalars": 0})  # 0: keep all points
    events.Reload()
    return [event for tag in events.Tags()["scalars"] if tag.startswith(prefix) for event in events.Scalars(tag)]
