"""The observation as plain arrays: slots are the tasks, the only bin is the fleet, and placements are a task's offers.

Tasks that are served, or that no team can serve in time, have rows of zeros.

Axes: B rows, V offers of a task, P features of an offer.
"""

import numpy as np

from allocenv.core import FloatArray, IntArray, Observation
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.observation.columns import BEST_OFFER, IS_FLEET, IS_OFFERED
from allocenv.problems.missions.observation.describe import describe, write_squashed
from allocenv.problems.missions.state import State

FLEET_BIN = 0


@kernel
def observe(state: State, out: Observation, lo: int, hi: int) -> None:
    """Write the observation into `out`, which starts as `Observation.zeros`."""
    features = state.features

    for row in range(lo, hi):
        out.bins[row, FLEET_BIN, IS_FLEET] = 1.0
        if state.tasks.n_open[row] == 0:
            out.slot_mask[row, 0] = True  # the action that ends the episode
            continue

        describe(state, row)
        write_squashed(features.context[row], out.context[row])
        _write_mean_crew(state, row, out.bins[row, FLEET_BIN, :IS_FLEET])

        for task in state.tasks.open[row, : state.tasks.n_open[row]]:
            out.slot_bin[row, task] = FLEET_BIN
            write_squashed(features.tasks[row, task], out.slots[row, task])
            if state.offers.n_of_task[row, task] > 0:
                out.slot_mask[row, task] = True
                out.slots[row, task, IS_OFFERED] = 1.0
                write_squashed(features.offers[row, _best_offer(state, row, task)], out.slots[row, task, BEST_OFFER:])


@kernel
def placement_features(state: State, tasks: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features, [B, V, P], of the offers for each row's chosen task, [B]. `out` starts as zeros."""
    for row in range(lo, hi):
        task = as_index(tasks[row])
        if state.tasks.n_open[row] > 0 and 0 <= task < state.mission.n_tasks[row]:
            describe(state, row)
            for team, offer in enumerate(state.offers.of_task[row, task, : state.offers.n_of_task[row, task]]):
                write_squashed(state.features.offers[row, offer], out[row, team])


@kernel
def _best_offer(state: State, row: int, task: int) -> int:
    offers = state.offers
    best = as_index(0)
    best_time = np.inf
    for offer in offers.of_task[row, task, : offers.n_of_task[row, task]]:
        time = offers.start[row, offer] + offers.idle_time[row, offer]
        if time < best_time:
            best = offer
            best_time = time
    return best


@kernel
def _write_mean_crew(state: State, row: int, out: FloatArray) -> None:
    n_crews = state.crews.length[row]
    for crew in range(n_crews):
        for column in range(len(out)):
            out[column] += state.features.crews[row, crew, column] / n_crews
    write_squashed(out, out)
