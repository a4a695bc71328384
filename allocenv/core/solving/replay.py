"""Replaying a plan in the environment, which is the sole authority on its legality and its objective."""

from collections.abc import Iterator

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.problem.base import Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving import clock
from allocenv.core.solving.plain_episode import PlainEpisode
from allocenv.core.solving.solver import Replay, Solution
from allocenv.core.types import Instance, IntArray, State
from allocenv.utils.errors import UserError

NO_PLAN = "it has found no valid plan"


def replay(problem: Problem, instance: Instance, actions: IntArray) -> Replay:
    """Apply the actions [n, 2] in order, starting from the instance.

    Raises:
        UserError: the problem's `cost` is NaN at some point.
    """
    actions = np.asarray(actions, np.int32).reshape(-1, 2)
    if isinstance(problem, EpisodeProblem) and not problem.shapes_reward:
        return _replay_plainly(problem, instance, actions) or _replay_in_batch(problem, instance, actions)
    return _replay_in_batch(problem, instance, actions)


def states_along(problem: Problem, instance: Instance, actions: IntArray) -> Iterator[State]:
    """Yield the state at the start, and after each of the actions [n, 2]. It has one row, and changes in place."""
    batch = Batch(problem, 1)
    batch.load([instance])
    yield batch.state

    for action in actions:
        batch.step(action[None])
        yield batch.state


def _replay_in_batch(problem: Problem, instance: Instance, actions: IntArray) -> Replay:
    batch = Batch(problem, 1)
    batch.load([instance])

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

    metrics = problem.reported_metrics(batch.state, 0)
    return Replay(costs, rewards, illegal, metrics, refused, cut_off=truncated and not complete, state=batch.state)


def _replay_plainly(problem: EpisodeProblem, instance: Instance, actions: IntArray) -> Replay | None:
    """Return the replay of a valid plan. For any other, return None, since only a batch can say what is wrong."""
    episode = PlainEpisode(problem, instance)
    for item, place in actions.tolist():
        if not episode.is_running:
            return None
        episode.step(item, place)

    if not episode.is_valid:
        return None
    state = episode.batch_state()
    return Replay.of_valid_plan(episode.costs, episode.rewards, problem.reported_metrics(state, 0), state)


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
