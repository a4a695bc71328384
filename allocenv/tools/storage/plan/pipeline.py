"""The command `allocenv plan storage`."""

import json
from dataclasses import replace
from pathlib import Path

import numpy as np

from allocenv.problems.storage.instances.sources import TraceOptions
from allocenv.problems.storage.simulator.system import System, parse_capacities
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.tools.storage.plan.planner import advise
from allocenv.tools.storage.plan.report import Plan, print_plan, to_document
from allocenv.tools.storage.plan.stacks import NOT_SIMULATED, STACK_NAMES, STACKS
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.errors import UserError
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.spelling import parse_names


def run_plan(source: TraceOptions, devices: str, fast: str | None, loop: str | None, stacks: str, out: Path) -> None:
    """Choose the settings, write plan.json into the folder `out`, and print the latencies and the commands.

    Args:
        source: the trace and how to read it.
        devices: the names of the cache device and the backing device.
        fast: the cache capacity, as a fraction or a size; None for the default.
        loop: `open` or `closed`; None to use an open loop if the trace's timestamps are fine-grained enough.
        stacks: comma-separated stack names, or `all`.
        out: the output folder.

    Raises:
        ValueError: a stack is unknown, there are not exactly two devices, or the trace is too short.
    """
    stack_names = parse_names(stacks, STACK_NAMES, "--stack")
    validate_folder(out)
    system = System.from_names(devices, parse_capacities(fast), loop=loop or "closed", kind="cache")

    trace = source.read().trace
    if len(trace) < 2:
        raise UserError("Expected a trace of at least 2 requests: one half to tune on, and one to evaluate on.")
    if loop is None and _has_fine_grained_timestamps(trace):
        system = replace(system, loop="open")

    console = report_console()
    advice = {}
    not_simulated = {}
    with progress_bar(console) as show_progress:
        for index, name in enumerate(stack_names):
            not_simulated.update(NOT_SIMULATED.get(name, {}))
            if name in STACKS:
                show_progress(f"simulating {STACKS[name].title}", index / len(stack_names))
                advice[name] = advise(trace, system, STACKS[name])
    plan = Plan(trace, system, advice, not_simulated)

    path = out / "plan.json"
    write_atomically(path, json.dumps(to_document(plan), indent=1) + "\n")
    print_plan(console, plan)
    console.print(f"Written: {path}", soft_wrap=True, markup=False)


def _has_fine_grained_timestamps(trace: Trace) -> bool:
    """Return whether at least half of the requests have a later timestamp than the previous one."""
    n_time_increases = int(np.count_nonzero(np.diff(trace.requests.time)))
    return 2 * n_time_increases >= len(trace)
