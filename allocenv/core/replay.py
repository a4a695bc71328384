"""TODO."""

from typing import NamedTuple

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.problem import Problem
from allocenv.core.solver import Solution
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray


class Replay(NamedTuple):
    """Objective and reward along a sequence of n actions."""

    costs: Array  # [n + 1] float64; the first is before any action
    rewards: FloatArray  # [n]
    illegal: BoolArray  # [n]
    metrics: dict[str, float]  # at the end
    refused: str = ""  # the first illegal action, and the reason; or that the episode is not finished
    cut_off: bool = False  # by `max_steps`, in a problem whose episodes have to be finished


def replay(problem: Problem, instance: Instance, actions: IntArray) -> Replay:
    """Carry out the actions [n, 2] in order and return their results. Raises ValueError if a cost is NaN."""
    batch = Batch(problem, 1)
    batch.load([instance])
    cut_off = False
    costs, rewards, illegal, refused, over = [float(batch.costs()[0])], [], [], "", problem.may_stop
    for action in np.asarray(actions, np.int32).reshape(-1, 2):
        outcome = batch.step(action[None])
        costs.append(float(batch.costs()[0]))
        rewards.append(outcome.rewards[0])
        illegal.append(outcome.illegal[0])
        over |= bool(outcome.terminated[0])
        cut_off |= bool(outcome.truncated[0])
        if illegal[-1] and not refused:
            refused = f"action {len(illegal)}, {_refusal(batch, instance, action)}"
    if np.isnan(costs).any():
        after = int(np.argmax(np.isnan(costs)))
        raise ValueError(f"{type(problem).__name__}.cost: expected a number, got nan after {after} actions.")
    if not over and not cut_off and not refused:
        refused = "the plan ends before the episode does"
    elif cut_off and not over and not refused:
        refused = f"cut off after {len(illegal)} actions, before the episode was finished"
    metrics = problem.metrics(batch.state, 0)
    results = np.array(costs), np.array(rewards, np.float32), np.array(illegal, np.bool_)
    return Replay(*results, metrics, refused, cut_off and not over)


def _refusal(batch: Batch, instance: Instance, action: IntArray) -> str:
    """Describe an illegal action and the rule that it breaks, by the problem's own `refusal` if it has one."""
    slot, placement = map(int, action)
    own = getattr(batch.problem, "refusal", None)
    if own is not None:
        return str(own(instance, batch.state, 0, slot, placement))
    bin, variant = divmod(placement, batch.problem.sizes.variants)
    place = f"bin {bin}" + (f" as variant {variant}" if batch.problem.sizes.variants > 1 else "")
    if not 0 <= slot < batch.problem.sizes.slots or not batch.observe().slot_mask[0, slot]:
        return f"slot {slot} to {place}: nothing can be done with this slot now"
    return f"slot {slot} to {place}: this bin may not take it now"


def better(
    problem: Problem, instance: Instance, actions: IntArray, name: str, began: float, start: Solution | None
) -> Solution:
    """Return the actions [n, 2] that `name` found since `began` as a solution, or `start` if it ranks no worse."""
    ours = replay(problem, instance, actions)
    if start is not None:
        theirs = replay(problem, instance, start.actions)
        if problem.sort_key(theirs.costs, theirs.rewards) <= problem.sort_key(ours.costs, ours.rewards):
            return start
    return Solution(actions, float(ours.costs[-1]), found_by=name, seconds=perf_counter() - began)
