"""The rules of time, travel and reward, and their values in each preset."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array

# Distance metrics. Travel takes distance / speed.
NO_TRAVEL = 0
MANHATTAN = 1
CHEBYSHEV = 2
EUCLIDEAN = 3

# Step functions: ours, which is event-driven, or a published one (see `paper/`).
EVENTS = 0
PAPER_GRID = 1
PAPER_ELECTRIC = 2


class Rules(NamedTuple):
    """The rules of time, travel and reward."""

    horizon: float = 100.0  # the end of the episode
    refill_every: float = 0.0  # empty slots are refilled at multiples of this; 0: at once
    period: float = 0.0  # waiting ends at the next multiple of this at the latest; 0: at events only
    decay: float = 1.0  # the factor on a task's value per unit of time, after `grace`
    grace: float = 0.0  # the time that a task spends in its slot before it starts to decay
    decay_needs: bool = False  # needs shrink by the same factor (rounded up) until the team is complete
    metric: int = NO_TRAVEL
    speed: float = 1.0
    single: bool = False  # each entity leaves on its own and waits at the task; otherwise the team leaves together
    makespan: bool = False  # minimise the time at which the last entity is home; otherwise maximise value minus cost
    wait_limit: float = np.inf  # with `single`, the longest time that an entity waits for its team
    gamma: float = 1.0  # rewards earned at time t are multiplied by gamma ** t
    stepping: int = EVENTS


_ROUTING_RULES = Rules(horizon=200.0, metric=EUCLIDEAN, speed=0.2, single=True, makespan=True, wait_limit=10.0)

# The constants are those of arXiv 2407.00496 and of the public code of DCMRTA and HeteroMRTA.
PRESET_RULES: dict[str, Rules] = {
    "rbf": Rules(
        horizon=100.0, refill_every=5.0, period=1.0, decay=0.99, grace=10.0, decay_needs=True, metric=MANHATTAN
    ),
    # The published decay (0.95 per step after 15) never took effect. With it, travel of 50 steps leaves nothing to earn
    # (2 of 1,680 by the best rule), so it is off here too. The parameter `decay` turns it on.
    "material": Rules(horizon=150.0, refill_every=5.0, period=5.0, grace=15.0, metric=CHEBYSHEV),
    "electric": Rules(horizon=100.0, refill_every=5.0, period=1.0, decay=0.9, grace=10.0, decay_needs=True),
    "almighty": Rules(horizon=1.0),
    "dcmrta": _ROUTING_RULES,
    "heteromrta": _ROUTING_RULES,
}
ROUTING_PRESETS = ("dcmrta", "heteromrta")
MODES = ("fixed", "paper")
PAPER_STEPPING = {"rbf": PAPER_GRID, "material": PAPER_GRID, "electric": PAPER_ELECTRIC, "almighty": EVENTS}


def preset_rules(preset: str, mode: str) -> Rules:
    """Return the rules of a preset.

    Raises:
        ValueError: the preset is unknown, or does not support the mode.
    """
    if preset not in PRESET_RULES:
        raise ValueError(f"Expected a preset among {', '.join(PRESET_RULES)}, got {preset!r}.")
    if mode not in MODES:
        raise ValueError(f"Expected a mode among {', '.join(MODES)}, got {mode!r}.")

    if mode == "fixed":
        return PRESET_RULES[preset]
    if preset in ROUTING_PRESETS:
        raise ValueError(f"Expected mode 'fixed' for {preset}: paper mode exists only for {', '.join(PAPER_STEPPING)}.")

    # The published controller acts at every step.
    return PRESET_RULES[preset]._replace(stepping=PAPER_STEPPING[preset], period=1.0)


def travel_times(rules: Rules, offsets: Array) -> Array:
    """Return the travel times [...] for differences of positions [..., 2]. Kernels use `model.travel_time`."""
    if rules.metric == NO_TRAVEL:
        return np.zeros(offsets.shape[:-1])

    if rules.metric == MANHATTAN:
        distances = np.abs(offsets).sum(axis=-1)
    elif rules.metric == CHEBYSHEV:
        distances = np.abs(offsets).max(axis=-1)
    else:
        distances = np.sqrt((offsets**2).sum(axis=-1))
    return np.asarray(distances / rules.speed)
