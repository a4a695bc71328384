"""What a user's own rules see of a storage system, and how they bind its requests. See `core/rules/`."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.rules.support import EpisodeData, RuleSupport
from allocenv.problems.storage.episode import BatchState
from allocenv.problems.storage.instances.sets import Window, excerpt_of
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.trace import Requests

_NO_DECISIONS = np.array([-1, -1])  # the requests of the last decision and of the present one


class SystemFacts(NamedTuple):
    """A system with D devices, fastest first, and its next request. The totals leave out the warm-up."""

    request_page: Annotated[int, "the first page of the request: its offset divided by the size of a page"]
    request_pages: Annotated[int, "the number of its pages"]
    is_write: Annotated[bool, "whether it writes"]
    last_device: Annotated[int, "the device that now holds the first page of the last step's request, or -1"]
    device_names: Annotated[Array, "[D] the names of the devices"]
    used_pages: Annotated[Array, "[D] the pages on each device; 0 for the slowest, which holds all others"]
    capacity_pages: Annotated[Array, "[D] the pages that it can hold; infinite for the slowest"]
    is_measured: Annotated[bool, "whether the warm-up is over, which is the first half of a test trace"]
    pages_written: Annotated[int, "the pages that have been written to the fastest device"]
    n_served: Annotated[int, "the requests that have been served; a step also serves those that leave no choice"]
    n_requests: Annotated[int, "the requests of the whole episode; divide a sum by it"]
    latency_us: Annotated[float, "the sum of their latencies in microseconds"]
    slow_only_us: Annotated[float, "the same sum if the slowest device had served them all"]


class Measured(NamedTuple):
    """The measured part of an episode, and those of its totals that the simulator's state lacks."""

    begin: int
    end: int
    pages_written: int
    slow_only_us: float


def system_facts(requests: Requests, model: State, row: int, measured: Measured, data: EpisodeData) -> SystemFacts:
    """Return the facts of a row, in the environment or in a `Simulation`."""
    request = min(model.next_request.item(row), measured.end - 1)
    is_measured = model.next_request.item(row) >= measured.begin
    last_request, _ = data.get("_decisions", _NO_DECISIONS).tolist()

    # The slowest device holds the pages of later requests too, so its amounts would reveal their number.
    used_pages = model.alloc.used[row, 0].astype(np.float64)
    capacity_pages = model.alloc.capacity[row, 0].astype(np.float64)
    used_pages[-1], capacity_pages[-1] = 0.0, np.inf

    return SystemFacts(
        request_page=requests.address.item(requests.first_page.item(request)),
        request_pages=requests.n_pages.item(request),
        is_write=requests.is_write.item(request),
        last_device=-1 if last_request < 0 else model.alloc.bin_of.item(row, requests.first_page.item(last_request)),
        device_names=data["_device_names"],
        used_pages=used_pages,
        capacity_pages=capacity_pages,
        is_measured=is_measured,
        pages_written=is_measured * measured.pages_written,
        n_served=is_measured * model.n_served.item(row),
        n_requests=measured.end - measured.begin,
        latency_us=is_measured * model.latency.item(row),
        slow_only_us=is_measured * measured.slow_only_us,
    )


def at_decision(data: EpisodeData, request: int) -> EpisodeData:
    """Return an episode's data once this request is the next to be decided."""
    _, present = data.get("_decisions", _NO_DECISIONS).tolist()
    return data if request == present else {**data, "_decisions": np.array([present, request])}


class SystemRules(RuleSupport):
    """The only item is the next request, and the places are the devices."""

    facts_class = SystemFacts
    axes = ("1", "devices")

    def start_data(self, problem: Any, instance: Window) -> EpisodeData:
        names = np.array([device.name for device in problem.systems[instance.system].devices])
        return at_decision({"_device_names": names}, instance.begin)

    def step_data(self, state: BatchState, row: int, data: EpisodeData) -> EpisodeData:
        return at_decision(data, state.model.next_request.item(row))

    def read(self, problem: Any, state: BatchState, row: int, data: EpisodeData) -> SystemFacts:
        model, progress = state.model, state.progress
        measured = Measured(
            begin=progress.measure_from.item(row),
            end=progress.end.item(row),
            pages_written=model.pages_written.item(row, 0) - progress.written_before.item(row),
            slow_only_us=progress.served_slow_only_us.item(row),
        )
        return system_facts(problem.setup_of(state, row).trace.requests, model, row, measured, data)

    def is_idle(self, state: BatchState, row: int, actions: IntArray) -> bool:
        return bool(state.progress.steps_left.item(row) <= 0)

    def probe(self, instance: Window) -> Window:
        return replace(excerpt_of(instance), is_replay=False)  # in the first half of a replay, all totals are 0

    def foresight(self, state: BatchState, row: int, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the final values of the two totals that no action changes, and by which a mean divides."""
        slow_only_us = values["slow_only_us"] + state.progress.remaining_slow_only_us.item(row)
        return {"n_served": values["n_requests"], "slow_only_us": slow_only_us}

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

    def unmet_by(self, pairs: BoolArray) -> str:
        return "False for the slowest device, which takes what can go nowhere else" if pairs[0, -1] else ""
