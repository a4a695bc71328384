"""A storage system with round latencies, so that tests can add them up by hand."""

from allocenv.core.resource_state import check
from allocenv.problems.storage.simulator.devices import Device
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System

FAST_DEVICE = Device("fast", read_us=10, write_us=20, read_page_us=1, write_page_us=2)
SLOW_DEVICE = Device("slow", read_us=100, write_us=300, read_page_us=5, write_page_us=7)


def two_devices(fast_share, accounting="charged"):
    """Return a system whose fast device holds the given share of a trace's pages."""
    return System((FAST_DEVICE, SLOW_DEVICE), (fast_share,), accounting)


def simulate(trace, system, policy):
    """Serve the whole trace, check that the final state is consistent, and return the simulation."""
    simulation = Simulation(trace, system)
    simulation.run(policy)

    check(simulation.state.alloc, 0)
    return simulation
