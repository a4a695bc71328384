"""Computes all features of a state, when they are first asked for. Code that never observes pays nothing for them."""

import numpy as np

from allocenv.core import FloatArray
from allocenv.jit import inlined, kernel
from allocenv.problems.missions.observation.fleet import describe_crew, describe_mission
from allocenv.problems.missions.observation.offers import describe_offer
from allocenv.problems.missions.observation.outlook import update_outlook
from allocenv.problems.missions.observation.tasks import describe_task
from allocenv.problems.missions.state import State

SQUASH_LIMIT = np.float32(5.0)


@kernel
def describe(state: State, row: int) -> None:
    """Bring `state.outlook` and `state.features` up to date. At least one task must be open."""
    features = state.features
    if features.is_current[row]:
        return

    update_outlook(state, row)
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        _clear(features.tasks[row, task])
        describe_task(state, row, task)
    for crew in range(state.crews.length[row]):
        _clear(features.crews[row, crew])
        describe_crew(state, row, crew)
    for offer in range(state.offers.length[row]):
        _clear(features.offers[row, offer])
        describe_offer(state, row, offer)

    _clear(features.context[row])
    describe_mission(state, row)
    features.is_current[row] = True


@inlined
def write_squashed(features: FloatArray, out: FloatArray) -> None:
    """Map features into (-SQUASH_LIMIT, SQUASH_LIMIT), in the first columns of `out`. Small numbers change little."""
    for column in range(len(features)):
        out[column] = SQUASH_LIMIT * features[column] / (SQUASH_LIMIT + abs(features[column]))


@inlined
def _clear(features: FloatArray) -> None:
    for column in range(len(features)):
        features[column] = 0.0
