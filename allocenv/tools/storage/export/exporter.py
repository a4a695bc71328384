"""`allocenv export storage`: choose the best policy for a trace, test it as compiled C, and write its header.

The first half of the trace chooses the policy. The second half shows what it achieves, and the header is written only
if it beats leaving all pages on the slowest device there.
"""

from pathlib import Path
from typing import NamedTuple

from allocenv.problems.storage.instances.sets import Window, replay_of
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers import registry
from allocenv.problems.storage.solvers.replay import ReplayerFactory, ReplayPolicy
from allocenv.tools.storage.export.c_header import POLICIES, render_header, validate_name
from allocenv.tools.storage.export.compiled import CompiledHeader
from allocenv.utils.console import progress_bar, report_console, summary_table
from allocenv.utils.errors import UserError
from allocenv.utils.io import validate_folder, write_atomically

BASELINES = ("slow_only", "lru_p05")
TIE_TOLERANCE = 0.01  # smaller relative differences may be noise


class Export(NamedTuple):
    """The best header for a trace, and what it achieves."""

    policy: str
    first_half_costs_us: dict[str, float]  # of each candidate, per request
    second_half: dict[str, dict[str, float]]  # the metrics of the chosen header and of the baselines
    decision_ns: float  # CPU time per request
    fixed_bytes: int
    page_bytes: int

    @property
    def beats_slow_only(self) -> bool:
        """Whether the header is worth using."""
        return self.second_half[self.policy]["cost_us"] < (1 - TIE_TOLERANCE) * self.second_half["slow_only"]["cost_us"]


def choose_header(problem: Storage, trace: Trace) -> Export:
    """Compile each policy, choose one on the first half, and measure it on the second.

    Raises:
        UserError: the trace is too short, or compiling fails.
    """
    replay = replay_of(trace)
    headers = {policy: CompiledHeader(policy, trace, problem.system) for policy in POLICIES}

    def measure(name: str, window: Window) -> dict[str, float]:
        make = _restarted(headers[name]) if name in headers else registry.POLICIES[name].make
        return ReplayPolicy(make).simulate(problem, window).metrics

    first_half = Window(trace, 0, replay.measure_from, is_replay=True)
    costs_us = {policy: measure(policy, first_half)["cost_us"] for policy in POLICIES}
    best = min(costs_us, key=lambda policy: costs_us[policy])

    return Export(
        policy=best,
        first_half_costs_us=costs_us,
        second_half={name: measure(name, replay) for name in (best, *BASELINES)},
        decision_ns=headers[best].time_per_request_ns(),
        fixed_bytes=headers[best].fixed_bytes,
        page_bytes=headers[best].page_bytes,
    )


def run_export(problem: Storage, trace: Trace, out: Path, name: str, force: bool) -> None:
    """Print what the best header achieves, and write it as `out/name.h`.

    Raises:
        UserError: as `choose_header`; the name is invalid; or the header gains nothing and `force` is not set.
    """
    validate_name(name)
    validate_folder(out)

    console = report_console()
    with progress_bar(console) as show_progress:
        show_progress("compiling the headers and replaying the trace", 0.0)
        export = choose_header(problem, trace)
    _print_export(export, problem, trace)

    if not export.beats_slow_only and not force:
        raise UserError(
            "Nothing was written: on this trace, no policy beats leaving all pages on the slowest device. To write the "
            "header anyway, add --force."
        )

    rules = problem.system.rules(trace)
    origin = (
        f"Chosen for {trace.name} on {problem.system.label}, with pages of {trace.page_bytes} bytes and a capacity of "
        f"{rules.capacity[0]} pages. For other devices or workloads, export again."
    )

    fast, second, *others = problem.system.devices
    if others:
        caution = (
            f"Caution: the header only decides which pages are on {fast.name}, and assumes the speed of {second.name} "
            "for all others."
        )
        console.print(caution, soft_wrap=True)
        origin += f" {caution}"

    path = out / f"{name}.h"
    write_atomically(path, render_header(export.policy, rules, name, origin))
    console.print(f"Written: {path}", soft_wrap=True)


def _restarted(header: CompiledHeader) -> ReplayerFactory:
    header.restart()
    return lambda trace, system, seed: header


def _print_export(export: Export, problem: Storage, trace: Trace) -> None:
    headers = ["policy", "cost µs", "latency µs", "p99 µs", "KiB to the fast device per request"]
    rows = []
    for name, metrics in export.second_half.items():
        label = f"{name}, compiled" if name == export.policy else name
        figures = [f"{metrics[key]:,.1f}" for key in ("cost_us", "mean_latency_us", "p99_us", "written_kib")]
        rows.append([label, *figures])

    costs = ", ".join(f"{name} {cost:,.1f}" for name, cost in export.first_half_costs_us.items())
    console = report_console()
    console.print(f"Chosen on the first half, by the cost in µs: {costs}.", soft_wrap=True)
    console.print(summary_table(f"The second half of {trace.name}", headers, rows, caption=problem.system.description))
    console.print(
        f"The header takes {export.decision_ns:,.0f} ns per request on this machine, moves included. It needs "
        f"{export.fixed_bytes:,} bytes, plus {export.page_bytes} for each page of the volume.",
        soft_wrap=True,
    )
