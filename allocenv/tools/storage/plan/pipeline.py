"""From a block trace to cache settings: `allocenv.plan("storage", ...)` and `allocenv plan storage`."""

import json
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from rich.console import Console

from allocenv.problems.storage.instances.sources import TraceOptions, reading_notes
from allocenv.problems.storage.simulator.system import System, parse_capacities
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.tools.storage.plan.planner import advise
from allocenv.tools.storage.plan.report import Plan, print_plan, to_document
from allocenv.tools.storage.plan.stacks import NOT_SIMULATED, STACK_NAMES, STACKS
from allocenv.utils.display.console import print_lines, printed_text, written_lines
from allocenv.utils.display.spelling import parse_names
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import OutputFiles
from allocenv.utils.notes import Note
from allocenv.utils.options import comma_separated, validate_range

PLAN_FILES = OutputFiles("plan.json", '"allocenv_advice"')


@dataclass(frozen=True, repr=False)
class StoragePlan:
    """The recommended cache settings for a trace. Its `str()` is the report of `allocenv plan storage`."""

    planned: Plan  # the trace, the devices, and the advice on each stack
    notes: tuple[Note, ...]  # how the file was read
    files: tuple[Path, ...]  # the files that were written

    @property
    def document(self) -> dict[str, Any]:
        """The content of plan.json. Its `stacks` hold each cache's setting, commands and latencies in µs."""
        return to_document(self.planned)

    def print_report(self, console: Console) -> None:
        """Print how the trace was read, the latencies, the commands for each stack, and the recommendation.

        Args:
            console: the `rich` console to print to.
        """
        print_lines(console, self.notes)
        print_plan(console, self.planned)
        print_lines(console, written_lines(self.files))

    def __str__(self) -> str:
        return printed_text(self.print_report)


def plan_storage(
    input: str | os.PathLike[str],
    *,
    stack: str | Sequence[str] = "all",
    devices: str | Sequence[str] = "H,M",
    fast: float | str | None = None,
    loop: str | None = None,
    out: str | os.PathLike[str] | None = None,
    format: str | None = None,
    columns: str | None = None,
    limit: int | None = None,
    skip_bad: bool = False,
    sort: bool = False,
    on_progress: Callable[[str, float], None] = lambda description, fraction: None,
) -> StoragePlan:
    """Recommend settings for storage caches on a trace. `allocenv plan storage --help` describes the options.

    Args:
        out: the folder for plan.json. Without it, nothing is written.
        on_progress: a function that is called before each stack with a line of text and the fraction that is done.

    Raises:
        UserError: an option is invalid, or the trace is missing, invalid or too short.
    """
    stack_names = parse_names(comma_separated(stack), STACK_NAMES, "--stack")
    capacities = parse_capacities(None if fast is None else str(fast))
    system = System.from_names(comma_separated(devices), capacities, loop=loop or "closed", kind="cache")
    validate_range("--limit", limit, 1)
    if out is not None:
        PLAN_FILES.validate_folder(Path(out), inputs=[input])

    reading = TraceOptions(format, limit, skip_bad, sort, columns).read(os.fspath(input))
    trace = reading.trace
    if len(trace) < 2:
        raise UserError("Expected a trace of at least 2 requests: one half to tune on, and one to evaluate on.")
    if loop is None and _has_fine_grained_timestamps(trace):
        system = replace(system, loop="open")

    advice = {}
    not_simulated = {}
    for index, name in enumerate(stack_names):
        not_simulated.update(NOT_SIMULATED.get(name, {}))
        if name in STACKS:
            on_progress(f"simulating {STACKS[name].title}", index / len(stack_names))
            advice[name] = advise(trace, system, STACKS[name])
    planned = Plan(trace, system, advice, not_simulated)

    files = () if out is None else (_write_document(planned, Path(out)),)
    return StoragePlan(planned, tuple(reading_notes(reading)), files)


def _write_document(planned: Plan, folder: Path) -> Path:
    path = folder / "plan.json"
    write_atomically(path, json.dumps(to_document(planned), indent=1) + "\n")
    return path


def _has_fine_grained_timestamps(trace: Trace) -> bool:
    """Return whether at least half of the requests have a later timestamp than the previous one."""
    n_time_increases = int(np.count_nonzero(np.diff(trace.requests.time)))
    return 2 * n_time_increases >= len(trace)
