"""Hybrid storage as a `Problem`: its parameters, and the methods that connect the other modules."""

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from allocenv.core import (
    Array,
    BoolArray,
    FeatureNames,
    FloatArray,
    IntArray,
    Observation,
    Outcome,
    Problem,
    Sizes,
    resource_state,
)
from allocenv.core.arrays import allocate_arrays, named_arrays
from allocenv.jit import direct
from allocenv.problems.storage.admission import next_uses
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.dynamics import NO_WARMUP, STEP_KERNELS, StepKernel
from allocenv.problems.storage.episode import (
    MODES,
    N_SEGMENTS,
    REQUEST_SLOT,
    Episode,
    EpisodeParams,
    Progress,
    open_window,
    slow_only_latency_us,
)
from allocenv.problems.storage.instance_sets import (
    FixedWindows,
    Window,
    WindowSource,
    find_source,
    instance_set,
    shuffle_second_half,
    windows_overlap,
)
from allocenv.problems.storage.observation import (
    BIN_FEATURES,
    CONTEXT_FEATURES,
    PLACEMENT_FEATURES,
    allocate_observation,
    check_observation,
    refresh_observation,
    slot_features,
)
from allocenv.problems.storage.render import render_figure, render_text
from allocenv.problems.storage.reuse import allocate_reuse_counts, reset_reuse_counts
from allocenv.problems.storage.reward import REWARDS
from allocenv.problems.storage.state import current_time, empty_state, reset_state
from allocenv.problems.storage.system import FREE, WEAR_CREDIT_US, Rules, System
from allocenv.problems.storage.trace import Requests, Trace

if TYPE_CHECKING:
    from matplotlib.figure import Figure

PARAMETER_RANGES = {"episode": (1, 10**9), "candidates": (1, 1000), "stride": (1, 10**9), "warm": (0, 10**9)}
TOLERANCE = 1e-9  # for checking the endurance and bandwidth limits


class PreparedTrace(NamedTuple):
    """A trace with everything that is needed to step episodes on it."""

    requests: Requests
    rules: Rules
    params: EpisodeParams
    warmup_rules: Rules  # `rules` with free moves and unlimited writes
    step: StepKernel


@dataclass(frozen=True)
class Storage(Problem[Episode, Window]):
    """Hybrid storage: choose the device that serves each request, and the pages that move between devices.

    Action: in the default mode, whether the next request's pages move to the fastest device (device 0) or stay where
        they are (the last device). An illegal action serves nothing, takes a step and is penalised.

        In mode `placement` the action is the device that serves the next request. In mode `migration` it is (slot,
        device): slot 0 with the last device serves the next `stride` requests without moving pages, and the other
        slots migrate a candidate page. In mode `joint`, slot 0 is the next request and the other slots are candidates.

    Observation: the slot is the next request, and bins are the devices, fastest first. Expected uses and gains are
        estimated online from the earlier requests. The other modes use the features from the papers instead: see
        `problem.feature_names`.

    Rewards: minus the latency, or what a decision gains in hindsight: see the argument `reward`. Both are defined in
        `reward.py`.

    Start: a window of a trace, after LRU has served the `warm` requests before it.

    End: truncated once all requests of the window are served.

    Args:
        mode: `placement`, `migration`, `joint` or `admission`; see `episode.py`.
        source: comma-separated trace files or names from `allocenv list storage`, a `Trace`, or a `WindowSource`.
            Episodes begin in the first half of a trace; instance sets use the second.
        devices: the device names, fastest first, such as `H&M` or `H&M&L`; see `devices.py`.
        shares: the capacity of each device but the last, as a fraction of the trace's pages; None for the defaults.
        accounting: who waits for page moves: the request that causes them (`charged`), later requests (`background`),
            or none (`free`).
        loop: `closed` for one request at a time, or `open` for requests that arrive at their timestamps.
        budget_mb_s: the bandwidth of migration, in 10**6 bytes per second; None for no limit.
        endurance: the fraction of the rated drive writes per day that may be used; None for no limit.
        episode: the number of requests in a window.
        warm: the number of requests before the window that LRU serves first, without taking time.
        candidates: the number of pages that may be migrated per `stride` requests, in modes `migration` and `joint`.
        stride: the number of requests served before new candidates are chosen_slots.
        reward: `latency` is minus the latency that an action adds, in units of a random page read on the slowest device
            (in mode `migration`, divided by `stride`), so the return is the objective up to scale. `hindsight`, for
            mode `admission`, is 0 for staying, and otherwise what the move will gain on the later requests of the
            trace; each decision then stands alone (gamma 0).

    The objective is the mean latency relative to Fast-Only, a fastest device of unlimited capacity (Sibyl's main
    metric). Requests of the window that have not been served count as served by the slowest device.

    Source: Singh et al., "Sibyl", ISCA 2022; "Harmonia", arXiv 2503.20507.
    """

    may_stop = True
    instances_share_data = True
    has_snapshot = True
    sampling_params = ("source",)
    minimises = "mean latency / Fast-Only"

    mode: str = "admission"
    source: str | Trace | WindowSource = "prxy_1"
    devices: str = "H&M"
    shares: tuple[float, ...] | None = None
    accounting: str = "charged"
    loop: str = "closed"
    budget_mb_s: float | None = None
    endurance: float | None = None
    episode: int = 1000
    warm: int = 1000
    candidates: int = 10
    stride: int = 50
    reward: str = "latency"

    def __post_init__(self) -> None:
        if self.mode not in MODES:
            raise ValueError(f"Expected mode among {', '.join(MODES)}, got {self.mode!r}.")
        if self.reward not in REWARDS:
            raise ValueError(f"Expected reward among {', '.join(REWARDS)}, got {self.reward!r}.")

        for name, (low, high) in PARAMETER_RANGES.items():
            value = getattr(self, name)
            if not low <= value <= high:
                raise ValueError(f"Expected {name} from {low} to {high}, got {value}.")

        if self.reward == "hindsight" and self.mode != "admission":
            raise ValueError(f"Expected mode `admission` for reward `hindsight`, got {self.mode!r}.")
        _ = self.system  # validates the remaining parameters

    @classmethod
    def on(cls, *windows: Window, **params: Any) -> "Storage":
        """Return a problem whose episodes start from these windows."""
        return cls(source=FixedWindows(windows), **params)

    @cached_property
    def system(self) -> System:
        """The devices and the rules of the simulation."""
        return System.from_names(
            self.devices,
            self.shares,
            accounting=self.accounting,
            loop=self.loop,
            budget_mb_s=self.budget_mb_s,
            endurance=self.endurance,
        )

    @cached_property
    def windows(self) -> WindowSource:
        """The source of the episodes' windows. The first access loads the traces."""
        return find_source(self.source, self.episode, self.warm)

    @cached_property
    def prepared_traces(self) -> tuple[PreparedTrace, ...]:
        """The traces of `windows`, in the same order. The first access compiles the step kernel."""
        return tuple(self._prepare(trace) for trace in self.windows.traces)

    @property
    def n_candidates(self) -> int:
        """The number of migration candidates; 0 in the modes without migration."""
        return self.candidates if self.mode in ("migration", "joint") else 0

    # Sizes, slots and features

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=1 + self.n_candidates,
            bins=len(self.system.devices),
            variants=1,
            slot_features=len(self.feature_names.slots),
            bin_features=len(BIN_FEATURES),
            context=len(CONTEXT_FEATURES),
            placement_features=len(PLACEMENT_FEATURES),
        )

    @cached_property
    def max_steps(self) -> int:
        return self._max_steps_for(self.windows.max_length)

    @property
    def feature_names(self) -> FeatureNames:
        placements: tuple[str, ...] = PLACEMENT_FEATURES
        if self.mode == "admission":
            placements = ("always 0 in mode `admission`",) * len(placements)
        return FeatureNames(slot_features(MODES.index(self.mode)), BIN_FEATURES, CONTEXT_FEATURES, placements)

    @property
    def noop_action(self) -> tuple[int, int]:
        """The action that serves the next request, with the slowest device as its target if there is a choice."""
        return REQUEST_SLOT, len(self.system.devices) - 1

    @property
    def agent_slots(self) -> dict[str, tuple[int, ...]]:
        """The slots of Harmonia's two agents in mode `joint`. The migration agent acts before each request."""
        if self.mode != "joint":
            return {}
        return {"migration": tuple(range(1, self.sizes.slots)), "placement": (REQUEST_SLOT,)}

    # Instances

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows.sample_instance(rng)

    def for_instances(self, instances: Sequence[Window]) -> "Storage":
        return replace(self, source=FixedWindows(tuple(instances)))

    def instance_set(self, name: str) -> Iterator[tuple[str, Window]]:
        return instance_set(name, lambda: self.windows.traces, self.episode, self.warm)

    def snapshot(self, instance: Window, state: Episode, row: int) -> Window:
        saved_arrays = {name: array[row].copy() for name, array in named_arrays(state)}
        return replace(instance, saved=saved_arrays)

    def resample_future(self, instance: Window, rng: np.random.Generator) -> Window:
        return shuffle_second_half(instance, rng)

    def overlap(self, first: Window, second: Window) -> bool:
        return windows_overlap(first, second)

    # Dynamics

    def allocate_state(self, n_rows: int) -> Episode:
        max_pages = max(len(prepared.requests.address) for prepared in self.prepared_traces)
        return self._allocate(n_rows, max_pages)

    def reset_row(self, state: Episode, row: int, instance: Window) -> None:
        trace_index = self._trace_index(instance.trace)
        requests, rules, params, warmup_rules, step = self.prepared_traces[trace_index]

        if instance.saved is not None:
            _load_row(state, row, instance.saved)
            state.progress.trace_index[row] = trace_index
            refresh_observation(requests, rules, params, state, row)
            return

        state.progress.trace_index[row] = trace_index
        reset_state(rules, state.model, row, instance.begin - instance.warm)
        reset_reuse_counts(state.reuse, row)
        actions, outcome = _dummy_step_buffers(len(state.progress.begin))

        # The warm-up is an episode of one step, on the requests before the window.
        open_window(requests, warmup_rules, params, state, row, end=instance.begin, max_steps=1)
        step(requests, warmup_rules, params, state, actions, outcome, row, row + 1, instance.warm)

        # An extra step, a warm-up of 0 requests, chooses the candidates and writes the first observation.
        max_steps = self._max_steps_for(len(instance))
        open_window(requests, rules, params, state, row, end=instance.end, max_steps=max_steps + 1)
        step(requests, rules, params, state, actions, outcome, row, row + 1, 0)

    def step(self, state: Episode, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        if len(self.prepared_traces) == 1:
            requests, rules, params, _, step = self.prepared_traces[0]
            step(requests, rules, params, state, actions, out, lo, hi, NO_WARMUP)
            return

        # One call steps consecutive rows on the same trace.
        for trace_index, group in itertools.groupby(range(lo, hi), key=state.progress.trace_index.item):
            rows = list(group)
            requests, rules, params, _, step = self.prepared_traces[trace_index]
            step(requests, rules, params, state, actions, out, rows[0], rows[-1] + 1, NO_WARMUP)

    def steps_left(self, state: Episode, row: int) -> int:
        return int(state.progress.steps_left[row])

    def observe(self, state: Episode, out: Observation, lo: int, hi: int) -> None:
        # The step has already written the observation into the first fields of `state.obs`.
        all_rows = hi - lo == len(out.slots) == len(state.obs.slots)
        for array, stored_array in zip(out, state.obs, strict=False):
            if all_rows:
                array[...] = stored_array  # twice as fast as slices
            else:
                array[lo:hi] = stored_array[lo:hi]

    def placement_mask(self, state: Episode, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        _copy_chosen_slots(state.obs.legal, slots, out, lo, hi)

    def placement_features(self, state: Episode, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        _copy_chosen_slots(state.obs.placements, slots, out, lo, hi)

    def check(self, state: Episode, row: int) -> None:
        requests, rules, params, _, _ = self.prepared_traces[int(state.progress.trace_index[row])]
        resource_state.check(state.model.alloc, row)
        _check_limits(rules, state, row)
        _check_totals(requests, rules, state, row)
        check_observation(requests, rules, params, state, row)

    # Results

    def cost(self, state: Episode, row: int) -> float:
        latency: float = state.model.latency.item(row) + state.progress.remaining_slow_only_us.item(row)
        fast_only: float = state.model.fast_only_latency.item(row) + state.progress.remaining_fast_only_us.item(row)
        return latency / fast_only

    def metrics(self, state: Episode, row: int) -> dict[str, float]:
        """Return the objective, which covers the whole window, and metrics of the requests served so far."""
        model = state.model
        latency = model.latency.item(row)
        return {
            "objective": self.cost(state, row),
            "mean_latency_us": latency / (model.n_served.item(row) or 1),
            "normalised": latency / (model.fast_only_latency.item(row) or 1.0),
            "promoted": float(model.n_promoted.item(row)),
            "demoted": float(model.n_demoted.item(row)),
            "on_fastest": model.fast_pages.item(row) / (model.pages_served.item(row) or 1),
            "illegal": float(model.n_illegal.item(row)),
        }

    def render_text(self, state: Episode, row: int) -> str:
        return render_text(self.system, self._trace_name(state, row), state, row)

    def render_figure(self, state: Episode, row: int) -> "Figure":
        return render_figure(self.system, self._trace_name(state, row), state, row)

    def _max_steps_for(self, n_requests: int) -> int:
        n_strides = math.ceil(n_requests / self.stride)
        serving_steps = n_strides if self.mode == "migration" else n_requests
        return serving_steps + n_strides * self.n_candidates

    def _trace_name(self, state: Episode, row: int) -> str:
        return self.windows.traces[int(state.progress.trace_index[row])].name

    def _trace_index(self, trace: Trace) -> int:
        traces = self.windows.traces
        if trace not in traces:  # traces compare by identity
            names = ", ".join(known_trace.name for known_trace in traces)
            raise ValueError(f"Expected a window of {names}, got one of {trace.name}: see `for_instances`.")
        return traces.index(trace)

    def _allocate(self, n_rows: int, n_pages: int) -> Episode:
        n_devices = self.sizes.bins
        progress = allocate_arrays(Progress, B=n_rows, C=self.n_candidates, SEGMENTS=N_SEGMENTS)
        progress.candidates[:] = resource_state.NO_ITEM

        return Episode(
            model=empty_state(n_rows, n_pages, n_devices),
            progress=progress,
            obs=allocate_observation(n_rows, self.sizes.slots, n_devices, MODES.index(self.mode)),
            reuse=allocate_reuse_counts(n_rows, n_pages if self.mode == "admission" else 0),
        )

    def _prepare(self, trace: Trace) -> PreparedTrace:
        requests = trace.requests
        rules = self.system.rules(trace)
        unlimited_writes = np.full_like(rules.max_write_rate, np.inf)
        warmup_rules = rules._replace(accounting=FREE, open_loop=False, max_write_rate=unlimited_writes)

        params = EpisodeParams(
            mode=MODES.index(self.mode),
            stride=self.stride,
            reward=REWARDS.index(self.reward),
            slow_read_us=self.system.devices[-1].random_read_us,
            slow_only_us=slow_only_latency_us(requests, rules),
            fast_only_us=idle_latency_us(requests, rules.timing, device=0),
            next_use=next_uses(trace) if self.reward == "hindsight" else np.zeros(0, np.int64),
        )

        # `direct` needs only the types of the arguments.
        example_state = self._allocate(n_rows=1, n_pages=1)
        actions, outcome = _dummy_step_buffers(1)
        kernel = STEP_KERNELS[params.mode]
        step = direct(kernel, requests, rules, params, example_state, actions, outcome, 0, 1, NO_WARMUP)
        return PreparedTrace(requests, rules, params, warmup_rules, step)


def _dummy_step_buffers(n_rows: int) -> tuple[IntArray, Outcome]:
    """Return actions and an outcome for a step that no agent takes."""
    return np.zeros((n_rows, 2), np.int32), Outcome.zeros(n_rows)


def _copy_chosen_slots(values: Array, slots: IntArray, out: Array, lo: int, hi: int) -> None:
    """Copy the `values` [B, S, ...] of each row's chosen slot into `out` [B, ...]. Slots out of range get zeros."""
    n_slots = values.shape[1]
    if hi - lo == 1:  # a fast path for a single environment
        slot = slots.item(lo)
        out[lo] = values[lo, slot] if 0 <= slot < n_slots else 0
        return

    chosen_slots = slots[lo:hi]
    in_range = (chosen_slots >= 0) & (chosen_slots < n_slots)
    out[lo:hi] = values[np.arange(lo, hi), np.where(in_range, chosen_slots, 0)]
    out[lo:hi][~in_range] = 0


def _load_row(state: Episode, row: int, saved: Mapping[str, Array]) -> None:
    """Copy a snapshot into a row. The page axes may differ in length, but the shorter one covers all pages in use."""
    for name, array in named_arrays(state):
        value = saved[name]
        common_slices = tuple(slice(min(lengths)) for lengths in zip(array.shape[1:], value.shape, strict=True))
        index: tuple[int | slice, ...] = (row, *common_slices)
        array[index] = value[common_slices]


def _check_limits(rules: Rules, state: Episode, row: int) -> None:
    model = state.model
    max_written = rules.max_write_rate * (model.clock[row] + WEAR_CREDIT_US)
    within_endurance = model.pages_written[row, :-1] <= max_written[:-1] + TOLERANCE
    _require(within_endurance.all(), row, "no device is written beyond its endurance")

    if math.isfinite(rules.max_migration_rate):
        max_migrated = rules.max_migration_rate * current_time(rules, model, row)
        _require(model.n_migrated[row] <= max_migrated + TOLERANCE, row, "migration stays within its bandwidth")


def _check_totals(requests: Requests, rules: Rules, state: Episode, row: int) -> None:
    model = state.model
    begin = int(state.progress.begin[row])
    end = int(model.next_request[row])
    n_pages = requests.n_pages[begin:end].sum()
    fast_only_us = idle_latency_us(requests, rules.timing, device=0)[begin:end].sum()

    _require(model.n_served[row] == end - begin, row, "`n_served` counts the requests since the window began")
    _require(model.pages_served[row] == n_pages, row, "`pages_served` counts the pages of these requests")
    _require(
        np.isclose(fast_only_us, model.fast_only_latency[row]), row, "`fast_only_latency` is their minimum latency"
    )


def _require(condition: bool | np.bool_, row: int, invariant: str) -> None:
    if not condition:
        raise ValueError(f"Row {row} is inconsistent: expected that {invariant}.")
