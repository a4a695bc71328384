"""A header, compiled with the system's C compiler, as a policy that replays traces.

The header decides and the simulator carries the decisions out, so its results are those of the exported code itself.
"""

import ctypes
import os
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import touch_last
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.model import STAY, serve_on_tiers
from allocenv.problems.storage.simulator.moves import count_elsewhere
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules, System
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.tools.storage.export.c_header import PREFIX, SOURCES, render_header
from allocenv.utils.errors import UserError, one_line

COMPILER_FLAGS = ("-std=c99", "-O2", "-Wall", "-Wextra", "-pedantic", "-shared", "-fPIC")

# As in `c/pages.h` and `c/driver.c`
TIER_STAY, TIER_FAST = range(2)
RUN_FIRST, RUN_COUNT = range(2)

_INT = ctypes.c_int64
_POINTER = ctypes.c_void_p
_SIGNATURES = {
    "fixed_bytes": (_INT, []),
    "page_bytes": (_INT, []),
    "start": (None, [_POINTER, _INT, _INT, _POINTER]),
    "place": (_INT, [_INT] * 3),
    "next_eviction": (_INT, []),
    "decide_all": (None, [_INT] + [_POINTER] * 3),
}


class Volume(NamedTuple):
    """The header's page numbers. Unlike the trace's, they leave a gap between pages that are not neighbours."""

    number_of_page: LongArray  # [M]
    page_of_number: LongArray  # [the highest number + 1]
    eviction: LongArray  # [2]  the last eviction that the header has asked for


class CompiledHeader:
    """The header of a policy, compiled for one trace and system, as a `Replayer`.

    Attributes:
        fixed_bytes: the size of the policy's state, without its entries for the pages.
        page_bytes: the size of one such entry.

    Raises:
        UserError: there is no C compiler, or it fails.
    """

    tiers_only = True

    def __init__(self, policy: str, trace: Trace, system: System) -> None:
        self._trace = trace
        self._rules = system.rules(trace)
        self._library = _compile(render_header(policy, self._rules))
        self.fixed_bytes = int(self._library.fixed_bytes())
        self.page_bytes = int(self._library.page_bytes())

        n_gaps_before = np.concatenate([[0], np.cumsum(np.diff(trace.requests.address) > 1)])
        numbers = np.arange(trace.n_pages) + n_gaps_before
        pages = np.zeros(numbers[-1] + 1, np.int64)
        pages[numbers] = np.arange(trace.n_pages)

        self._volume = Volume(numbers, pages, eviction=np.zeros(2, np.int64))
        self._entries = np.zeros(len(pages) * self.page_bytes, np.uint8)
        self.restart()

    def restart(self) -> None:
        """Forget all requests."""
        n_entries = len(self._volume.page_of_number)
        capacity = int(self._rules.capacity[0])
        self._library.start(self._entries.ctypes.data, n_entries, capacity, self._volume.eviction.ctypes.data)

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        _replay(
            simulation.trace.requests,
            simulation.rules,
            simulation.state,
            0,
            self._volume,
            self._library.place,
            self._library.next_eviction,
            simulation.next_latencies(n_requests),
        )

    def time_per_request_ns(self) -> float:
        """Return the mean CPU time to decide on a request of the trace and on its moves. The header then restarts."""
        requests = self._trace.requests
        columns = (self._volume.number_of_page[requests.first_page], requests.n_pages, requests.is_write)
        arrays = [np.ascontiguousarray(column, np.int64) for column in columns]

        self.restart()
        start_time = process_time()
        self._library.decide_all(len(self._trace), *(array.ctypes.data for array in arrays))
        seconds = process_time() - start_time

        self.restart()
        return 1e9 * seconds / len(self._trace)


def _compile(header: str) -> ctypes.CDLL:
    """Compile the driver with a header, and load it. Each call gives a library with a state of its own."""
    compiler = os.environ.get("CC", "cc")

    with TemporaryDirectory() as name:
        folder = Path(name)
        (folder / f"{PREFIX}.h").write_text(header)
        (folder / "driver.c").write_text((SOURCES / "driver.c").read_text())

        command = [*shlex.split(compiler), *COMPILER_FLAGS, "driver.c", "-o", "driver.so"]
        try:
            subprocess.run(command, cwd=folder, check=True, capture_output=True, text=True)
        except FileNotFoundError:
            raise UserError(f"Expected a C compiler to test the header, found no {compiler!r}. Set CC.") from None
        except subprocess.CalledProcessError as error:
            raise UserError(f"{compiler} could not compile the header: {one_line(error.stderr, 300)}") from None
        library = ctypes.CDLL(str(folder / "driver.so"))

    for function_name, (result_type, argument_types) in _SIGNATURES.items():
        function = getattr(library, function_name)
        function.restype = result_type
        function.argtypes = argument_types
    return library


@kernel
def _replay(
    requests: Requests,
    rules: Rules,
    state: State,
    row: int,
    volume: Volume,
    place: Callable[[int, int, int], int],
    next_eviction: Callable[[], int],
    latencies: Array,
) -> None:
    """Serve the next requests as the C functions `place` and `next_eviction` say."""
    for i in range(latencies.size):
        request = state.next_request[row]
        first_page = requests.first_page[request]
        n_pages = requests.n_pages[request]

        target = STAY
        n_extra_evictions = 0
        if place(volume.number_of_page[first_page], n_pages, requests.is_write[request]) == TIER_FAST:
            target = 0
            n_extra_evictions = _line_up_victims(rules, state, row, volume, next_eviction, first_page, n_pages)

        latencies[i] = serve_on_tiers(requests, rules, state, row, target, n_extra_evictions)


@kernel
def _line_up_victims(
    rules: Rules,
    state: State,
    row: int,
    volume: Volume,
    next_eviction: Callable[[], int],
    first_page: int,
    n_pages: int,
) -> int:
    """Put the header's victims at the end of the LRU list. Return the number of slots that stay free after them."""
    n_evicted = 0
    while next_eviction():
        first_victim = volume.page_of_number[volume.eviction[RUN_FIRST]]
        for page in range(first_victim + volume.eviction[RUN_COUNT] - 1, first_victim - 1, -1):
            touch_last(state.alloc, row, page)
        n_evicted += volume.eviction[RUN_COUNT]

    n_free = rules.capacity[0] - state.alloc.used[row, 0, 0]
    n_missing = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, 0)
    return int(n_free + n_evicted - n_missing) if n_evicted > 0 else 0
