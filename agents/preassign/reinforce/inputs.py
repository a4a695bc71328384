"""The inputs of both stages: a task's query, and an entity's key for that task.

Each begins with the F raw features, which are all that the paper uses. The inputs after them relate the entity to the
team that it would join. None of them needs a search, and the constants scale each to about -2 to 2.

`lacking` [K] is the part of the task's need that the team does not cover yet, and `arrival` is the longest travel time
of its members. In stage one, the team is empty.
"""

import numpy as np

from allocenv.agents.preassign.observation import AMOUNT_TOLERANCE, Dispatches
from allocenv.core import FloatArray
from allocenv.jit import kernel

N_TEAM_INPUTS = 4
N_PAIR_INPUTS = 9
TINY = 1e-3  # keeps logarithms finite


@kernel
def write_query_inputs(
    out: FloatArray, rounds: Dispatches, row: int, task: int, lacking: FloatArray, arrival: float, supply: float
) -> None:
    """Write the inputs [F + 4] of a task. `supply` is the sum of all abilities of the entities that it may get."""
    n_raw = rounds.tasks.shape[2]
    for column in range(n_raw):
        out[column] = rounds.tasks[row, task, column]

    total_lacking = TINY
    for k in range(len(lacking)):
        out[1 + k] = lacking[k]
        total_lacking += lacking[k]

    out[n_raw] = np.log(total_lacking / len(lacking)) + 1
    out[n_raw + 1] = np.log(supply / total_lacking + TINY) - 1.5
    out[n_raw + 2] = _scaled_time(arrival) - 1
    out[n_raw + 3] = 3 * rounds.time_left[row, task] - 1.5


@kernel
def write_key_inputs(
    out: FloatArray, rounds: Dispatches, row: int, entity: int, task: int, lacking: FloatArray, arrival: float
) -> None:
    """Write the inputs [F + 9] of an entity for a task. It must have an ability that the team lacks."""
    n_raw = rounds.entities.shape[2]
    for column in range(n_raw):
        out[column] = rounds.entities[row, entity, column]

    total_ability = total_lacking = total_useful = weighted_useful = largest_lacking = largest_rest = 0.0
    for k in range(len(lacking)):
        ability = rounds.entities[row, entity, 1 + k]
        useful = min(ability, lacking[k])
        total_ability += ability
        total_lacking += lacking[k]
        total_useful += useful
        weighted_useful += useful * lacking[k]
        largest_lacking = max(largest_lacking, lacking[k])
        largest_rest = max(largest_rest, lacking[k] - useful)

    cost = (rounds.cost[row, entity, task] + TINY) * len(lacking)
    travel = rounds.travel[row, entity, task]

    pair = out[n_raw:]
    pair[0] = 3 * np.log(total_useful / cost) - 1.5  # yield per cost
    pair[1] = 3 * np.log(weighted_useful / largest_lacking / cost) - 1  # the same, weighted by what is lacking
    pair[2] = 3 * total_useful / total_lacking - 1  # the share of the need that it covers
    pair[3] = 3 * total_useful / total_ability - 2  # the share of its abilities that is used
    pair[4] = largest_rest < AMOUNT_TOLERANCE  # it completes the team
    pair[5] = 3 * largest_rest / largest_lacking - 2  # the share of the largest gap that remains
    pair[6] = 2 / (1 + 12 * largest_rest)  # it nearly completes the team
    pair[7] = _scaled_time(travel) - 1
    pair[8] = _scaled_time(max(travel - arrival, 0.0))  # how much it delays the team


@kernel
def _scaled_time(fraction_of_horizon: float) -> float:
    return min(30 * fraction_of_horizon, 4.0)
