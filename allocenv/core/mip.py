"""TODO."""

import ctypes
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from allocenv.core.clock import SECONDS_PER_CHECK, _running, is_counted, perf_counter
from allocenv.core.types import Array

CPU_CHECK_SECONDS = 0.02  # seconds between two checks of the processor time
MODEL_SECONDS = 3_600.0  # wall-time limit under the counted clock


def run_cp_sat(solver: Any, model: Any, seconds: float, busy: bool = False) -> Any:
    """Run a CP-SAT solver for `seconds` and return its status; the counted clock uses its deterministic time.

    `busy`: limit this process's processor time instead, so that other load on the machine does not matter.
    """
    seconds = max(seconds, 0.01)
    solver.parameters.max_time_in_seconds = MODEL_SECONDS if is_counted() or busy else seconds
    if is_counted():
        solver.parameters.max_deterministic_time = seconds
        solver.parameters.num_workers = 1  # more are not deterministic
    _running.add(solver)
    try:
        with _stopped_after(solver, seconds if busy and not is_counted() else MODEL_SECONDS):
            status = solver.solve(model)
    finally:
        _running.discard(solver)
    perf_counter(float(solver.response_proto.deterministic_time))
    return status


@contextmanager
def _stopped_after(solver: Any, seconds: float) -> Iterator[None]:
    """Stop the solver after `seconds` of processor time, a limit that CP-SAT itself does not have."""
    over, until = threading.Event(), time.process_time() + seconds

    def watch() -> None:
        while not over.wait(CPU_CHECK_SECONDS):
            if time.process_time() >= until:
                solver.stop_search()

    watcher = threading.Thread(target=watch, daemon=True)
    if seconds < MODEL_SECONDS:
        watcher.start()
    try:
        yield
    finally:
        over.set()


NODES_A_SECOND = 200.0  # of the counted clock


def run_milp(cost: Array, seconds: float, **arguments: Any) -> Any:
    """Run `scipy.optimize.milp` to proven optimality or the time limit; under the counted clock, a node limit.

    Args:
        cost: [n], minimised.
        arguments: `constraints`, `integrality` and `bounds` as in scipy.
    """
    from scipy.optimize import milp

    seconds = max(seconds, 0.01)
    limit = {"time_limit": MODEL_SECONDS if is_counted() else seconds}
    if is_counted():
        limit["node_limit"] = max(1, round(NODES_A_SECOND * seconds))
    with _silenced():
        found = milp(cost, options={**limit, "mip_rel_gap": 0.0}, **arguments)
    perf_counter((found.mip_node_count or 0) / NODES_A_SECOND + SECONDS_PER_CHECK)
    return found


@contextmanager
def _silenced() -> Iterator[None]:
    """Suppress the output of compiled code: HiGHS prints lines that no option turns off.

    Only C's own stream is turned away. Python writes past it, so that no other thread's output is lost.
    """
    streams = _streams()
    if streams is None:
        yield
        return
    stdout, heard, nowhere = streams
    stdout.value = nowhere
    try:
        yield
    finally:
        stdout.value = heard


@cache
def _streams() -> tuple[Any, int, int] | None:
    """Return C's variable `stdout`, the stream that it holds, and one to nowhere; None where it cannot be changed."""
    libc = ctypes.CDLL(None) if os.name == "posix" else None
    if libc is None or not hasattr(libc, "gnu_get_libc_version"):
        return None
    stdout = ctypes.c_void_p.in_dll(libc, "stdout")
    libc.fopen.restype = ctypes.c_void_p
    heard, nowhere = stdout.value, libc.fopen(os.devnull.encode(), b"w")
    return None if heard is None or nowhere is None else (stdout, heard, nowhere)
