"""What a user's own rules see of a storage system, and how they bind its requests. See `core/rules/`."""

from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray
from allocenv.core.rules.support import EpisodeData, RuleSupport
from allocenv.problems.storage.episode import BatchState
from allocenv.problems.storage.instances.sets import Window
from allocenv.utils.errors import UserError


class SystemFacts(NamedTuple):
    """A system with D devices, fastest first, and its next request. The totals leave out the warm-up."""

    request_page: Annotated[int, "the first page of the request: its offset divided by the size of a page"]
    request_pages: Annotated[int, "the number of its pages"]
    is_write: Annotated[bool, "whether it writes"]
    device_names: Annotated[Array, "[D] the names of the devices"]
    used_pages: Annotated[Array, "[D] the pages on each device; 0 for the slowest, which holds all others"]
    capacity_pages: Annotated[Array, "[D] the pages that it can hold; infinite for the slowest"]
    pages_written: Annotated[int, "the pages that have been written to the fastest device"]
    n_served: Annotated[int, "the requests that have been served"]
    latency_us: Annotated[float, "the sum of their latencies in microseconds"]
    slow_only_us: Annotated[float, "the same sum if the slowest device had served them all"]


class SystemRules(RuleSupport):
    """The only item is the next request, and the places are the devices."""

    facts_class = SystemFacts
    axes = ("1", "devices")

    def start_data(self, problem: Any, instance: Window) -> EpisodeData:
        return {"_device_names": np.array([device.name for device in problem.systems[instance.system].devices])}

    def read(self, problem: Any, state: BatchState, row: int, data: EpisodeData) -> SystemFacts:
        model, progress = state.model, state.progress
        requests = problem.setup_of(state, row).trace.requests
        request = min(model.next_request.item(row), progress.end.item(row) - 1)
        is_measured = model.next_request.item(row) >= progress.measure_from.item(row)

        # The slowest device holds the pages of later requests too, so its amounts would reveal their number.
        return SystemFacts(
            request_page=requests.address.item(requests.first_page.item(request)),
            request_pages=requests.n_pages.item(request),
            is_write=requests.is_write.item(request),
            device_names=data["_device_names"],
            used_pages=np.append(model.alloc.used[row, 0, :-1], 0.0),
            capacity_pages=np.append(model.alloc.capacity[row, 0, :-1], np.inf),
            pages_written=is_measured * (model.pages_written.item(row, 0) - progress.written_before.item(row)),
            n_served=is_measured * model.n_served.item(row),
            latency_us=is_measured * model.latency.item(row),
            slow_only_us=is_measured * progress.served_slow_only_us.item(row),
        )

    def shape(self, facts: SystemFacts) -> tuple[int, int]:
        return 1, len(facts.used_pages)

    def identity(self, instance: Window) -> object:
        requests, first = instance.trace.requests, instance.begin
        return int(first), requests.address.item(requests.first_page.item(first)), requests.n_pages.item(first)

    def reward_unit(self, problem: Any, state: BatchState, row: int) -> float:
        progress = state.progress
        is_measured = state.model.next_request[row] >= progress.measure_from[row]
        fast_only_us = progress.remaining_fast_only_us[row] + is_measured * state.model.fast_only_latency[row]
        return float(problem.setup_of(state, row).params.slow_read_us / fast_only_us)

    def obedient_solvers(self, problem: Any) -> tuple[str, ...]:
        return "heat", "tuned_heat", "slow_only"

    def refusal(self, problem: Any) -> str:
        if problem.mode != "placement":
            return f"its hooks see the next request, which mode={problem.mode} hides. Use mode=placement."
        return ""

    def adapt(self, problem: Any, state: BatchState, row: int, pairs: BoolArray) -> None:
        if pairs[0, -1]:
            reason = "expected False for the slowest device, which takes the requests that can go nowhere else"
            raise UserError(f"{type(problem).__name__}.forbidden: {reason}.")
