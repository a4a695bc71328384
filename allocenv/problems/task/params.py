"""The constants of time, travel and decay, and their values in each preset."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.utils.errors import UserError

# Distance metrics. Travel takes distance / speed.
NO_TRAVEL = 0
MANHATTAN = 1
CHEBYSHEV = 2
EUCLIDEAN = 3

# Step functions: our event-driven one, or one of the published ones (see `paper/`).
EVENT_DRIVEN = 0
PAPER_GRID = 1
PAPER_ELECTRIC = 2


class Params(NamedTuple):
    """The constants of time, travel and decay."""

    horizon: float = 100.0  # the end of the episode
    refill_interval: float = 0.0  # empty bins are refilled at multiples of this; 0: immediately
    period: float = 0.0  # a wait ends no later than the next multiple of this; 0: only at events
    decay: float = 1.0  # the factor applied to a task's value per unit of time, after `grace`
    grace: float = 0.0  # the time that a task spends in its bin before it starts to decay
    decay_needs: bool = False  # needs shrink by the same factor (rounded up) until the team is complete
    metric: int = NO_TRAVEL
    speed: float = 1.0
    step_function: int = EVENT_DRIVEN


# The constants come from arXiv 2407.00496.
PRESET_PARAMS: dict[str, Params] = {
    "rbf": Params(
        horizon=100.0, refill_interval=5.0, period=1.0, decay=0.99, grace=10.0, decay_needs=True, metric=MANHATTAN
    ),
    # The published decay (0.95 per step after 15) never took effect. With it, a 50-step trip leaves nothing to earn
    # (2 out of 1,680 with the best rule), so it is disabled here too. The `decay` parameter enables it.
    "material": Params(horizon=150.0, refill_interval=5.0, period=5.0, grace=15.0, metric=CHEBYSHEV),
    "electric": Params(horizon=100.0, refill_interval=5.0, period=1.0, decay=0.9, grace=10.0, decay_needs=True),
    "almighty": Params(horizon=1.0),
}
MODES = ("fixed", "paper")
PAPER_STEP_FUNCTIONS = {"rbf": PAPER_GRID, "material": PAPER_GRID, "electric": PAPER_ELECTRIC, "almighty": EVENT_DRIVEN}


def preset_params(preset: str, mode: str) -> Params:
    """Return the constants of a preset.

    Raises:
        ValueError: the preset or the mode is unknown.
    """
    if preset not in PRESET_PARAMS:
        raise UserError(f"Expected a preset among {', '.join(PRESET_PARAMS)}, got {preset!r}.")
    if mode not in MODES:
        raise UserError(f"Expected a mode among {', '.join(MODES)}, got {mode!r}.")

    if mode == "fixed":
        return PRESET_PARAMS[preset]

    # The published controller acts at every step.
    return PRESET_PARAMS[preset]._replace(step_function=PAPER_STEP_FUNCTIONS[preset], period=1.0)


def travel_times(params: Params, offsets: Array) -> Array:
    """Return the travel times [...] for position offsets [..., 2]. Kernels use `model.travel_time`."""
    if params.metric == NO_TRAVEL:
        return np.zeros(offsets.shape[:-1])

    if params.metric == MANHATTAN:
        distances = np.abs(offsets).sum(axis=-1)
    elif params.metric == CHEBYSHEV:
        distances = np.abs(offsets).max(axis=-1)
    else:
        distances = np.sqrt((offsets**2).sum(axis=-1))
    return np.asarray(distances / params.speed)
