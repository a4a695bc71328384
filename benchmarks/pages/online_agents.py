"""Measure storage's online agents, each paper's agent in that paper's setting. This needs the real data.

python -m benchmarks.pages.online_agents SEED
"""

import argparse
import json
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.statistics import Interval, mean_interval
from allocenv.evaluation.tables.text import markdown_grid
from allocenv.problems.storage.episode import slow_only_latency_us
from allocenv.problems.storage.instances.sets import replays_of_starts
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.online import ONLINE_LEARNERS, make_harmonia, make_page_value
from allocenv.problems.storage.solvers.registry import POLICIES, PREFETCHING_POLICIES
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from allocenv.utils.files.io import write_atomically
from benchmarks.pages.basis import record_basis
from benchmarks.pages.marks import STORED

FIGURES_FILE = STORED / "online_agents.json"

N_DISKS = 6
N_SEEDS = 3
MAX_DISK_LOAD = 0.1  # at the recorded speed, a hard disk would have no idle time


class Setting(NamedTuple):
    """A row of the table."""

    title: str
    devices: str
    loop: str
    accounting: str


SETTINGS = {
    "sibyl": Setting("Sibyl's: free evictions", "H,M", "closed", "free_evictions"),
    "harmonia": Setting("Harmonia's: idle time, background moves", "H,M", "open", "background"),
    "charged": Setting("no idle time, moves charged", "H,M", "closed", "charged"),
    "two": Setting("idle time, moves charged", "H,M", "open", "charged"),
    "three": Setting("idle time, moves charged", "H,M,L_SSD", "open", "charged"),
    "four": Setting("idle time, moves charged", "H,M,L_SSD,L", "open", "charged"),
}

POLICY_NAMES = ("slow_only", "lru", "cde", "sibyl", "harmonia", "heat", "page_value")
METHODS = {name: POLICIES[name].make for name in POLICY_NAMES} | {
    "harmonia untrained": lambda trace, system, seed: make_harmonia(trace, system, seed, {"gradient_steps": 0}),
    "page_value untrained": lambda trace, system, seed: make_page_value(trace, system, seed, {"learning_rate": 0.0}),
}
COLUMNS = ("lru", "cde", "sibyl", "harmonia", "harmonia untrained", "heat", "page_value", "page_value untrained")


def system_for(setting: Setting, trace: Trace) -> System:
    """Return the system of a row. If requests arrive by the clock, the trace is slowed down for a hard disk."""
    system = System.from_names(setting.devices, loop=setting.loop, accounting=setting.accounting)
    if setting.loop == "closed" or not system.devices[-1].seek_us:
        return system

    busy_us = slow_only_latency_us(trace.requests, replace(system, loop="closed").compile(trace)).sum()
    recorded_us = trace.requests.time[-1] / 1e3
    return replace(system, speed=min(1.0, float(MAX_DISK_LOAD * recorded_us / busy_us)))


def measure(setting: Setting, method: str, trace: Trace, index: int, first_seed: int) -> list[float]:
    """Return the mean latency on the disk with this index, in microseconds, for each seed. A heuristic needs one."""
    name = method.removesuffix(" untrained")
    policy = ReplayPolicy(METHODS[method], prefetches=name in PREFETCHING_POLICIES)
    seeds = range(first_seed, first_seed + (N_SEEDS if name in ONLINE_LEARNERS else 1))

    system = system_for(setting, trace)
    trace = policy.simulated_trace(trace, system)

    # Each disk gets other initial weights, so that a lucky start does not count six times.
    agents = (policy.make(trace, system, seed * N_DISKS + index) for seed in seeds)
    return [round(measure_second_half(trace, system, agent).mean, 3) for agent in agents]


def rerun(first_seed: int) -> None:
    """Measure every method in every setting, and store the figures."""
    traces = [replay.trace for replay in replays_of_starts("six_disks")]

    latencies_us: dict[str, Any] = {}
    for key, setting in SETTINGS.items():
        print(f"Measuring {setting.devices}; {setting.title}", flush=True)
        latencies_us[key] = {
            method: [measure(setting, method, trace, index, first_seed) for index, trace in enumerate(traces)]
            for method in METHODS
        }

    figures = {"first_seed": first_seed, "traces": [trace.name for trace in traces], "latencies_us": latencies_us}
    write_atomically(FIGURES_FILE, json.dumps(figures) + "\n")


def stored_figures() -> dict[str, Any]:
    """Return what `rerun` has stored."""
    figures: dict[str, Any] = json.loads(FIGURES_FILE.read_text(encoding="utf-8"))
    return figures


def ratio(setting: str, method: str, reference: str) -> Interval:
    """Return the geometric mean of a method's latency over that of another, with its interval over the traces."""
    latencies_us = stored_figures()["latencies_us"][setting]

    def log_latency(name: str) -> Array:
        logs: Array = np.log(latencies_us[name]).mean(axis=1)
        return logs

    return Interval(*np.exp([*mean_interval(log_latency(method) - log_latency(reference))]))


def table() -> str:
    """Return the table of the stored figures, with its footer."""
    rows = []
    for key, setting in SETTINGS.items():
        means = [ratio(key, method, "slow_only").mean for method in COLUMNS]
        cells = [f"{mean:.2f}" if mean >= 0.1 else f"{mean:.3f}" for mean in means]
        over_heat = "{:.2f} [{:.2f}, {:.2f}]".format(*ratio(key, "page_value", "heat"))
        rows.append([setting.title, setting.devices, *cells, over_heat])

    first_seed = stored_figures()["first_seed"]
    columns = ["untrained" if method.endswith("untrained") else method for method in COLUMNS]
    footer = (
        f"`python -m benchmarks.pages.online_agents {first_seed}`. The figures are latencies relative to `slow_only` "
        f"↓, as geometric means over the set `six_disks` and {N_SEEDS} seeds. A column `untrained` is the agent to "
        f"its left without learning. With L, each trace is slowed until that disk alone is at most {MAX_DISK_LOAD:.0%} "
        "busy."
    )
    return f"{markdown_grid(['setting', 'devices', *columns, 'page_value / heat'], rows)}\n\n{footer}\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seed", type=int, help=f"the first of {N_SEEDS} seeds")

    rerun(parser.parse_args().seed)
    record_basis("online_agents", "storage", "storage/migration", uses_pretrained=False)


if __name__ == "__main__":
    main()
