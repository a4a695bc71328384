"""Policies for hybrid storage, and their comparison on a trace for `allocenv evaluate storage`.

`make(trace, system, seed)` returns a `simulation.Replayer`. The file of a policy is imported when it is first made;
`simulation.py` holds the simple rules, and `registry.py` the solvers of the environment.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.comparison import Comparison, MethodSpec, Picture, Progress, Run, leaders
from allocenv.core.results import Column, Results, Row
from allocenv.problems.storage.devices import idle_latency_us
from allocenv.problems.storage.simulation import MIN_RELIABLE_REQUESTS, Simulation, Summary
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.system import ACCOUNTING_MEANS, System
from allocenv.problems.storage.trace import Trace
from allocenv.utils.hashing import checksum, fingerprint
from allocenv.utils.spelling import parse_names

if TYPE_CHECKING:
    from matplotlib.figure import Figure


PARTS = ("second-half", "whole")
SIZES = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5)  # shares of the pages that fit on the fastest device
POINTS = 240  # of a curve over time
FAST_ONLY = "Fast-Only"  # all pages on an idle fastest device
WINDOWS = 40  # number of non-overlapping windows of the moving mean
MAX_LOAD = 1.05  # share of the time; a little more is work that is left at the end
WARM = 2500  # requests: more than two epochs of the epoch-based policies
COLUMNS = (
    Column("mean latency µs", "mean", 2),
    Column("/ Fast-Only", "normalised", 3, brief=False),
    Column("p99 µs", "p99", interval=False),
    Column("pages on fast %", "on_fastest", scale=100, interval=False),
    Column("pages moved", "moved", 0, interval=False),
    Column("µs to decide", "decision_us", 2, interval=False),
)


def choose_policies(names: str, part: str = PARTS[0]) -> dict[str, MethodSpec]:
    """Return the policies of a comma-separated text, which may name exported ones, `NAME.json`.

    `all`: all that can be evaluated on the part.

    Raises:
        ValueError: an unknown name or part, or a policy that was trained on the part.
        InputError: a file is not an exported policy.
    """
    if part not in PARTS:
        raise ValueError(f"--part: expected one of {', '.join(PARTS)}, got {part!r}.")
    exported = {name: _exported(name) for name in map(str.strip, names.split(",")) if name.endswith(".json")}
    known = POLICIES | exported
    chosen = {name: known[name] for name in parse_names(names, known, "--policies")}
    trained = [name for name, policy in chosen.items() if policy.trained_before and part != PARTS[0]]
    if trained and names.strip() != "all":
        raise ValueError(
            f"--part: expected {PARTS[0]} for {trained[0]}, which is trained on the first half; got {part}."
        )
    return {name: policy for name, policy in chosen.items() if name not in trained}


def _exported(path: str) -> MethodSpec:
    """Return a policy that `allocenv export storage` wrote. Raises InputError."""
    from allocenv.problems.storage.export import Exported, load_policy

    policy = load_policy(path)
    return MethodSpec(lambda trace, system, seed: Exported(policy, system), "an exported policy", learned=True)


def compare_policies(
    trace: Trace,
    system: System,
    policies: Mapping[str, MethodSpec],
    part: str = PARTS[0],
    with_sizes: bool = False,
    source: Mapping[str, object] | None = None,
) -> Comparison:
    """Return the comparison of policies on a part of the trace; they serve, and learn on, the whole trace.

    Args:
        trace, system: the requests, the devices and the rules of the simulation.
        policies: from `choose_policies`.
        part: one of `PARTS`, on which the policies are measured.
        with_sizes: also measure the latency at each of `SIZES` of the fastest device; others keep their sizes.
        source: how the trace was read, for the results.

    Raises:
        ValueError: an open loop, and a trace without a clock.
    """
    begin = len(trace) // 2 if part == PARTS[0] else 0
    rules = system.rules(trace)

    def simulate(name: str, system: System, seed: int, progress: Progress) -> Simulation:
        simulation = Simulation(trace, system, seed)
        policy = policies[name].make(trace, system, seed)
        simulation.run(policy, begin, lambda _: progress(simulation.at / len(trace)))
        simulation.measure_from_here()
        simulation.run(policy, progress=lambda _: progress(simulation.at / len(trace)))
        return simulation

    def run(name: str, seed: int, progress: Progress) -> Run:
        done = simulate(name, system, seed, progress)
        summary = done.summary()
        sizes = {}
        for share in SIZES if with_sizes else ():
            sized = replace(system, shares=(share, *system.shares[1:]))
            sizes[_at(share)] = simulate(name, sized, seed, progress).summary().normalised
        curve = moving_mean(done.latency[begin:]).tolist()
        return Run(summary.mean, summary.requests, {**_figures(summary), **sizes}, {"latency_us": curve})

    def prepare(name: str) -> None:
        """Run the policy on a few requests, which compiles its kernels."""
        short = trace.part(0, WARM)
        Simulation(short, system).run(policies[name].make(short, system, 0))

    def draw(results: Results) -> dict[str, Picture]:
        names = leaders(results, ("slow_only", "lru", "lru_p05"))
        found = {row.method: np.array(row.curves["latency_us"]) for row in results.rows if row.curves}
        curves = {name: found[name] for name in names}
        curves[FAST_ONLY] = moving_mean(idle_latency_us(trace.requests, rules.timing, 0)[begin:])
        ends = begin + _points(len(trace) - begin)
        caption = f"Latency over the trace, {len(names)} of {len(results.kinds)} policies"
        pictures = {"latency.png": Picture(caption, plot_latency(curves, ends, FAST_ONLY, results.instances))}
        if with_sizes:
            caption = "Mean latency against the share of the pages that the fastest device holds"
            title = f"{trace.name}, moves {system.accounting}, {system.loop} loop"
            lines = {
                name: np.mean([[r.metrics[_at(s)] for s in SIZES] for r in results.rows if r.method == name], axis=0)
                for name in names
            }
            lines[FAST_ONLY] = np.ones(len(SIZES))
            pictures["sizes.png"] = Picture(caption, plot_sizes(lines, SIZES, FAST_ONLY, title))
        return pictures

    sizes = [Column(f"{100 * share:g} %", _at(share), 2, interval=False) for share in SIZES if with_sizes]
    explained = f" In %: the same where {system.devices[0].name} holds that share of the pages." if with_sizes else ""
    few = f" Caution: {len(trace):,} requests say little." if len(trace) < MIN_RELIABLE_REQUESTS else ""
    seeks = system.describe_seeks(trace) and f" {system.describe_seeks(trace)}"
    which = "the whole trace" if begin == 0 else "the second half"
    results = Results(
        problem="storage",
        instances=f"{trace.name}: {len(trace) - begin:,} requests ({which}), {system.description}",
        objective="mean latency in microseconds, lower is better",
        rows=(),
        kinds={name: policy.kind(name) for name, policy in policies.items()},
        fingerprints={trace.name: fingerprint(trace.requests)},
        details={
            "requests": len(trace), "pages": trace.n_pages, "page_bytes": trace.page_bytes, "part": part,
            "devices": [device.name for device in system.devices], "fast_shares": list(system.shares),
            "capacity_pages": rules.capacity.tolist(), "accounting": system.accounting, "loop": system.loop,
            "budget_mb_s": system.budget_mb_s, "endurance": system.endurance,
            "source": dict(source or {}),
            "exported": {name: checksum(Path(name)) for name in policies if name.endswith(".json")},
        },
        columns=(*COLUMNS[:2], *sizes, *(replace(each, brief=False) for each in COLUMNS[2:])) if sizes else COLUMNS,
        note=f"Moves {system.accounting}: {ACCOUNTING_MEANS[system.accounting]}.{explained}{few}{seeks}",
    )  # fmt: skip
    return Comparison(results, run, draw, prepare, warn=_overloaded)


def _overloaded(rows: Sequence[Row]) -> dict[str, str]:
    """Return the policies whose moves are never done: devices do more work than time passes, and no request waits."""
    loads: dict[str, float] = {}
    for row in rows:
        busiest = max(value for name, value in row.metrics.items() if name.startswith("load_"))
        loads[row.method] = max(busiest, loads.get(row.method, 0.0))
    return {
        name: f"a device would need {load:.1f} times as long for all requests and page moves"
        for name, load in loads.items()
        if load > MAX_LOAD
    }


def _at(share: float) -> str:
    """Return the name of the figure for a size of the fastest device."""
    return f"normalised_at_{share:g}"


def _figures(summary: Summary) -> dict[str, float]:
    """Return all metrics, with one figure per device where they differ."""
    figures: dict[str, float] = {}
    for name, value in summary._asdict().items():
        figures |= {f"{name}_{d}": each for d, each in enumerate(value)} if isinstance(value, tuple) else {name: value}
    moved = summary.promoted + summary.demoted
    return {**figures, "moved": moved, "decision_us": 1e6 * summary.cpu / summary.requests}


def moving_mean(latency: Array) -> Array:
    """Return the mean latency of the window before each point: [POINTS] from requests [n]."""
    total, window = np.concatenate([[0.0], np.cumsum(latency)]), max(1, len(latency) // WINDOWS)
    ends = _points(len(latency))
    mean: Array = (total[ends] - total[ends - window]) / window
    return mean


def _points(n: int) -> LongArray:
    """Return the number of requests, out of n, at each point of `moving_mean`: [POINTS]."""
    return np.linspace(max(1, n // WINDOWS), n, POINTS).astype(np.int64)


def plot_latency(curves: Mapping[str, Array], ends: LongArray, reference: str, title: str) -> "Figure":
    """Plot the moving mean of the latency: policy -> [P] microseconds, after `ends` [P] requests."""
    from matplotlib.ticker import LogLocator

    from allocenv.core.charts import add_legend, panels, plot_lines

    figure, (axes,) = panels(title)
    plot_lines(axes, ends, curves, reference)
    axes.set_xlabel("requests")
    axes.set_ylabel("latency, moving mean (µs), first seed")
    axes.set_yscale("log")
    axes.yaxis.set_minor_locator(LogLocator(subs=(2, 3, 5)))
    for ticks in (axes.yaxis.set_major_formatter, axes.yaxis.set_minor_formatter):
        ticks("{x:g}")
    axes.xaxis.set_major_formatter("{x:,.0f}")
    add_legend(axes)
    return figure


def plot_sizes(lines: Mapping[str, Array], shares: Sequence[float], reference: str, title: str) -> "Figure":
    """Plot mean latency / Fast-Only, policy -> [S], against the shares [S] of the pages that fit on it."""
    from allocenv.core.charts import add_legend, panels, plot_lines

    percent = 100 * np.array(shares)
    figure, (axes,) = panels(title)
    plot_lines(axes, percent, lines, reference, marker="o")
    axes.set_xscale("log")
    axes.set_xticks(percent, [f"{p:g} %" for p in percent])
    axes.minorticks_off()
    axes.set_xlabel("share of the pages that the fastest device holds")
    axes.set_ylabel("mean latency / Fast-Only")
    axes.set_ylim(bottom=0)
    add_legend(axes)
    return figure
