"""The surcharges with which teams are built, so that the cheapest team is also near and spares scarce entities.

Each of the three prices is a linear function of the round's features (`features.py`), and is at least zero.
The plain rules have no tuned prices. There, time costs the value that decays meanwhile: see `plain_prices`.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.problems.task.model import value_at
from allocenv.problems.task.params import PLAIN, Params
from allocenv.problems.task.state import State
from allocenv.problems.task.teams.features import LOAD, OPEN_BINS, PRESSURE, QUEUE
from allocenv.problems.task.teams.scaling import TIME_UNIT
from allocenv.problems.task.teams.scratch import Scratch

_columns = FeatureTable()

TRAVEL_PRICE = _columns.add("price of travelling a tenth of the horizon, in mean entity costs")
TRAVEL_PRICE_X_PRESSURE = _columns.add("the same x pressure")
TRAVEL_PRICE_X_LOAD = _columns.add("the same x load")

OPPORTUNITY_PRICE = _columns.add("price of an entity's savings for other tasks, divided by the number of open slots")
OPPORTUNITY_PRICE_X_PRESSURE = _columns.add("the same x pressure")
OPPORTUNITY_PRICE_X_LOAD = _columns.add("the same x load")

BIN_TIME_PRICE = _columns.add("price of occupying a slot for a tenth of the horizon while tasks queue, in mean values")
BIN_TIME_PRICE_X_PRESSURE = _columns.add("the same x pressure")
BIN_TIME_PRICE_X_LOAD = _columns.add("the same x load")
BIN_TIME_PRICE_X_QUEUE = _columns.add("the same x unopened tasks per slot")

N_COEFFICIENTS = len(_columns.descriptions)

#: The coefficients with which the environment proposes teams, in the order of the columns. They were found once by
#: CMA-ES on generated instances of each preset, and are now part of the dynamics.
PRESET_COEFFICIENTS = {
    "rbf": (0.202, 0.122, -0.014, 0.320, 0.087, -0.484, 0.349, 0.350, 0.214, 0.010),
    "material": (-0.440, 0.159, -0.135, -0.373, -0.156, -0.112, 0.337, 0.190, 0.062, -0.049),
    "electric": (-0.129, -0.047, 0.012, -0.117, -0.117, 0.148, 0.0, 0.0, 0.0, 0.0),
    "almighty": (-0.048, 0.014, -0.011, -0.090, -0.032, -0.073, 0.0, 0.0, 0.0, 0.0),
    PLAIN: (0.0,) * N_COEFFICIENTS,
}

#: The price of travelling for the whole horizon, in mean values. It only decides between teams that earn the same.
TIE_BREAKING_PRICE = 1e-4


class Surcharges(NamedTuple):
    """The surcharges used to build the teams of a round."""

    travel: float  # per unit of time that a member travels
    opportunity: float  # per unit of cost that a member would save the other open tasks
    bin_time: float  # per unit of time that the bin stays occupied
    prefers_nearby: bool  # bin time has a price in some rounds, so teams are built by `build_nearby_team`


@kernel
def round_prices(params: Params, state: State, scratch: Scratch, coefficients: Array, row: int) -> Surcharges:
    """Return the prices, computed from the coefficients [N_COEFFICIENTS] and the round features."""
    features = scratch.features[row]
    pressure = features[PRESSURE]
    load = features[LOAD]
    time_unit = TIME_UNIT * params.horizon

    mean_cost = 0.0
    for entity in range(state.n_entities[row]):
        mean_cost += state.cost[row, entity] / state.n_entities[row]

    travel = coefficients[TRAVEL_PRICE]
    travel += coefficients[TRAVEL_PRICE_X_PRESSURE] * pressure
    travel += coefficients[TRAVEL_PRICE_X_LOAD] * load
    travel_price = max(travel, 0.0) * mean_cost / time_unit

    opportunity = coefficients[OPPORTUNITY_PRICE]
    opportunity += coefficients[OPPORTUNITY_PRICE_X_PRESSURE] * pressure
    opportunity += coefficients[OPPORTUNITY_PRICE_X_LOAD] * load
    n_open = round(features[OPEN_BINS] * state.n_bins[row])
    opportunity_price = max(opportunity, 0.0) / max(n_open, 1)

    bin_time = coefficients[BIN_TIME_PRICE]
    bin_time += coefficients[BIN_TIME_PRICE_X_PRESSURE] * pressure
    bin_time += coefficients[BIN_TIME_PRICE_X_LOAD] * load
    bin_time += coefficients[BIN_TIME_PRICE_X_QUEUE] * features[QUEUE]
    has_queue = state.next_task[row] < state.n_tasks[row]
    bin_time_price = max(bin_time, 0.0) * state.value_unit[row] / time_unit if has_queue else 0.0

    return Surcharges(travel_price, opportunity_price, bin_time_price, coefficients[BIN_TIME_PRICE] != 0.0)


@kernel
def plain_prices(params: Params, state: State, row: int, task_bin: int) -> Surcharges:
    """Return the prices of a task's team under the plain rules.

    The work starts when the last member arrives, so the value that decays is a price on the team's time, and not on
    each member's. It is the rate of decay at the earliest time at which the task could be done.
    """
    earliest_finish = state.now[row] + state.task_work[row, state.bin_task[row, task_bin]]
    decay_price = -np.log(params.decay) * value_at(params, state, row, task_bin, earliest_finish)
    travel_price = TIE_BREAKING_PRICE * state.value_unit[row] / params.horizon
    return Surcharges(travel_price, 0.0, decay_price, True)
