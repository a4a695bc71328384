"""A user's cost, metrics and data for the policies that run inside the simulator, which itself calls no hook."""

from allocenv.core.rules.ruling import Ruling
from allocenv.core.rules.support import EpisodeData
from allocenv.problems.storage.episode import slow_only_latency_us
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.rules import Measured, at_decision, system_facts
from allocenv.problems.storage.simulator.devices import idle_latency_us
from allocenv.problems.storage.simulator.heat import may_place
from allocenv.problems.storage.simulator.simulation import Replayer, Simulation
from allocenv.utils.errors import UserError


class RuledReplay:
    """A simulation of a window whose states the user's hooks see. Raises UserError if the problem has a constraint.

    Attributes:
        ruling: what the hooks say about the state at which `serve_until` has stopped.
    """

    def __init__(self, problem: Storage, window: Window, simulation: Simulation, replayer: Replayer) -> None:
        if problem.has_constraint:
            name = type(problem).__name__
            raise UserError(f"This policy runs inside the simulator, and so would ignore {name}.forbidden.")

        self._problem = problem
        self._window = window
        self._simulation = simulation
        self._replayer = replayer

        requests, system = simulation.trace.requests, simulation.compiled_system
        self._slow_only_us = slow_only_latency_us(requests, system)[window.measure_from :].cumsum()
        self._fast_only_us = float(idle_latency_us(requests, system.timing, device=0)[window.measure_from :].sum())

        self.ruling = self._read(problem.rule_support.start_data(problem, window))
        self.ruling.add_own_data(window)

    def serve_until(self, end: int) -> None:
        """Serve the requests before `end`. As in the environment, a step lasts until a request leaves a choice."""
        simulation, measure_from = self._simulation, self._window.measure_from

        while (request := simulation.next_request) < end:
            pause = min(end, measure_from) if request < measure_from else end
            simulation.run(self._replayer, 1 if self._problem.has_memory else pause - request)
            if simulation.next_request == measure_from:
                simulation.measure_from_here()

            if not self._problem.has_memory:
                self.ruling = self._read(self.ruling.data)
            elif simulation.next_request == self._window.end or self._leaves_a_choice():
                before = self.ruling
                self.ruling = self._read(at_decision(before.data, simulation.next_request))
                self.ruling.apply_next_data(before)

    def cost(self, cost_us: float) -> float:
        """Return the problem's `cost`, given the latency and the wear so far."""
        remaining_us = float(self._slow_only_us[-1]) - self._served_slow_only_us()
        return self.ruling.objective((cost_us + remaining_us) / self._fast_only_us)

    def _leaves_a_choice(self) -> bool:
        simulation = self._simulation
        arguments = (simulation.trace.requests, simulation.compiled_system, simulation.state, 0)
        return any(may_place(*arguments, device) for device in range(len(simulation.system.devices) - 1))

    def _served_slow_only_us(self) -> float:
        n_served = self._simulation.next_request - self._window.measure_from
        return float(self._slow_only_us[n_served - 1]) if n_served > 0 else 0.0

    def _read(self, data: EpisodeData) -> Ruling:
        simulation, window = self._simulation, self._window
        pages_written = int(simulation.pages_written[0])
        measured = Measured(window.measure_from, window.end, pages_written, self._served_slow_only_us())
        facts = system_facts(simulation.trace.requests, simulation.state, 0, measured, data)
        return Ruling(data).read(self._problem, facts)
