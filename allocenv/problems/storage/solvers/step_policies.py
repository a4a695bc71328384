"""The baselines that the environment's actions can express, one decision at a time. Evaluations replay them instead."""

from collections.abc import Callable

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import MakePolicy, Policy
from allocenv.problems.storage.episode import REQUEST_SLOT, BatchState
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.heat import choose_target
from allocenv.problems.storage.simulator.heat_settings import prefetch_settings_of
from allocenv.problems.storage.simulator.serving import STAY
from allocenv.problems.storage.solvers.heat import choose_by_readahead, choose_by_rule
from allocenv.problems.storage.solvers.registry import TUNED_HEAT


def step_policies(problem: Storage) -> dict[str, MakePolicy]:
    """Return the policies of the problem's mode by name."""
    heat = TUNED_HEAT if problem.heat_settings else "heat"  # the environment evicts by these settings

    policies: dict[str, Policy] = {heat: heat_policy}
    if problem.mode == "migration":
        policies |= {"readahead": _readahead_policy, "no_prefetch": _passive_policy}
    else:
        policies |= {"slow_only": _passive_policy}
    return {name: _always(policy) for name, policy in policies.items()}


def heat_policy(batch: Batch[Storage]) -> IntArray:
    """Return the actions of `heat` in the problem's mode, [B, 2]."""
    return _actions(batch, _prefetch_by_heat if batch.problem.mode == "migration" else _place_by_heat)


def _readahead_policy(batch: Batch[Storage]) -> IntArray:
    return _actions(batch, _read_ahead)


def _passive_policy(batch: Batch[Storage]) -> IntArray:
    return np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))


def _always(policy: Policy) -> MakePolicy:
    return lambda problem, rng: policy


def _actions(batch: Batch[Storage], choose: Callable[[Storage, BatchState, int], tuple[int, int]]) -> IntArray:
    actions = _passive_policy(batch)
    for row in range(batch.n):
        if batch.problem.steps_left(batch.state, row) > 0:  # or a kernel might read past the end of the trace
            actions[row] = choose(batch.problem, batch.state, row)
    return actions


def _place_by_heat(problem: Storage, state: BatchState, row: int) -> tuple[int, int]:
    trace, _, system, _, tables = problem.setup_of(state, row)
    knowledge = (trace.requests, system, tables.history, tables.settings)
    target = choose_target(*knowledge, state.model, state.prices, row)
    return problem.noop_action if target == STAY else (REQUEST_SLOT, target)


def _prefetch_by_heat(problem: Storage, state: BatchState, row: int) -> tuple[int, int]:
    trace, system, compiled_system, _, tables = problem.setup_of(state, row)
    knowledge = (trace.requests, compiled_system, tables.history, tables.settings, prefetch_settings_of(system))
    return choose_by_rule(*knowledge, state.model, state.prices, state.candidates, row)


def _read_ahead(problem: Storage, state: BatchState, row: int) -> tuple[int, int]:
    _, _, system, _, tables = problem.setup_of(state, row)
    return choose_by_readahead(system, tables.history, state.model, state.candidates, row)
