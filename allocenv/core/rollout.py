"""Batches of instances, policies that act on them, and solvers that plan for one within a time limit.

A `Batch` steps the instances of one problem together; no other module uses threads for that. `rollout` runs a policy
to the end of an episode, `replay` carries out a plan and says what it reaches or why it is illegal.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.clock import is_counted, perf_counter
from allocenv.core.problem import Problem
from allocenv.core.solver import Solution, SolverOptions, never
from allocenv.core.types import BoolArray, FloatArray, Instance, IntArray


class Policy(Protocol):
    """Function that chooses one (slot, placement) for each instance of a batch.

    The name of a policy that reads more of `batch.state` than an agent could observe starts with `oracle_`.
    """

    def __call__(self, batch: Batch) -> IntArray:
        """Return the actions [B, 2]."""


class Rollout(NamedTuple):
    """One episode of a policy."""

    actions: IntArray  # [n, 2]
    rewards: FloatArray  # [n]
    metrics: dict[str, float]  # at the end
    cost: float  # the objective at the end
    valid: bool  # a plan: every action was legal, and the episode was finished if it has to be


def rollout(
    problem: Problem,
    instances: Sequence[Instance],
    policy: Policy,
    steps: int | None = None,
    stop: Callable[[], bool] = never,
) -> list[Rollout]:
    """Run the policy for one episode on each instance, in parallel; end early after `steps` or when `stop` says so."""
    batch = Batch(problem, len(instances))
    batch.load(instances)
    most = problem.max_steps if steps is None else steps
    live, legal, over = np.ones((3, batch.n), np.bool_)
    over[:] = problem.may_stop
    actions: list[IntArray] = []
    rewards: list[FloatArray] = []
    found: dict[int, Rollout] = {}

    def end(rows: BoolArray) -> None:
        for b in np.flatnonzero(rows).tolist():
            played = np.array([each[b] for each in actions], np.int32).reshape(-1, 2)
            earned = np.array([each[b] for each in rewards], np.float32)
            state = batch.state
            valid = bool(legal[b] and over[b])
            found[b] = Rollout(played, earned, problem.metrics(state, b), float(problem.cost(state, b)), valid)

    while live.any() and len(actions) < most and not stop():
        chosen = np.array(policy(batch), np.int32)
        chosen[~live] = problem.noop_action
        outcome = batch.step(chosen)
        actions.append(chosen)
        rewards.append(outcome.rewards.copy())
        legal &= ~(live & outcome.illegal)
        over |= live & outcome.terminated
        ended = live & (outcome.terminated | outcome.truncated)
        end(ended)
        live &= ~ended
    end(live)
    return [found[b] for b in range(batch.n)]


class PolicySolver:
    """Solver that runs a policy for one episode. Its objective is infinite if that is no valid plan.

    A wall-time limit cuts the episode short only where that cannot pass for a result: if there is a known solution to
    return instead, or if an unfinished episode is no plan anyway. Under the counted clock, whose limits are meant for
    searches, the episode always runs to the end.
    """

    def __init__(self, make: Callable[[Any, np.random.Generator], Policy], name: str = "") -> None:
        self.make, self.name = make, name

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()
        must_finish = is_counted() or (problem.may_stop and options.start is None)
        cut_off = False

        def late() -> bool:
            nonlocal cut_off
            cut_off = options.stop() or (not must_finish and perf_counter() - began > options.seconds)
            return cut_off

        (played,) = rollout(problem, [instance], self.make(problem, options.rng), stop=late)
        reached = played.cost if played.valid else np.inf
        if options.start is not None and (cut_off or options.start.objective <= reached):
            return options.start
        return Solution(played.actions, reached, found_by=self.name, seconds=perf_counter() - began)
