"""Limits on writes."""

from allocenv.jit import inlined
from allocenv.problems.storage.system import WEAR_CREDIT_US


@inlined
def may_write(wear, clock, written, b, device, n):
    """Return whether the device's endurance allows n more pages. The last device accepts every write."""
    return device == wear.size - 1 or written[b, device] + n <= wear[device] * (clock[b] + WEAR_CREDIT_US)


@inlined
def next_target(capacity, wear, clock, written, b, target, n):
    """Return the target, or the next slower device that can take a request of n pages; the last one takes all."""
    while target < wear.size - 1 and not (n <= capacity[target] and may_write(wear, clock, written, b, target, n)):
        target += 1
    return target
