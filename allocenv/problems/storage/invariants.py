"""The invariants of a storage episode, which tests check after every step."""

import numpy as np

from allocenv.core import resource_state
from allocenv.problems.storage.episode import BatchState
from allocenv.problems.storage.simulator.devices import idle_latency_us
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests


def check_episode(requests: Requests, system: CompiledSystem, state: BatchState, row: int) -> None:
    """Raise ValueError if the row's pages or totals are inconsistent."""
    resource_state.check(state.model.alloc, row)
    _check_totals(requests, system, state, row)


def _check_totals(requests: Requests, system: CompiledSystem, state: BatchState, row: int) -> None:
    model = state.model
    end = int(model.next_request[row])
    is_measuring = end >= state.progress.measure_from[row]
    begin = int(state.progress.measure_from[row] if is_measuring else state.progress.begin[row])
    n_pages = requests.n_pages[begin:end].sum()
    fast_only_us = idle_latency_us(requests, system.timing, device=0)[begin:end].sum()

    _require(model.n_served[row] == end - begin, row, "`n_served` counts the requests since the totals were reset")
    _require(model.pages_served[row] == n_pages, row, "`pages_served` counts the pages of these requests")
    _require(
        np.isclose(fast_only_us, model.fast_only_latency[row]), row, "`fast_only_latency` is their minimum latency"
    )


def _require(condition: bool | np.bool_, row: int, invariant: str) -> None:
    if not condition:
        raise ValueError(f"Row {row} is inconsistent: expected that {invariant}.")
