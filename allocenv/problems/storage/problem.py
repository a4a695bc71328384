"""Hybrid storage as a `Problem`: parameters, and the assembly of the other modules."""

import itertools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple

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
from allocenv.problems.storage import admission, episode, observation, render
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.episode import MODES, REWARDS, Episode, Form
from allocenv.problems.storage.instance_sets import (
    FixedWindows,
    Source,
    Window,
    find_source,
    instance_set,
    share_requests,
    shuffled,
)
from allocenv.problems.storage.reuse import allocate_reuse_counts, reset_reuse_counts
from allocenv.problems.storage.state import current_time, empty_state, reset_state
from allocenv.problems.storage.system import FREE, WEAR_CREDIT_US, Rules, System
from allocenv.problems.storage.trace import Requests, Trace

LIMITS = {"episode": (1, 10**9), "candidates": (1, 1000), "stride": (1, 10**9), "warm": (0, 10**9)}


class Stage(NamedTuple):
    """Trace with its rules, and the kernel that steps rows on it."""

    requests: Requests
    rules: Rules
    form: Form
    warm_rules: Rules  # for filling the devices by LRU: nothing takes time or causes wear
    step: Callable[..., Any]


@dataclass(frozen=True)
class Storage(Problem[Episode, Window]):
    """Hybrid storage: choose the device that serves each request, and the pages that move between devices.

    Action: a device for the next request that has pages on slower devices. They move to the fastest one (device 0) or
        stay (the last device). An illegal action serves nothing, takes a step and is penalised.

        In mode `placement` the action is the device that serves the next request. In mode `migration` it is (slot,
        device): slot 0 with the last device serves the next `stride` requests without moving pages, and the other
        slots migrate a candidate page. In mode `joint`, slot 0 is the next request and the other slots are candidates.

    Observation: the slot is the next request, and bins are the devices, fastest first. Expected uses and gains are
        estimated online from the earlier requests. The other modes have the features of the papers instead: see
        `problem.feature_names`.

    Rewards: minus the latency, or what a decision gains in hindsight: see `reward`.

    Start: a window of a trace, after LRU has served the `warm` requests before it.

    End: truncated once all requests of the window are served.

    Args:
        mode: `placement`, `migration`, `joint` or `admission`; see `episode.py`.
        source: names from `readers.known_traces` or files, separated by commas, a `Trace`, or a `Source`.
            Episodes begin in the first half of a trace; instance sets use the second.
        devices: `H&M`, `H&M&L`, ...; see `rules.py`.
        shares: capacities of all devices but the last, as shares of the trace's pages; None: the defaults.
        accounting: how moves are charged: `charged`, `background` or `free`; see `rules.ACCOUNTING_MEANS`.
        loop: `closed`: one request at a time; `open`: requests arrive by the trace's clock.
        budget_mb_s: bandwidth of migration, 10**6 bytes a second; None: no limit.
        endurance: share of the warranted drive writes per day that may be used; None: no limit.
        episode: requests of a window.
        warm: requests before the window that LRU serves first, without taking time.
        candidates: pages that may be migrated per `stride` requests, in modes `migration` and `joint`.
        stride: requests between two choices of candidates.
        reward: `latency`: minus the latency that an action adds, in units of a random page read on the slowest device;
            the return is then the objective up to scale. If a step serves several requests, their mean. `hindsight`,
            for mode `admission`: 0 for staying, else what the move will gain, from the later requests of the trace;
            each decision stands alone (gamma 0).

    The objective is mean latency / Fast-Only (Sibyl's main metric). Requests of the window that have not been served
    count as served by the slowest device.

    Source: Singh et al., "Sibyl", ISCA 2022; "Harmonia", arXiv 2503.20507.
    """

    may_stop = True
    instances_share_data = True
    has_snapshot = True

    minimises = "mean latency / Fast-Only"

    mode: str = "admission"
    source: str | Trace | Source = "prxy_1"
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
        for name, known in (("mode", MODES), ("reward", REWARDS)):
            if getattr(self, name) not in known:
                raise ValueError(f"Expected {name} among {', '.join(known)}, got {getattr(self, name)!r}.")
        for name, (low, high) in LIMITS.items():
            if not low <= getattr(self, name) <= high:
                raise ValueError(f"Expected {name} from {low} to {high}, got {getattr(self, name)}.")
        if self.reward == "hindsight" and self.mode != "admission":
            raise ValueError(f"Expected mode `admission` for reward `hindsight`, got {self.mode!r}.")
        _ = self.system

    @classmethod
    def on(cls, *windows: Window, **params: Any) -> "Storage":
        """Return a problem with these windows as instances."""
        return cls(source=FixedWindows(windows), **params)

    @cached_property
    def system(self) -> System:
        """Return the devices and the simulation rules."""
        return System.from_names(
            self.devices,
            self.shares,
            accounting=self.accounting,
            loop=self.loop,
            budget_mb_s=self.budget_mb_s,
            endurance=self.endurance,
        )

    @cached_property
    def windows(self) -> Source:
        """Return the source of the windows."""
        return find_source(self.source, self.episode, self.warm)

    @cached_property
    def form(self) -> Form:
        slow = self.system.devices[-1]
        return Form(
            mode=MODES.index(self.mode),
            candidates=self.candidates if self.mode in ("migration", "joint") else 0,
            stride=self.stride,
            reward=REWARDS.index(self.reward),
            slow_us=slow.read_us + slow.seek_us + slow.rotation_us,
            slowest=np.zeros(0),
            fastest=np.zeros(0),
            next_use=np.zeros(0, np.int64),
        )

    @cached_property
    def prepared_traces(self) -> tuple[Stage, ...]:
        """Return the traces of `windows` with their rules and kernels, in the same order."""
        return tuple(self._stage(trace) for trace in self.windows.traces)

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=1 + self.form.candidates,
            bins=len(self.system.devices),
            variants=1,
            slot_features=len(observation.slot_features(self.form.mode)),
            bin_features=len(observation.BIN_FEATURES),
            context=len(observation.CONTEXT),
            placement_features=len(observation.PLACEMENT_FEATURES),
        )

    @property
    def feature_names(self) -> FeatureNames:
        placements: tuple[str, ...] = observation.PLACEMENT_FEATURES
        if self.mode == "admission":
            placements = ("always 0 in mode `admission`",) * len(placements)
        slots = observation.slot_features(self.form.mode)
        return FeatureNames(slots, observation.BIN_FEATURES, observation.CONTEXT, placements)

    @property
    def noop_action(self) -> tuple[int, int]:
        """Return the action that serves the next request, from the slowest device if there is a choice."""
        return 0, len(self.system.devices) - 1

    @property
    def slots_persist(self) -> bool:
        return False

    @property
    def agent_slots(self) -> dict[str, tuple[int, ...]]:
        """Return agent -> its slots: Harmonia's two agents, in the joint mode. Migrations come before the request."""
        slots = tuple(range(self.sizes.slots))
        return {"migration": slots[1:], "placement": slots[:1]} if self.mode == "joint" else {}

    @cached_property
    def max_steps(self) -> int:
        return self._steps_of(self.windows.longest)

    def steps_left(self, state: Episode, b: int) -> int:
        return int(state.progress.steps_left[b])

    def snapshot(self, instance: Window, state: Episode, b: int) -> Window:
        saved = {name: array[b].copy() for name, array in named_arrays(state)}
        return replace(instance, saved=saved)

    def resample_future(self, instance: Window, rng: np.random.Generator) -> Window:
        """Return the window with the requests of its second half shuffled."""
        return shuffled(instance, rng)

    def overlap(self, one: Window, other: Window) -> bool:
        """Return whether the windows share a request."""
        return share_requests(one, other)

    def for_instances(self, instances: Sequence[Window]) -> "Storage":
        return replace(self, source=FixedWindows(tuple(instances)))

    def instance_set(self, name: str) -> Iterator[tuple[str, Window]]:
        return instance_set(self, name)

    def allocate_state(self, n: int) -> Episode:
        return self._empty(n, max(len(stage.requests.address) for stage in self.prepared_traces))

    sampling_params = ("source",)

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows.sample_instance(rng)

    def reset_row(self, state: Episode, b: int, instance: Window) -> None:
        which = self._which(instance.trace)
        x, rules, form, warm_rules, step = self.prepared_traces[which]
        if instance.saved is not None:
            _load_row(state, b, instance.saved)
            state.progress.trace_index[b] = which
            observation.describe_again(x, rules, form, state, b)
            return
        state.progress.trace_index[b] = which
        steps, nothing = self._steps_of(len(instance)), _no_actions(len(state.progress.begin))
        reset_state(rules, state.model, b, instance.begin - instance.warm)
        reset_reuse_counts(state.reuse, b)
        episode.open_window(x, warm_rules, form, state, b, instance.begin, 1)
        step(x, warm_rules, form, state, *nothing, b, b + 1, instance.warm)
        episode.open_window(x, rules, form, state, b, instance.end, steps + 1)
        step(x, rules, form, state, *nothing, b, b + 1, 0)

    def step(self, state: Episode, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        for stage, begin, end in (
            self._runs(state, lo, hi) if len(self.prepared_traces) > 1 else ((self.prepared_traces[0], lo, hi),)
        ):
            stage.step(stage.requests, stage.rules, stage.form, state, actions, out, begin, end, -1)

    def observe(self, state: Episode, out: Observation, lo: int, hi: int) -> None:
        # The first fields of `Seen` are those of an observation.
        if hi - lo == len(out.slots) == len(state.obs.slots):  # all rows: slices take twice as long
            for array, kept in zip(out, state.obs, strict=False):
                array[...] = kept
            return
        for array, kept in zip(out, state.obs, strict=False):
            array[lo:hi] = kept[lo:hi]

    def placement_mask(self, state: Episode, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        _take(state.obs.legal, slots, out, lo, hi)

    def placement_features(self, state: Episode, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        _take(state.obs.placements, slots, out, lo, hi)

    def cost(self, state: Episode, b: int) -> float:
        latency: float = state.model.latency.item(b) + state.progress.rest.item(b)
        return latency / float(state.model.fast_only_latency.item(b) + state.progress.rest_baseline.item(b))

    def metrics(self, state: Episode, b: int) -> dict[str, float]:
        """Return metrics of the requests served so far, except for the objective, which covers the whole window."""
        s = state.model
        latency, baseline = s.latency.item(b), s.fast_only_latency.item(b)
        return {
            "objective": (latency + state.progress.rest.item(b)) / (baseline + state.progress.rest_baseline.item(b)),
            "mean_latency_us": latency / (s.served.item(b) or 1),
            "normalised": latency / (baseline or 1.0),
            "promoted": float(s.promoted.item(b)),
            "demoted": float(s.demoted.item(b)),
            "on_fastest": s.fast_pages.item(b) / (s.pages_served.item(b) or 1),
            "illegal": float(s.n_illegal.item(b)),
        }

    def check(self, state: Episode, b: int) -> None:
        x, rules, form, _, _ = self.prepared_traces[int(state.progress.trace_index[b])]
        s = state.model
        resource_state.check(s.alloc, b)
        limit = rules.max_write_rate * (s.clock[b] + WEAR_CREDIT_US)
        _expect(bool((s.written[b, :-1] <= limit[:-1] + 1e-9).all()), b, "no device is written beyond its endurance")
        allowed = (
            rules.max_migration_rate * current_time(rules, s, b)
            if math.isfinite(rules.max_migration_rate)
            else math.inf
        )
        _expect(s.migrated[b] <= allowed + 1e-9, b, "migration keeps to its bandwidth")
        _expect(
            s.served[b] == s.next_request[b] - state.progress.begin[b],
            b,
            "`served` counts the requests since the window began",
        )
        served = slice(int(state.progress.begin[b]), int(s.next_request[b]))
        _expect(s.pages_served[b] == x.n_pages[served].sum(), b, "`pages` counts the pages of the requests served")
        fast = idle_latency_us(x, rules.timing, 0)[served].sum()
        _expect(bool(np.isclose(fast, s.fast_only_latency[b])), b, "`baseline` is what the fastest device would take")
        observation.check(x, rules, form, state, b)

    def render_text(self, state: Episode, b: int) -> str:
        return render.render_text(self.system, self._trace_name(state, b), state, b)

    def render_figure(self, state: Episode, b: int) -> Any:
        return render.render_figure(self.system, self._trace_name(state, b), state, b)

    def _trace_name(self, state: Episode, b: int) -> str:
        return self.windows.traces[int(state.progress.trace_index[b])].name

    def _steps_of(self, requests: int) -> int:
        """Return the largest number of steps of an episode with this many requests."""
        rounds = math.ceil(requests / self.stride)
        turns = rounds if self.mode == "migration" else requests
        return turns + rounds * self.form.candidates

    def _which(self, trace: Trace) -> int:
        for i, known in enumerate(self.windows.traces):
            if known is trace:
                return i
        raise ValueError(f"Expected a window of {self._names()}, got one of {trace.name}: see `for_instances`.")

    def _names(self) -> str:
        return ", ".join(trace.name for trace in self.windows.traces)

    def _runs(self, state: Episode, lo: int, hi: int) -> Iterator[tuple[Stage, int, int]]:
        """Yield ranges of consecutive rows on the same trace."""
        for which, rows in itertools.groupby(range(lo, hi), key=state.progress.trace_index.item):
            found = list(rows)
            yield self.prepared_traces[which], found[0], found[-1] + 1

    def _empty(self, n: int, pages: int) -> Episode:
        slots, devices = self.sizes.slots, self.sizes.bins
        window = allocate_arrays(episode.Progress, B=n, C=slots - 1, PARTS=episode.PARTS)
        window.candidates[:] = resource_state.NO_ITEM
        seen = observation.empty_seen(n, slots, devices, self.form.mode)
        reuse = allocate_reuse_counts(n, pages if self.mode == "admission" else 0)
        return Episode(empty_state(n, pages, devices), window, seen, reuse)

    def _stage(self, trace: Trace) -> Stage:
        rules = self.system.rules(trace)
        warm_rules = rules._replace(
            accounting=FREE, open_loop=False, max_write_rate=np.full_like(rules.max_write_rate, np.inf)
        )
        slowest, fastest = episode.times_at_rest(trace.requests, rules)
        next_use = admission.next_uses(trace) if self.reward == "hindsight" else self.form.next_use
        form = self.form._replace(slowest=slowest, fastest=fastest, next_use=next_use)
        kernel = observation.STEPS[self.form.mode]
        step = direct(kernel, trace.requests, rules, form, self._empty(1, 1), *_no_actions(1), 0, 1, -1)
        return Stage(trace.requests, rules, form, warm_rules, step)


def _no_actions(rows: int) -> tuple[IntArray, Outcome]:
    """Return empty actions and outcomes for this many rows."""
    return np.zeros((rows, 2), np.int32), Outcome(np.zeros(rows, np.float32), *np.zeros((3, rows), np.bool_))


def _take(kept: Array, slots: IntArray, out: Array, lo: int, hi: int) -> None:
    """Copy the stored values of the chosen slots into rows lo..hi; slots that do not exist get zeros."""
    if hi - lo == 1 and 0 <= (slot := slots.item(lo)) < kept.shape[1]:  # fast path of a single environment
        out[lo] = kept[lo, slot]
        return
    chosen = slots[lo:hi]
    exists = (chosen >= 0) & (chosen < kept.shape[1])
    out[lo:hi] = kept[np.arange(lo, hi), np.where(exists, chosen, 0)]
    out[lo:hi][~exists] = 0


def _load_row(state: Episode, b: int, saved: Mapping[str, Array]) -> None:
    """Copy saved arrays into row b, up to the smaller of the two sizes; pages beyond it do not exist."""
    for name, array in named_arrays(state):
        value = saved[name]
        both = tuple(slice(min(sizes)) for sizes in zip(array.shape[1:], value.shape, strict=True))
        row: Any = array[b : b + 1]
        row[(0, *both)] = value[both]


def _expect(holds: Any, b: int, what: str) -> None:
    if not holds:
        raise ValueError(f"Row {b} is inconsistent: expected that {what}.")
