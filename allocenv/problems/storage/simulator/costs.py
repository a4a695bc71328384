"""Expected times of I/Os and page moves, in microseconds, that policies use to weigh their decisions.

They assume idle devices and a mean seek, unlike the times that the simulation charges. `op` is READ or WRITE.
"""

from allocenv.jit import kernel
from allocenv.problems.storage.simulator.devices import MEAN_SQRT_DISTANCE, READ, WRITE
from allocenv.problems.storage.simulator.system import CompiledSystem


@kernel
def access_us(system: CompiledSystem, device: int, op: int, n_pages: float, is_sequential: bool) -> float:
    """Return the time of one I/O. A sequential one needs no seek."""
    timing = system.timing
    time_us: float = timing.first_page_us[op, device] + (n_pages - 1) * timing.next_page_us[op, device]

    if timing.full_seek_us[device] > 0.0 and not is_sequential:
        track_us = timing.track_us[device]
        time_us += track_us + (timing.full_seek_us[device] - track_us) * MEAN_SQRT_DISTANCE
        time_us += timing.rotation_us[device]
    return time_us


@kernel
def page_saving_us(system: CompiledSystem, source: int, device: int, n_pages: int) -> float:
    """Return the time per page that a read of `n_pages` saves if they are on the device instead of on `source`."""
    return (access_us(system, source, READ, n_pages, False) - access_us(system, device, READ, n_pages, False)) / n_pages


@kernel
def eviction_us(system: CompiledSystem, device: int, dest: int, n_pages: float) -> float:
    """Return the time to move a run of adjacent pages from the device to the slower one `dest`."""
    return access_us(system, device, READ, n_pages, False) + access_us(system, dest, WRITE, n_pages, False)


@kernel
def wear_us(system: CompiledSystem, device: int, n_pages: int) -> float:
    """Return the price of writing pages to the device. Only the fastest device has one."""
    return system.wear_us * n_pages if device == 0 else 0.0
