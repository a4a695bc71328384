"""Playing a whole run without a `Batch`, since it has about 15,000 decisions; see `core/solving/compiled.py`."""

from functools import partial

import numpy as np

from allocenv.core import FloatArray, IntArray, Observation, Outcome, Sizes
from allocenv.core.solving.compiled import CompiledNetwork, LiveObservation
from allocenv.core.solving.linear_rule import LinearRule, best_action
from allocenv.jit import direct, kernel
from allocenv.problems.budget.rounds.model import Params, State, step
from allocenv.problems.budget.rounds.observation import observe, placement_mask


def play(params: Params, sizes: Sizes, state: State, network: CompiledNetwork) -> tuple[IntArray, FloatArray]:
    """Play the episode that a state with one row has just started. Return its actions [n, 2] and rewards [n]."""
    live = LiveObservation(
        Observation.zeros(1, sizes),
        np.zeros((1, sizes.placements), np.bool_),
        np.zeros((1, sizes.placements, sizes.placement_features), np.float32),
    )
    actions = np.zeros((state.steps_left.item(), 2), np.int32)
    rewards = np.zeros(len(actions), np.float32)

    observe(params, state, live.obs, 0, 1)
    placement_mask(params, state, np.zeros(1, np.int32), live.placement_mask, 0, 1)
    arguments = (params, state, live, Outcome.zeros(1), actions, rewards)

    if isinstance(network, LinearRule):  # it needs no Python between two steps, which would take most of the time
        n_steps = _play_rule(network, *arguments)
    else:
        choose = network.chooser(live)
        advance = partial(direct(_advance, *arguments, 0), *arguments)
        for n_steps in range(1, len(actions) + 1):
            actions[n_steps - 1, 0], actions[n_steps - 1, 1] = choose()
            if not advance(n_steps - 1):
                break
    return actions[:n_steps].copy(), rewards[:n_steps].copy()


@kernel
def _play_rule(
    rule: LinearRule,
    params: Params,
    state: State,
    live: LiveObservation,
    outcome: Outcome,
    actions: IntArray,
    rewards: FloatArray,
) -> int:
    """Play to the end, and return the number of steps."""
    for index in range(len(actions)):
        actions[index, 0], actions[index, 1] = best_action(rule, live)
        if not _advance(params, state, live, outcome, actions, rewards, index):
            return index + 1
    return len(actions)


@kernel
def _advance(
    params: Params,
    state: State,
    live: LiveObservation,
    outcome: Outcome,
    actions: IntArray,
    rewards: FloatArray,
    index: int,
) -> bool:
    """Apply the action at this index, and observe the result. Return whether the episode goes on."""
    step(params, state, actions[index : index + 1], outcome, 0, 1)
    rewards[index] = outcome.rewards[0]

    observe(params, state, live.obs, 0, 1)
    placement_mask(params, state, actions[index, :1], live.placement_mask, 0, 1)
    return bool(live.obs.slot_mask[0, 0])
