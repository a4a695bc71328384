"""`allocenv evaluate storage --trace`: compares policies by replaying a whole trace."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from allocenv.core.comparison import Comparison, MethodSpec, Picture, Progress, Run, leaders
from allocenv.core.results import Column, Results, Row
from allocenv.problems.storage.charts import FAST_ONLY, curve_positions, moving_mean, plot_latency, plot_size_curves
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.export.policy import ExportedReplayer, load_policy
from allocenv.problems.storage.simulation import MIN_RELIABLE_REQUESTS, Simulation, Summary
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.system import ACCOUNTING_DESCRIPTIONS, System
from allocenv.problems.storage.trace import Trace
from allocenv.utils.hashing import checksum, fingerprint
from allocenv.utils.spelling import parse_names

SECOND_HALF = "second-half"
PARTS = (SECOND_HALF, "whole")  # the parts of a trace on which policies can be measured
SIZE_CURVE_FRACTIONS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5)  # fast device capacities, relative to the trace's pages
ALWAYS_PLOTTED = ("slow_only", "lru", "lru_p05")
MAX_LOAD = 1.05  # maximum device utilisation; slightly above 1 to allow for work still queued at the end
COMPILE_REQUESTS = 2500  # more than two epochs of the epoch-based policies, so that all their kernels run

LATENCY_COLUMNS = (
    Column("mean latency µs", "mean", 2),
    Column("/ Fast-Only", "normalised", 3, brief=False),
)
DETAIL_COLUMNS = (
    Column("p99 µs", "p99", interval=False),
    Column("pages on fast %", "on_fastest", scale=100, interval=False),
    Column("pages moved", "moved", 0, interval=False),
    Column("µs to decide", "decision_us", 2, interval=False),
)


def choose_policies(names: str, part: str = SECOND_HALF) -> dict[str, MethodSpec]:
    """Return policies by name.

    Args:
        names: comma-separated keys of `POLICIES` or exported `.json` files. `all` stands for every policy that
            can be evaluated on the part.
        part: the part of the trace to measure; one of `PARTS`.

    Raises:
        ValueError: a name or the part is unknown, or a policy was trained on the part.
        InputError: a file is not an exported policy.
    """
    if part not in PARTS:
        raise ValueError(f"--part: expected one of {', '.join(PARTS)}, got {part!r}.")

    available_policies = dict(POLICIES)
    for name in map(str.strip, names.split(",")):
        if _is_exported(name):
            available_policies[name] = _load_exported(name)

    policies = {}
    for name in parse_names(names, available_policies, "--policies"):
        if part == SECOND_HALF or not available_policies[name].trained_before:
            policies[name] = available_policies[name]
        elif names.strip() != "all":
            raise ValueError(
                f"--part: expected {SECOND_HALF} for {name}, which is trained on the first half; got {part}."
            )
    return policies


def compare_policies(
    trace: Trace,
    system: System,
    policies: Mapping[str, MethodSpec],
    part: str = SECOND_HALF,
    with_sizes: bool = False,
    source: Mapping[str, object] | None = None,
) -> Comparison:
    """Set up a comparison of policies. Each policy serves the whole trace and may learn throughout.

    Args:
        trace: the requests.
        system: the devices and the rules of the simulation.
        policies: the policies to compare, as returned by `choose_policies`.
        part: the part of the trace to measure; one of `PARTS`.
        with_sizes: whether to also measure the latency at each fast device capacity in `SIZE_CURVE_FRACTIONS`. The
            other devices keep their sizes.
        source: how the trace was read, to be stored with the results.

    Raises:
        ValueError: the loop is open, but the trace has no clock.
    """
    benchmark = _TraceBenchmark(trace, system, policies, part, SIZE_CURVE_FRACTIONS if with_sizes else ())
    return Comparison(
        results=benchmark.empty_results(source or {}),
        run=benchmark.run,
        draw=benchmark.draw,
        prepare=benchmark.compile,
        warn=_overload_warnings,
    )


@dataclass(frozen=True)
class _TraceBenchmark:
    """The steps of a `Comparison` on one trace."""

    trace: Trace
    system: System
    policies: Mapping[str, MethodSpec]
    part: str
    size_fractions: tuple[float, ...]  # empty without a size curve

    @property
    def first_measured(self) -> int:
        return len(self.trace) // 2 if self.part == SECOND_HALF else 0

    @property
    def n_measured(self) -> int:
        return len(self.trace) - self.first_measured

    def empty_results(self, source: Mapping[str, object]) -> Results:
        trace = self.trace
        system = self.system
        details = {
            "requests": len(trace),
            "pages": trace.n_pages,
            "page_bytes": trace.page_bytes,
            "part": self.part,
            "devices": [device.name for device in system.devices],
            "fast_shares": list(system.shares),
            "capacity_pages": system.rules(trace).capacity.tolist(),
            "accounting": system.accounting,
            "loop": system.loop,
            "budget_mb_s": system.budget_mb_s,
            "endurance": system.endurance,
            "source": dict(source),
            "exported": {name: checksum(Path(name)) for name in self.policies if _is_exported(name)},
        }

        part_name = "the whole trace" if self.first_measured == 0 else "the second half"
        return Results(
            problem="storage",
            instances=f"{trace.name}: {self.n_measured:,} requests ({part_name}), {system.description}",
            objective="mean latency in microseconds, lower is better",
            rows=(),
            kinds={name: policy.kind(name) for name, policy in self.policies.items()},
            fingerprints={trace.name: fingerprint(trace.requests)},
            details=details,
            columns=self._columns(),
            note=self._note(),
        )

    def compile(self, name: str) -> None:
        """Run a policy on a few requests, which compiles its kernels."""
        short_trace = self.trace.part(0, COMPILE_REQUESTS)
        policy = self.policies[name].make(short_trace, self.system, 0)
        Simulation(short_trace, self.system).run(policy)

    def run(self, name: str, seed: int, progress: Progress) -> Run:
        simulation = self._simulate(name, self.system, seed, progress)
        summary = simulation.summary()
        metrics = _flat_metrics(summary)

        for fraction in self.size_fractions:
            resized_system = replace(self.system, shares=(fraction, *self.system.shares[1:]))
            metrics[_size_metric(fraction)] = self._simulate(name, resized_system, seed, progress).summary().normalised

        curve = moving_mean(simulation.latency[self.first_measured :])
        return Run(summary.mean, summary.requests, metrics, curves={"latency_us": curve.tolist()})

    def draw(self, results: Results) -> dict[str, Picture]:
        names = leaders(results, ALWAYS_PLOTTED)
        pictures = {"latency.png": self._latency_picture(results, names)}
        if self.size_fractions:
            pictures["sizes.png"] = self._size_picture(results, names)
        return pictures

    def _simulate(self, name: str, system: System, seed: int, progress: Progress) -> Simulation:
        simulation = Simulation(self.trace, system, seed)
        policy = self.policies[name].make(self.trace, system, seed)

        def report_progress(chunk_size: int) -> None:
            progress(simulation.next_request / len(self.trace))

        simulation.run(policy, self.first_measured, report_progress)
        simulation.measure_from_here()
        simulation.run(policy, progress_fn=report_progress)
        return simulation

    def _columns(self) -> tuple[Column, ...]:
        if not self.size_fractions:
            return (*LATENCY_COLUMNS, *DETAIL_COLUMNS)

        # In the brief table, the sizes take the place of the details.
        sizes = [
            Column(f"{100 * fraction:g} %", _size_metric(fraction), 2, interval=False)
            for fraction in self.size_fractions
        ]
        details = [replace(column, brief=False) for column in DETAIL_COLUMNS]
        return (*LATENCY_COLUMNS, *sizes, *details)

    def _note(self) -> str:
        system = self.system
        sentences = [f"Moves {system.accounting}: {ACCOUNTING_DESCRIPTIONS[system.accounting]}."]
        if self.size_fractions:
            sentences.append(
                f"Columns in %: latency / Fast-Only if {system.devices[0].name} holds that share of the pages."
            )
        if len(self.trace) < MIN_RELIABLE_REQUESTS:
            sentences.append(f"Caution: {len(self.trace):,} requests are too few for reliable results.")
        if seeks := system.describe_seeks(self.trace):
            sentences.append(seeks)
        return " ".join(sentences)

    def _latency_picture(self, results: Results, names: Sequence[str]) -> Picture:
        stored_curves = {row.method: row.curves["latency_us"] for row in results.rows if row.curves}
        curves = {name: np.array(stored_curves[name]) for name in names}

        fast_only = idle_latency_us(self.trace.requests, self.system.rules(self.trace).timing, 0)
        curves[FAST_ONLY] = moving_mean(fast_only[self.first_measured :])

        positions = self.first_measured + curve_positions(self.n_measured)
        caption = f"Latency over the trace, {len(names)} of {len(results.kinds)} policies"
        return Picture(caption, plot_latency(curves, positions, title=results.instances))

    def _size_picture(self, results: Results, names: Sequence[str]) -> Picture:
        metric_names = [_size_metric(fraction) for fraction in self.size_fractions]
        curves = {}
        for name in names:
            seed_rows = [row for row in results.rows if row.method == name]
            curves[name] = np.array([np.mean([row.metrics[metric] for row in seed_rows]) for metric in metric_names])
        curves[FAST_ONLY] = np.ones(len(self.size_fractions))

        title = f"{self.trace.name}, moves {self.system.accounting}, {self.system.loop} loop"
        caption = "Mean latency against the share of the pages that the fastest device holds"
        return Picture(caption, plot_size_curves(curves, self.size_fractions, title))


def _is_exported(name: str) -> bool:
    return name.endswith(".json")


def _load_exported(path: str) -> MethodSpec:
    policy = load_policy(path)
    return MethodSpec(lambda trace, system, seed: ExportedReplayer(policy, system), "an exported policy", learned=True)


def _size_metric(fraction: float) -> str:
    """Return the name of the metric for one size of the fastest device."""
    return f"normalised_at_{fraction:g}"


def _flat_metrics(summary: Summary) -> dict[str, float]:
    """Flatten the summary to scalars. Per-device metrics get the device index as a suffix, as in `load_0`."""
    metrics: dict[str, float] = {}
    for name, value in summary._asdict().items():
        if isinstance(value, tuple):
            metrics.update({f"{name}_{device}": device_value for device, device_value in enumerate(value)})
        else:
            metrics[name] = value

    metrics["moved"] = summary.promoted + summary.demoted
    metrics["decision_us"] = 1e6 * summary.cpu / summary.requests
    return metrics


def _overload_warnings(rows: Sequence[Row]) -> dict[str, str]:
    """Return a warning for each policy that overloads a device, so that its page moves never catch up."""
    max_loads: dict[str, float] = {}
    for row in rows:
        load = max(value for name, value in row.metrics.items() if name.startswith("load_"))
        max_loads[row.method] = max(load, max_loads.get(row.method, 0.0))

    return {
        name: f"a device would need {load:.1f} times as long for all requests and page moves"
        for name, load in max_loads.items()
        if load > MAX_LOAD
    }
