"""Replaying a plan in the environment, which is the sole authority on its legality and its objective."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core.arrays import take_rows
from allocenv.core.batch import Batch
from allocenv.core.problem.base import Problem
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solution
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray, State
from allocenv.utils.errors import UserError

NO_PLAN = "it has found no valid plan"


class Replay(NamedTuple):
    """The objective values and rewards along a sequence of n actions."""

    costs: Array  # [n + 1]  starting with the cost before any action
    rewards: FloatArray  # [n]
    illegal: BoolArray  # [n]
    metrics: dict[str, float]  # final metrics
    refused: str = ""  # why the plan is invalid; empty if it is valid
    cut_off: bool = False  # `max_steps` ended an episode that had to be finished
    state: State = None  # the final state, with one row


def replay(problem: Problem, instance: Instance, actions: IntArray) -> Replay:
    """Apply the actions [n, 2] in order, starting from the instance.

    Raises:
        UserError: the problem's `cost` is NaN at some point.
    """
    batch = Batch(problem, 1)
    batch.load([instance])
    actions = np.asarray(actions, np.int32).reshape(-1, 2)

    costs = np.empty(len(actions) + 1)
    rewards = np.empty(len(actions), np.float32)
    illegal = np.empty(len(actions), np.bool_)
    costs[0] = problem.cost(batch.state, 0)
    complete = problem.may_stop
    truncated = False
    refused = ""

    for step, action in enumerate(actions):
        outcome = batch.step(action[None])
        costs[step + 1] = problem.cost(batch.state, 0)
        rewards[step] = outcome.rewards[0]
        illegal[step] = outcome.illegal[0]
        complete |= bool(outcome.terminated[0])
        truncated |= bool(outcome.truncated[0])

        if illegal[step] and not refused:
            slot, placement = action.tolist()
            refused = f"action {step + 1}, {problem.explain_illegal(instance, batch.state, 0, slot, placement)}"

    if np.isnan(costs).any():
        n_actions = int(np.argmax(np.isnan(costs)))
        raise UserError(f"{type(problem).__name__}.cost: expected a number, got nan after {n_actions} actions.")

    if not complete and not refused:
        if truncated:
            refused = f"cut off after {len(actions)} actions, before the episode was finished"
        else:
            refused = "the plan ends before the episode does" if len(actions) else NO_PLAN

    metrics = problem.metrics(batch.state, 0)
    return Replay(costs, rewards, illegal, metrics, refused, cut_off=truncated and not complete, state=batch.state)


def replay_together(problem: Problem, instances: Sequence[Instance], plans: Sequence[IntArray]) -> list[Replay]:
    """Replay one plan [n, 2] on each instance, side by side. A valid plan's `costs` are only the first and the last."""
    batch = Batch(problem, len(instances))
    batch.load(instances)
    start_costs = batch.costs()

    lengths = np.array([len(plan) for plan in plans])
    actions = np.tile(np.array(problem.noop_action, np.int32), (lengths.max(), batch.n, 1))
    for row, plan in enumerate(plans):
        actions[: len(plan), row] = plan

    rewards = np.zeros((batch.n, len(actions)), np.float32)
    illegal = np.zeros(rewards.shape, np.bool_)
    replays = {}
    for step, step_actions in enumerate(actions):
        outcome = batch.step(step_actions)
        rewards[:, step] = outcome.rewards
        illegal[:, step] = outcome.illegal

        for row in np.flatnonzero((lengths == step + 1) & (outcome.terminated | problem.may_stop)).tolist():
            costs = np.array([start_costs[row], problem.cost(batch.state, row)])
            if not illegal[row].any() and not np.isnan(costs).any():
                state = take_rows(batch.state, np.array([row]))
                metrics = problem.metrics(batch.state, row)
                replays[row] = Replay(costs, rewards[row, : step + 1], illegal[row, : step + 1], metrics, state=state)

    # On its own, a replay also says what is wrong with a plan.
    return [replays.get(row) or replay(problem, instances[row], plans[row]) for row in range(batch.n)]


def best_solution(
    problem: Problem, instance: Instance, actions: IntArray, name: str, start_time: float, incumbent: Solution | None
) -> Solution:
    """Return a solver's actions as a solution, unless the incumbent ranks at least as well.

    Args:
        problem: the problem used to replay and rank both plans.
        instance: the instance that both plans start from.
        actions: the solver's plan, [n, 2].
        name: the solver's name.
        start_time: the time of the `clock` when the solver started.
        incumbent: the solver's warm-start solution, if any.
    """
    candidate = replay(problem, instance, actions)

    if incumbent is not None:
        known = replay(problem, instance, incumbent.actions)
        if problem.sort_key(known.costs, known.rewards) <= problem.sort_key(candidate.costs, candidate.rewards):
            return incumbent
    return Solution(actions, float(candidate.costs[-1]), found_by=name, seconds=clock.tick() - start_time)
