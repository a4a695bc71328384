"""The settings of the rule `heat`, and their defaults."""

from typing import NamedTuple

from allocenv.jit import by_address
from allocenv.problems.storage.simulator.system import DEFAULT_BURST_RESERVE, System


@by_address
class HeatSettings(NamedTuple):
    """The settings of placement and demotion by heat."""

    count_weights: tuple[float, ...]  # the expected uses for each unit of the access counts, [H]
    written_weight: float  # how much the counts of a page weigh if all its accesses are writes
    read_margin: float  # the expected uses that a read needs beyond its costs to move up
    write_margin: float  # the same for a write; a negative one favours the faster devices
    loss_weight: float  # of the later savings that are lost if a write takes pages down
    queue_weight: float  # of a write's wait, which also delays the requests behind it
    wear_weight: float

    victim_weight: float  # of the victims' worth, in the price of room
    eviction_weight: float  # of the time to evict, in the price of room on a full device
    later_eviction_weight: float  # the same while there is room

    run_weight: float  # of the time to evict, in the choice among runs
    neighbour_age_ratio: float  # see `victims.run_around`
    max_run_pages: int

    min_reserve: float  # the fraction of a device that demotion keeps free without any bursts
    burst_reserve: float  # the fraction of the largest burst for which it keeps room


class PrefetchSettings(NamedTuple):
    """The terms of the log-odds that an extent will be read. Each weight multiplies a log2(1 + x)."""

    bias: float  # of a neighbour
    behind_bias: float  # added for the one before the read
    streak_weight: float  # x: the sequential reads that have led up to the read
    distance_weight: float  # x: the pages from the read to the extent's far end, in units of the read
    heat_weight: float  # x: four times the extent's slowest access count

    successor_bias: float
    rank_bias: float  # added for the second successor
    repeat_weight: float  # x: how often in a row it has repeated

    reads_per_hit: float  # the number of reads that an extent serves if it is read at all


# `python -m benchmarks.tuning.heat` tunes all three on the first halves of traces.
CHARGED_SETTINGS = HeatSettings(
    count_weights=(0.00672, 0.0938, 0.28, 0.19),
    written_weight=0.68,
    read_margin=1.16,
    write_margin=-0.8,
    loss_weight=5.2,
    queue_weight=1.0,
    wear_weight=1.0,
    victim_weight=0.592,
    eviction_weight=1.5,
    later_eviction_weight=1.68,
    run_weight=3.62,
    neighbour_age_ratio=0.61,
    max_run_pages=32,
    min_reserve=0.05,
    burst_reserve=DEFAULT_BURST_RESERVE,
)
BACKGROUND_SETTINGS = HeatSettings(
    count_weights=(0.064, 0.245, 0.0171, 0.032),
    written_weight=0.024,
    read_margin=0.42,
    write_margin=-0.38,
    loss_weight=1.5,
    queue_weight=1.7,
    wear_weight=1.35,
    victim_weight=0.112,
    eviction_weight=0.13,
    later_eviction_weight=0.036,
    run_weight=0.0256,
    neighbour_age_ratio=0.52,
    max_run_pages=16,
    min_reserve=0.0312,
    burst_reserve=DEFAULT_BURST_RESERVE,
)
PREFETCH_SETTINGS = PrefetchSettings(
    bias=-2.01,
    behind_bias=0.75,
    streak_weight=0.872,
    distance_weight=-0.825,
    heat_weight=0.32,
    successor_bias=0.95,
    rank_bias=-1.4,
    repeat_weight=1.81,
    reads_per_hit=1.44,
)


def heat_settings_of(system: System) -> HeatSettings:
    """Return the settings with which `heat` places and demotes on a system."""
    defaults = CHARGED_SETTINGS if system.accounting == "charged" else BACKGROUND_SETTINGS
    return defaults._replace(burst_reserve=float(system.burst_reserve))
