"""Hybrid storage as a `Problem`: its parameters, and the methods that connect the other modules."""

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation, Outcome, Problem, Sizes
from allocenv.core.arrays import allocate_arrays, named_arrays
from allocenv.core.instance_sets import TEST, VALIDATION, unknown_set
from allocenv.core.types import Array
from allocenv.jit import direct
from allocenv.problems.storage.activity import allocate_activity
from allocenv.problems.storage.dynamics import open_window
from allocenv.problems.storage.episode import (
    REQUEST_SLOT,
    Episode,
    EpisodeParams,
    ObservationBuffers,
    Progress,
    slow_only_latency_us,
)
from allocenv.problems.storage.instances.sets import (
    INSTANCE_SETS,
    FirstHalves,
    FixedWindows,
    Window,
    WindowSource,
    replay_of,
    synthetic_traces,
    windows_overlap,
    with_other_future,
)
from allocenv.problems.storage.instances.sources import TraceOptions
from allocenv.problems.storage.invariants import check_episode
from allocenv.problems.storage.modes import admission, joint, migration
from allocenv.problems.storage.modes.mode import StepKernel
from allocenv.problems.storage.render import render_figure, render_text
from allocenv.problems.storage.reward import LATENCY, RELATIVE, REWARDS
from allocenv.problems.storage.simulator.admission import next_uses
from allocenv.problems.storage.simulator.devices import find_devices, idle_latency_us
from allocenv.problems.storage.simulator.guard import UNGUARDED, allocate_guard
from allocenv.problems.storage.simulator.idle import TUNED_SETTINGS, with_room_to_read_ahead
from allocenv.problems.storage.simulator.metrics import N_LEVELS, N_SEGMENTS, measured_metrics
from allocenv.problems.storage.simulator.reuse import allocate_reuse_counts, reset_reuse_counts
from allocenv.problems.storage.simulator.state import empty_state, reset_state
from allocenv.problems.storage.simulator.system import FREE, Rules, System, parse_capacities
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError

if TYPE_CHECKING:
    from matplotlib.figure import Figure

MODES = {"admission": admission.MODE, "migration": migration.MODE, "joint": joint.MODE}
DEFAULT_TRACE = "prxy_1"
PARAMETER_RANGES = {"episode": (1, 10**9), "stride": (1, 10**9), "warm": (0, 10**9), "reserve": (0, 1)}

# The defaults of the parameters that depend on whether the mode uses idle time
DEFAULTS = {"accounting": "charged", "loop": "closed", "wear_price": 0.0}
IDLE_DEFAULTS = {"accounting": "background", "loop": "open", "wear_price": 2.0}


class Setup(NamedTuple):
    """A trace on a system, with everything that is needed to step episodes on it."""

    trace: Trace  # with room to read ahead, if the mode needs that
    system: System
    rules: Rules
    params: EpisodeParams


@dataclass(frozen=True)
class Storage(Problem[Episode, Window]):
    """Hybrid storage: choose the device that serves each request, and the pages that move between devices.

    Action: in the default mode, `admission`, the device to which the next request's pages move. The last device
        leaves them where they are. An illegal action serves nothing, takes a step and is penalised.

        In mode `migration` (`allocenv/StorageMigration-v1`), the action selects how much to read ahead and what to
        admit during the next `stride` requests, while demotion in idle time keeps space free. In mode `joint`
        (`allocenv/StorageJoint-v1`), it is a device for the next request and a use for the idle time after it.

    Observation: the slot is the next request, and bins are the devices, fastest first. Expected uses and gains are
        estimated online from the earlier requests. For the other modes, see `problem.feature_names`.

    Rewards: minus the latency and the price of the wear, or a reward that is easier to learn from: see the argument
        `reward`. All are defined in `reward.py`.

    Start: a window of a trace. In mode `admission`, LRU has served the `warm` requests before it. Validation and
        evaluation instead replay a trace from its start, and measure the second half.

    End: truncated once all requests of the window are served.

    Args:
        mode: `admission`, `migration` or `joint`; see `modes/`.
        source: comma-separated trace files or names from `allocenv list storage`, a `Trace`, or a `WindowSource`.
            Training uses the first half of a trace, and the instance set `test` measures the second. Without a
            source, episodes use a synthetic trace like prxy_1, and `test` holds other synthetic traces.
        devices: the device names, fastest first, such as `H,M` or `H,M,L`; see `devices.py`.
        shares: the capacity of each device but the last: fractions of the trace's pages, or text such as `64GiB`.
        accounting: who waits for page moves: the request that causes them (`charged`), later requests (`background`),
            or none (`free`). The default is `charged` in mode `admission`, and `background` otherwise.
        loop: `closed` for one request at a time, or `open` for requests that arrive at their timestamps. The default
            is `closed` in mode `admission`. The other modes need `open`.
        wear_price: the cost of writing to the fastest device, in microseconds per KiB. The default is 0 in mode
            `admission`, and 2 otherwise.
        guard: whether replays stop an agent from being more than 2 % slower than the slowest device alone; see
            `guard.py`. Training windows are never guarded, so that an agent sees what its mistakes cost.
        reserve: the fraction of each device but the last that demotion in idle time keeps free.
        stride: the number of requests in a step of mode `migration`.
        reward: `latency` is minus the cost that an action adds, in units of a random page read on the slowest device
            (in mode `migration`, divided by `stride`). `hindsight`, for modes `admission` and `joint`, is what a
            decision will gain on the later requests of the trace; each decision then stands alone (gamma 0).
            `relative`, for mode `migration`, is what a step saves against the rule `idle_migration`.
        episode: the number of requests in a training window. A validation replay has up to ten times as many.
        warm: in mode `admission`, the number of requests before the window that LRU serves first, in no time.
        other_slow_devices: devices that take the place of the last one in some training and validation episodes.
        max_requests: the number of requests to read from each trace; None for all.
        format: the format of the trace files; None to detect it.
        columns: the columns of text files in any other format, such as `time:s,op,offset:512,size`.
        skip_bad: whether to skip invalid lines or records in the trace files.
        sort: whether to sort their requests by time.

    The objective is the mean latency plus the price of the wear, relative to the latency of Fast-Only, a fastest
    device of unlimited capacity (Sibyl's main metric). Requests that have not been served count as served by the
    slowest device.

    Source: Singh et al., "Sibyl", ISCA 2022; "Harmonia", arXiv 2503.20507.
    """

    may_stop = True
    instances_share_data = True
    has_snapshot = True
    sampling_params = ("source",)
    interface_params = ("mode",)

    mode: str = "admission"
    source: str | Trace | WindowSource | None = None
    devices: str = "H&M"
    shares: tuple[float, ...] | float | str | None = None
    accounting: str | None = None
    loop: str | None = None
    wear_price: float | None = None
    guard: bool = True
    reserve: float = TUNED_SETTINGS.reserve
    stride: int = 50
    reward: str = "latency"
    episode: int = 1000
    warm: int = 1000
    other_slow_devices: tuple[str, ...] = ()
    max_requests: int | None = None
    format: str | None = None
    columns: str | None = None
    skip_bad: bool = False
    sort: bool = False

    def __post_init__(self) -> None:
        if self.mode not in MODES:
            raise UserError(f"Expected mode among {', '.join(MODES)}, got {self.mode!r}.")
        if self.reward not in REWARDS:
            raise UserError(f"Expected reward among {', '.join(REWARDS)}, got {self.reward!r}.")

        for name, (low, high) in PARAMETER_RANGES.items():
            value = getattr(self, name)
            if not low <= value <= high:
                raise UserError(f"Expected {name} from {low} to {high}, got {value}.")
        if self.max_requests is not None and self.max_requests < 1:
            raise UserError(f"Expected max_requests of at least 1, got {self.max_requests}.")

        # The defaults are stored, so that a copy in another mode keeps the same rules and the same objective.
        for name, value in (IDLE_DEFAULTS if self.uses_idle_time else DEFAULTS).items():
            if getattr(self, name) is None:
                object.__setattr__(self, name, value)

        _ = self.systems  # validates the remaining parameters
        if self.uses_idle_time and self.loop != "open":
            raise UserError(f"Expected loop=open for mode `{self.mode}`: in a closed loop, idle time is unknown.")

    @classmethod
    def on(cls, *windows: Window, **params: Any) -> "Storage":
        """Return a problem whose episodes start from these windows."""
        return cls(source=FixedWindows(windows), **params)

    @property
    def uses_idle_time(self) -> bool:
        """Whether the mode migrates pages in idle time."""
        return MODES[self.mode].uses_idle_time

    @cached_property
    def system(self) -> System:
        """The devices and the rules of the simulation."""
        shares = self.shares
        if isinstance(shares, str | float | int):
            shares = parse_capacities(str(shares), "shares")

        return System.from_names(
            self.devices, shares, accounting=self.accounting, loop=self.loop, wear_price=self.wear_price
        )

    @cached_property
    def systems(self) -> tuple[System, ...]:
        """`system`, followed by one for each of the `other_slow_devices`."""
        faster_devices = self.system.devices[:-1]
        slow_devices = [find_devices(f"H,{name}")[-1] for name in self.other_slow_devices]
        return (self.system, *(replace(self.system, devices=(*faster_devices, slow)) for slow in slow_devices))

    @cached_property
    def windows(self) -> WindowSource:
        """The source of the episodes' windows. The first access loads the traces."""
        groups: tuple[tuple[Trace, ...], ...]
        if self.source is None:
            groups = (self._read(DEFAULT_TRACE),)
        elif isinstance(self.source, str):
            groups = tuple(self._read(name.strip()) for name in self.source.split(","))
        elif isinstance(self.source, Trace):
            groups = ((self.source,),)
        else:
            return self.source
        return FirstHalves(groups, self.episode, self.warm, len(self.systems))

    @cached_property
    def setups(self) -> tuple[Setup, ...]:
        """Each trace of `windows` on each of the `systems`."""
        return tuple(self._set_up(trace, system) for trace in self.windows.traces for system in self.systems)

    # Sizes and features

    @cached_property
    def sizes(self) -> Sizes:
        features = self.feature_names
        return Sizes(
            slots=1,
            bins=1 if self.mode == "migration" else len(self.system.devices),
            variants=MODES[self.mode].n_variants,
            slot_features=len(features.slots),
            bin_features=len(features.bins),
            context=len(features.context),
            placement_features=len(features.placements),
        )

    @cached_property
    def max_steps(self) -> int:
        return self._steps_for(self.windows.max_length)

    @property
    def feature_names(self) -> FeatureNames:
        return MODES[self.mode].features

    @property
    def noop_action(self) -> tuple[int, int]:
        """The action that serves the next requests without admitting them or reading ahead."""
        return REQUEST_SLOT, self.sizes.placements - 1

    @property
    def agent_names(self) -> tuple[str, str] | None:
        """Harmonia's two agents, in mode `joint`."""
        return ("placement", "migration") if self.mode == "joint" else None

    # Instances

    def sample_instance(self, rng: np.random.Generator) -> Window:
        return self.windows.sample_instance(rng)

    def validation_instances(self, n_instances: int) -> list[Window]:
        return list(self.windows.validation_windows()[:n_instances])

    def for_instances(self, instances: Sequence[Window]) -> "Storage":
        return replace(self, source=FixedWindows(tuple(instances)))

    def instance_set(self, name: str) -> Iterator[tuple[str, Window]]:
        if name not in INSTANCE_SETS:
            raise unknown_set(name, INSTANCE_SETS)
        if name == VALIDATION and self.source is not None:
            yield from super().instance_set(name)
            return

        for trace in self._traces_of(name):
            self.system.rules(trace)  # fails now, rather than once for each method, if the trace has no clock
            yield trace.name, replay_of(trace)

    def snapshot(self, instance: Window, state: Episode, row: int) -> Window:
        saved_arrays = {name: array[row].copy() for name, array in named_arrays(state)}
        return replace(instance, saved=saved_arrays)

    def resample_future(self, instance: Window, rng: np.random.Generator) -> Window:
        return with_other_future(instance, rng)

    def overlap(self, first: Window, second: Window) -> bool:
        return windows_overlap(first, second)

    # Dynamics

    def allocate_state(self, n_rows: int) -> Episode:
        return self._allocate(n_rows, max(setup.trace.n_pages for setup in self.setups))

    def reset_row(self, state: Episode, row: int, instance: Window) -> None:
        setup_index = self._setup_index(instance)
        if instance.saved is not None:
            _load_row(state, row, instance.saved)
            state.progress.setup_index[row] = setup_index
            return

        progress = state.progress
        progress.setup_index[row] = setup_index
        progress.reward[row] = LATENCY if instance.is_replay else self._training_reward()
        trace, _, rules, params = self.setups[setup_index]

        if progress.reward[row] == RELATIVE:
            self._begin_episode(state, row, instance)
            rule_costs = progress.rule_cost[row, : progress.steps_left[row]]
            migration.measure_rule(trace.requests, rules, params, state, row, rule_costs)
            progress.mean_rule_cost[row] = rule_costs.mean()

        self._begin_episode(state, row, instance)
        MODES[self.mode].start(trace.requests, rules, params, state, row)

    def step(self, state: Episode, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        # One call steps consecutive rows with the same setup.
        for setup_index, group in itertools.groupby(range(lo, hi), key=state.progress.setup_index.item):
            rows = list(group)
            trace, _, rules, params = self.setups[setup_index]
            self._step_kernel(trace.requests, rules, params, state, actions, out, rows[0], rows[-1] + 1)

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
        out[lo:hi] = state.obs.legal[lo:hi] & (slots[lo:hi, None] == REQUEST_SLOT)

    def placement_features(self, state: Episode, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        out[lo:hi] = state.obs.placements[lo:hi]

    def check(self, state: Episode, row: int) -> None:
        setup = self.setup_of(state, row)
        check_episode(setup.trace.requests, setup.rules, state, row)

    def setup_of(self, state: Episode, row: int) -> Setup:
        """Return the trace and the system of a row."""
        return self.setups[state.progress.setup_index.item(row)]

    # Results

    @property
    def minimises(self) -> str:
        return "(mean latency + wear) / Fast-Only" if self.wear_price else "mean latency / Fast-Only"

    def cost(self, state: Episode, row: int) -> float:
        model = state.model
        progress = state.progress
        cost_us: float = progress.remaining_slow_only_us.item(row)
        fast_only_us: float = progress.remaining_fast_only_us.item(row)

        if model.next_request.item(row) >= progress.measure_from.item(row):
            cost_us += model.latency.item(row) + self.setup_of(state, row).rules.wear_us * _pages_written(state, row)
            fast_only_us += model.fast_only_latency.item(row)
        return cost_us / fast_only_us

    def metrics(self, state: Episode, row: int) -> dict[str, float]:
        """Return the objective, which covers the whole window, and metrics of the requests served so far."""
        trace, _, rules, _ = self.setup_of(state, row)
        latency_counts = state.progress.latency_counts[row]
        metrics = measured_metrics(trace, rules, state.model, row, _pages_written(state, row), latency_counts)
        return metrics | {"objective": self.cost(state, row)}

    def render_text(self, state: Episode, row: int) -> str:
        setup = self.setup_of(state, row)
        return render_text(setup.system, setup.trace.name, state, row)

    def render_figure(self, state: Episode, row: int) -> "Figure":
        setup = self.setup_of(state, row)
        return render_figure(setup.system, setup.trace.name, state, row)

    # Helpers

    @cached_property
    def _step_kernel(self) -> StepKernel:
        """The mode's compiled step. `direct` needs only the types of the arguments."""
        trace, _, rules, params = self.setups[0]
        example_state = self._allocate(n_rows=1, n_pages=1)
        actions = np.zeros((1, 2), np.int32)
        return direct(
            MODES[self.mode].step, trace.requests, rules, params, example_state, actions, Outcome.zeros(1), 0, 1
        )

    def _read(self, name: str) -> tuple[Trace, ...]:
        return TraceOptions(name, self.format, self.max_requests, self.skip_bad, self.sort, self.columns).read_group()

    def _traces_of(self, set_name: str) -> Iterable[Trace]:
        if set_name not in (TEST, VALIDATION):
            return self._read(set_name)
        if self.source is not None:
            return self.windows.test_traces()
        return (trace.head(self.max_requests) if self.max_requests else trace for trace in synthetic_traces(set_name))

    def _steps_for(self, n_requests: int) -> int:
        return math.ceil(n_requests / self.stride) if self.mode == "migration" else n_requests

    def _training_reward(self) -> int:
        """Return the index of the reward. It is checked only now, because an evaluation may change the mode."""
        rewards = MODES[self.mode].rewards
        if self.reward not in rewards:
            raise UserError(f"Expected reward among {', '.join(rewards)} for mode `{self.mode}`, got {self.reward!r}.")
        return REWARDS.index(self.reward)

    def _setup_index(self, window: Window) -> int:
        traces = self.windows.traces
        if window.trace not in traces:  # traces compare by identity
            names = ", ".join(known_trace.name for known_trace in traces)
            raise UserError(f"Expected a window of {names}, got one of {window.trace.name}: see `for_instances`.")
        return traces.index(window.trace) * len(self.systems) + window.system

    def _set_up(self, trace: Trace, system: System) -> Setup:
        system.rules(trace)  # a trace without a clock fails before any work is done on it
        if self.uses_idle_time:
            trace = with_room_to_read_ahead(trace)

        rules = system.rules(trace)
        params = EpisodeParams(
            stride=self.stride,
            reserve=float(self.reserve),
            slow_read_us=float(system.devices[-1].random_read_us),
            slow_only_us=slow_only_latency_us(trace.requests, rules),
            fast_only_us=idle_latency_us(trace.requests, rules.timing, device=0),
            next_use=next_uses(trace) if self.reward == "hindsight" else np.zeros(0, np.int64),
        )
        return Setup(trace, system, rules, params)

    def _allocate(self, n_rows: int, n_pages: int) -> Episode:
        sizes = self.sizes
        n_rule_steps = self.max_steps if self.reward == "relative" else 0
        obs = allocate_arrays(
            ObservationBuffers,
            B=n_rows,
            N=sizes.bins,
            L=sizes.placements,
            F=sizes.slot_features,
            G=sizes.bin_features,
            H=sizes.context,
            P=sizes.placement_features,
        )
        obs.slot_mask[:] = True

        return Episode(
            model=empty_state(n_rows, n_pages, len(self.system.devices)),
            progress=allocate_arrays(Progress, B=n_rows, STEPS=n_rule_steps, SEGMENTS=N_SEGMENTS, LEVELS=N_LEVELS),
            obs=obs,
            guard=allocate_guard(n_rows),
            reuse=allocate_reuse_counts(n_rows, 0 if self.mode == "migration" else n_pages),
            activity=allocate_activity(n_rows),
        )

    def _begin_episode(self, state: Episode, row: int, window: Window) -> None:
        """Put a row at the start of the window, after the warm-up."""
        trace, _, rules, params = self.setup_of(state, row)
        n_warmup = 0 if self.uses_idle_time else window.warm

        reset_state(rules, state.model, row, window.begin - n_warmup)
        reset_reuse_counts(state.reuse, row)
        for array in state.activity:
            array[row] = 0

        if n_warmup > 0:
            free_rules = rules._replace(accounting=FREE, open_loop=False)
            state.guard.period_end[row] = UNGUARDED
            admission.warm_up(trace.requests, free_rules, state.model, state.guard, state.reuse, row, n_warmup)

        open_window(trace.requests, rules, params, state, row, window, is_guarded=self.guard and window.is_replay)
        state.progress.steps_left[row] = self._steps_for(len(window))


def _pages_written(state: Episode, row: int) -> int:
    """Return the number of pages written to the fastest device since the measurement began."""
    return int(state.model.pages_written.item(row, 0) - state.progress.written_before.item(row))


def _load_row(state: Episode, row: int, saved: Mapping[str, Array]) -> None:
    """Copy a snapshot into a row. The page axes may differ in length, but the shorter one covers all pages in use."""
    for name, array in named_arrays(state):
        value = saved[name]
        common_slices = tuple(slice(min(lengths)) for lengths in zip(array.shape[1:], value.shape, strict=True))
        index: tuple[int | slice, ...] = (row, *common_slices)
        array[index] = value[common_slices]
