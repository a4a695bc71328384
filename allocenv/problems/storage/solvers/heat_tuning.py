"""Tuning the settings of the rule `heat` by coordinate search.

Each sweep takes the settings in turn, and raises or lowers one by a step if that pays. The cost is the
geometric mean over the cases of the latency and the wear on a trace's second half.
"""

from collections.abc import Sequence
from dataclasses import replace
from statistics import geometric_mean
from typing import NamedTuple

from allocenv.problems.storage.simulator.heat_settings import (
    SIGNED_SETTINGS,
    format_settings,
    heat_settings_of,
    parse_settings,
    prefetch_settings_of,
    tunable_settings,
)
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.heat import HeatReplayer

MIN_GAIN = 0.002  # of the cost; a change that gains less has probably only fitted the noise


class TunedHeat(NamedTuple):
    """The result of a search."""

    settings: str  # as `System.heat_settings` takes them
    gain: float  # the fraction of the cost that they save on the cases, against the settings at the start


def tune_heat(traces: Sequence[Trace], systems: Sequence[System], steps: Sequence[float]) -> TunedHeat:
    """Search for better settings of `heat`. The result depends on nothing but the arguments.

    Args:
        traces: the traces, each of which is replayed on every system.
        systems: systems that differ only in their devices. The search starts from their settings.
        steps: the step of each sweep. It is added to a signed setting, and is a fraction of any other.
    """
    cases = [_Case(trace, system) for trace in traces for system in systems]

    def cost_us(changes: dict[str, float]) -> float:
        return geometric_mean(case.cost_us(format_settings(changes)) for case in cases)

    start = tunable_settings(systems[0])
    best = parse_settings(systems[0].heat_settings)
    first_cost_us = best_cost_us = cost_us(best)

    for step in steps:
        for name in start:
            for signed_step in (step, -step):
                trial = best | {name: _stepped(name, best.get(name, start[name]), signed_step)}
                trial_cost_us = cost_us(trial)
                if trial_cost_us < (1 - MIN_GAIN) * best_cost_us:
                    best = trial
                    best_cost_us = trial_cost_us
                    break

    return TunedHeat(format_settings(best), gain=1 - best_cost_us / first_cost_us)


class _Case:
    """A trace on a system. Its rule is built once, since the history of the trace does not depend on the settings."""

    def __init__(self, trace: Trace, system: System) -> None:
        self.trace = with_room_to_prefetch(trace) if system.loop == "open" else trace
        self.system = system
        self.rule = HeatReplayer(self.trace, system)

    def cost_us(self, settings: str) -> float:
        """Return the latency plus the wear per request, with these settings."""
        system = replace(self.system, heat_settings=settings)
        self.rule.settings = heat_settings_of(system)
        self.rule.prefetch_settings = prefetch_settings_of(system)

        summary = measure_second_half(self.trace, system, self.rule)
        written_kib = summary.written_gb[0] * 1e9 / 1024
        return summary.mean + system.wear_price * written_kib / summary.requests


def _stepped(name: str, value: float, step: float) -> float:
    """Return a setting after a step, rounded so that it is short in a config."""
    if name in SIGNED_SETTINGS:
        return round(value + step, 2)

    factor = 1 + step if step > 0 else 1 / (1 - step)
    return float(f"{value * factor:.3g}")
