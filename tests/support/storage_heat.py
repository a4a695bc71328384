"""The rule `heat` through the actions of an agent. The product runs it inside the simulator."""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.problems.storage.episode import REQUEST_SLOT
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.heat import (
    choose_target,
)
from allocenv.problems.storage.simulator.heat_settings import prefetch_settings_of
from allocenv.problems.storage.simulator.serving import STAY
from allocenv.problems.storage.solvers.heat import _choose_by_rule


def heat_policy(batch: Batch[Storage]) -> IntArray:
    """Return the rule's actions in the problem's mode, [B, 2]."""
    problem = batch.problem
    state = batch.state
    actions = np.empty((batch.n, 2), np.int32)

    for row in range(batch.n):
        trace, _, system, _, tables = problem.setup_of(state, row)
        knowledge = (trace.requests, system, tables.history, tables.settings)

        if problem.steps_left(state, row) <= 0:
            actions[row] = problem.noop_action
        elif problem.mode == "migration":
            prefetching = (prefetch_settings_of(problem.system), state.model, state.prices, state.candidates)
            actions[row] = _choose_by_rule(*knowledge, *prefetching, row)
        else:
            target = choose_target(*knowledge, state.model, state.guard, state.prices, row)
            actions[row] = problem.noop_action if target == STAY else (REQUEST_SLOT, target)
    return actions
