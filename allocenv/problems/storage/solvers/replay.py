"""Policies that replay a trace in compiled code, as methods of the common evaluation."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

import numpy as np

from allocenv.core.solving.rollout import SimulatedPolicy
from allocenv.core.solving.solver import Measurement, Moment
from allocenv.problems.storage.episode import slow_only_latency_us
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.render import render_figure
from allocenv.problems.storage.simulator.metrics import (
    N_SEGMENTS,
    count_latencies,
    latency_curve,
    measured_metrics,
    objective_so_far,
    segments_of,
)
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import Replayer, Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.ruled_replay import RuledReplay
from allocenv.utils.errors import UserError

N_MOMENTS = 400

#: (trace, system, seed) -> a policy for one replay. It may train on the first half of the trace.
type ReplayerFactory = Callable[[Trace, System, int], Replayer]


@dataclass(frozen=True)
class ReplayPolicy(SimulatedPolicy):
    """A `Replayer` as a policy for replays; see `instances.sets.replay_of`.

    Args:
        make: builds the replayer.
        seed: the seed for the replayer and for the devices' service times.
        prefetches: whether the replayer prefetches in an open loop.
    """

    make: ReplayerFactory
    seed: int = 0
    prefetches: bool = False

    def simulate(self, problem: Storage, window: Window) -> Measurement:
        """Serve the window and measure its second half. Raises UserError if it is a training window."""
        if not window.is_replay:
            raise UserError("Expected a replay of a trace, got a training window. Use `instances.sets.replay_of`.")

        simulation, replayer = self._start(problem, window)
        trace = simulation.trace
        ruled = RuledReplay(problem, window, simulation, replayer) if problem.has_rule_hooks else None
        if ruled:
            ruled.serve_until(window.end)
        else:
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
        total_reward = saved_us / simulation.system.devices[-1].random_read_us
        return Measurement(
            metrics=ruled.ruling.metrics(metrics, metrics["objective"]) if ruled else metrics,
            curves=latency_curve(segment_latency, len(latencies)),
            past=simulation.latency[: window.future_from],
            total_reward=None if problem.changes_objective else total_reward,
            moments=partial(self._moments, problem, window),
        )

    def simulated_trace(self, trace: Trace, system: System) -> Trace:
        """Return the trace as the replayer needs it: with room to prefetch, if it does that on this system."""
        return with_room_to_prefetch(trace) if self.prefetches and system.loop == "open" else trace

    def _start(self, problem: Storage, window: Window) -> tuple[Simulation, Replayer]:
        system = problem.systems[window.system]
        trace = self.simulated_trace(window.trace, system).part(0, window.end)

        replayer = self.make(trace, system, self.seed)
        return Simulation(trace, system, self.seed), replayer

    def _moments(self, problem: Storage, window: Window) -> Iterator[Moment]:
        """Serve the window again, and yield evenly spaced moments of its measured part."""
        simulation, replayer = self._start(problem, window)
        state = simulation.state
        draw = partial(render_figure, simulation.trace.requests, state, 0, window.end, problem.mode == "migration")

        ruled = RuledReplay(problem, window, simulation, replayer) if problem.changes_objective else None
        if not ruled:
            simulation.run(replayer, window.measure_from)
            simulation.measure_from_here()

        n_measured = window.end - window.measure_from
        chunk_size = math.ceil(n_measured / N_MOMENTS)
        for begin in range(window.measure_from, window.end, chunk_size):
            if ruled:
                ruled.serve_until(min(begin + chunk_size, window.end))
            else:
                simulation.run(replayer, chunk_size)

            cost_us = float(state.latency[0]) + simulation.compiled_system.wear_us * int(simulation.pages_written[0])
            if reading := objective_so_far(state, cost_us, n_measured):
                yield Moment(reading[0], ruled.cost(cost_us) if ruled else reading[1], draw)
