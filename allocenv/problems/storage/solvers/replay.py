"""Policies that replay a trace in compiled code, as methods of the common evaluation."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

import numpy as np

from allocenv.core.solving.rollout import SimulatedPolicy
from allocenv.core.solving.solver import Measurement
from allocenv.problems.storage.episode import slow_only_latency_us
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.render import render_figure
from allocenv.problems.storage.simulator.metrics import (
    N_SEGMENTS,
    count_latencies,
    latency_curve,
    measured_metrics,
    segments_of,
)
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import Replayer, Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError

#: (trace, system, seed) -> a policy for one replay. It may train on the first half of the trace.
ReplayerFactory: TypeAlias = Callable[[Trace, System, int], Replayer]


@dataclass(frozen=True)
class ReplayPolicy(SimulatedPolicy):
    """A `Replayer` as a policy for replays; see `instances.sets.replay_of`.

    Args:
        make: builds the replayer.
        seed: the seed for the replayer and for the devices' service times.
        prefetches: whether the replayer needs a trace with room to prefetch.
    """

    make: ReplayerFactory
    seed: int = 0
    prefetches: bool = False

    def simulate(self, problem: Storage, window: Window) -> Measurement:
        """Serve the window and measure its second half. Raises UserError if it is a training window."""
        if not window.is_replay:
            raise UserError("Expected a replay of a trace, got a training window. Use `instances.sets.replay_of`.")

        trace = with_room_to_prefetch(window.trace) if self.prefetches else window.trace
        trace = trace.part(0, window.end)
        system = problem.systems[window.system]
        replayer = self.make(trace, system, self.seed)

        simulation = Simulation(trace, system, self.seed)
        simulation.run(replayer, window.measure_from)
        simulation.measure_from_here()
        simulation.run(replayer)

        latencies = simulation.latency[window.measure_from :]
        n_written = int(simulation.pages_written[0])
        segment_latency = np.bincount(segments_of(len(latencies)), latencies, N_SEGMENTS)
        metrics = measured_metrics(
            trace, simulation.compiled_system, simulation.state, 0, n_written, count_latencies(latencies)
        )

        slow_only_us = slow_only_latency_us(trace.requests, simulation.compiled_system)[window.measure_from :].sum()
        saved_us = float(slow_only_us) - metrics["cost_us"] * len(latencies)
        is_migration = problem.mode == "migration"
        return Measurement(
            metrics=metrics,
            curves=latency_curve(segment_latency, len(latencies)),
            past=simulation.latency[: window.future_from],
            total_reward=saved_us / system.devices[-1].random_read_us,
            render_figure=partial(render_figure, trace.requests, simulation.state, 0, window.end, is_migration),
        )
