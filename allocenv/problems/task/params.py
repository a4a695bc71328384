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
    is_plain: bool = False  # `grace` counts from a task's arrival, and teams are built to save value from decay


class Rules(NamedTuple):
    """The choices that a file or the problem's parameters can make. None leaves one open."""

    preset: str | None = None
    horizon: float | None = None
    speed: float | None = None
    decay: float | None = None


DEFAULT_PRESET = "rbf"  # for generated instances
PLAIN = "plain"  # for a file that names no preset
PARAMETER_RANGES = {"horizon": (1e-6, 1e9), "speed": (1e-12, 1e9), "decay": (1e-6, 1.0), "grace": (0.0, 1e9)}

# Apart from the plain rules, the constants come from arXiv 2407.00496.
PRESET_PARAMS: dict[str, Params] = {
    "rbf": Params(
        horizon=100.0, refill_interval=5.0, period=1.0, decay=0.99, grace=10.0, decay_needs=True, metric=MANHATTAN
    ),
    # The published decay (0.95 per step after 15) never took effect. With it, a 50-step trip leaves nothing to earn
    # (2 out of 1,680 with the best rule), so it is disabled here too. The `decay` parameter enables it.
    "material": Params(horizon=150.0, refill_interval=5.0, period=5.0, grace=15.0, metric=CHEBYSHEV),
    "electric": Params(horizon=100.0, refill_interval=5.0, period=1.0, decay=0.9, grace=10.0, decay_needs=True),
    "almighty": Params(horizon=1.0),
    PLAIN: Params(metric=MANHATTAN, is_plain=True),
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

    if preset == PLAIN:
        raise UserError(f"Expected one of the paper's presets with mode='paper', got {preset!r}.")

    # The published controller acts at every step.
    return PRESET_PARAMS[preset]._replace(step_function=PAPER_STEP_FUNCTIONS[preset], period=1.0)


def with_rules(params: Params, rules: Rules) -> Params:
    """Return the constants with the horizon, the speed and the decay that the rules state.

    Raises:
        UserError: the rules state a speed, but nothing travels.
    """
    if rules.speed is not None and params.metric == NO_TRAVEL:
        raise UserError(f"speed={rules.speed:g} has no effect, since nothing travels in this preset. Leave it out.")

    return params._replace(
        horizon=float(rules.horizon or params.horizon),
        speed=float(rules.speed or params.speed),
        decay=float(rules.decay or params.decay),
    )


def distances(metric: int, offsets: Array) -> Array:
    """Return the lengths [...] of position offsets [..., 2]. Kernels use `model.distance`."""
    if metric == NO_TRAVEL:
        return np.zeros(offsets.shape[:-1])
    if metric == MANHATTAN:
        return np.asarray(np.abs(offsets).sum(axis=-1))
    if metric == CHEBYSHEV:
        return np.asarray(np.abs(offsets).max(axis=-1))
    return np.asarray(np.sqrt((offsets**2).sum(axis=-1)))


def travel_times(params: Params, offsets: Array) -> Array:
    """Return the travel times [...] for position offsets [..., 2]. Kernels use `model.travel_time`."""
    return np.asarray(distances(params.metric, offsets) / params.speed)
