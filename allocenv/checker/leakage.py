"""Checks for leakage, in addition to the replay of every plan by the environment.

A method whose name does not start with `oracle_` must not know the future: if the hidden part of an instance changes,
it must act the same until it can observe the change. And a trained policy must not be evaluated on its training data,
nor may the rewards of its training depend on data that is kept for tests.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from copy import copy
from dataclasses import fields, is_dataclass
from functools import partial
from itertools import count
from typing import Any

import numpy as np

from allocenv.checker.future import N_CHECKED_STEPS, follows_states, have_same_observation, later_steps, other_future
from allocenv.core import FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving.clock import counted
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import ORACLE, Solution, Solver, SolverOptions
from allocenv.evaluation.inputs.instances import with_room_for
from allocenv.heuristics import random_legal
from allocenv.problems.registry import built_in, spec_of
from allocenv.problems.variants import control_of

# The warnings, as tables show them.
READS_THE_FUTURE = "READS THE FUTURE"
NOT_REPRODUCIBLE = "NOT REPRODUCIBLE"  # so leakage cannot be checked
TRAINED_ON_THESE = "TRAINED ON THESE INSTANCES"
REWARDS_READ_TEST_DATA = "ITS REWARDS READ TEST DATA"

N_CHECKED_INSTANCES = 2
N_STEPS_AFTER_CUT = 10
N_CHECKED_REWARDS = 500  # of each training instance


def leakage_warnings(
    problem: Problem,
    instances: Sequence[Instance],
    solvers: Mapping[str, Solver],
    seed: int = 0,
    seconds: float = np.inf,
) -> dict[str, str]:
    """Return a warning for each method that reads the future or cannot be checked. Oracles are exempt."""
    instances = [spec_of(problem).report.excerpt(instance) for instance in instances[:N_CHECKED_INSTANCES]]
    if not declares_future(problem, instances[0]):
        return {}

    warnings = {}
    for name, solver in solvers.items():
        if name.startswith(ORACLE):
            continue
        if not is_reproducible(problem, instances[0], solver, seed, seconds):
            warnings[name] = NOT_REPRODUCIBLE
        elif reads_the_future(problem, instances, solver, seed, seconds):
            warnings[name] = READS_THE_FUTURE
    return warnings


def declares_future(problem: Problem, instance: Instance) -> bool:
    """Return whether the problem can give an instance another future, without which no leak can be found."""
    return other_future(problem, instance, np.random.default_rng(0)) is not None


def is_reproducible(
    problem: Problem, instance: Instance, solver: Solver, seed: int = 0, seconds: float = np.inf
) -> bool:
    """Return whether a method gives the same plan twice on the same instance with the same seed."""
    first = _solve(problem, instance, solver, [seed, 0], seconds)
    second = _solve(problem, instance, solver, [seed, 0], seconds)
    return np.array_equal(_plan(first), _plan(second)) and _have_same_past(first, second)


def reads_the_future(
    problem: Problem, instances: Sequence[Instance], solver: Solver, seed: int = 0, seconds: float = np.inf
) -> bool:
    """Return whether a method acts differently when only data that it cannot observe has changed.

    The method solves an instance and variants with different futures. If two plans diverge before anything
    observable differs, it has used hidden data. A `SimulatedPolicy` has no plan, so its past must stay the same.
    """
    for index, instance in enumerate(instances[:N_CHECKED_INSTANCES]):
        rng = np.random.default_rng([seed, index])
        variant = other_future(problem, instance, rng)
        if variant is None:
            return False

        solve = partial(_solve, problem, solver=solver, seed=[seed, index], seconds=seconds)
        solution = solve(instance)
        variant_solution = solve(variant)
        if not _have_same_past(solution, variant_solution):
            return True

        plan = _plan(solution)
        if _parts_too_early(problem, instance, plan, variant, _plan(variant_solution)):
            return True

        # A user's method may begin to look ahead only after that variant has shown itself.
        for step in [] if built_in(type(problem)) else later_steps(len(plan)):
            declared = other_future(problem, instance, rng, plan[:step]) if follows_states(problem) else None
            for later in _splices(instance, variant, step) if declared is None else [declared]:
                # Our splice may be no valid instance, with times out of order for example. The problem's own must be.
                with suppress(Exception) if declared is None else nullcontext():
                    later_plan = _plan(solve(later, n_steps=step + N_STEPS_AFTER_CUT))
                    if _parts_too_early(problem, instance, plan, later, later_plan):
                        return True
    return False


def _parts_too_early(
    problem: Problem, instance: Instance, plan: IntArray, variant: Instance, variant_plan: IntArray
) -> bool:
    """Return whether the plans for two instances differ before anything that can be observed does."""
    n_steps = min(len(plan), len(variant_plan))
    differing_steps = np.flatnonzero((plan[:n_steps] != variant_plan[:n_steps]).any(axis=1))
    if len(differing_steps) == 0:
        return False

    # The control decides what can be observed, since an added feature may itself read the future.
    return _are_indistinguishable(control_of(problem), instance, variant, plan[: differing_steps[0]])


def _splices(instance: Any, variant: Any, n_kept: int) -> Iterator[Instance]:
    """Yield copies of an instance in each of which one array ends as the variant's does, along its longest axis.

    Its entries need not be steps: any two instances will do that differ only in what is hidden at the start.
    """
    if isinstance(instance, np.ndarray):
        if instance.ndim > 0 and instance.shape == np.shape(variant) and not np.array_equal(instance, variant):
            axis = int(np.argmax(instance.shape))
            yield np.concatenate([np.split(instance, [n_kept], axis)[0], np.split(variant, [n_kept], axis)[1]], axis)

    elif isinstance(instance, tuple):
        for index, members in enumerate(zip(instance, variant, strict=True)):
            for splice in _splices(*members, n_kept):
                yield tuple.__new__(type(instance), (*instance[:index], splice, *instance[index + 1 :]))

    elif is_dataclass(instance):
        for field in fields(instance):
            for splice in _splices(getattr(instance, field.name), getattr(variant, field.name), n_kept):
                spliced = copy(instance)
                object.__setattr__(spliced, field.name, splice)
                yield spliced


def rewards_read_held_out(problem: Problem, seed: int = 0) -> bool:
    """Return whether the rewards of a problem's training episodes change with data that is kept for tests.

    A shaped reward may look ahead, but only as far as training may see. So the same random actions must earn the same
    rewards on a training instance and on its variant from `Problem.resample_held_out`.
    """
    for index in range(N_CHECKED_INSTANCES):
        rng = np.random.default_rng([seed, index])
        instance = problem.sample_instance(rng)
        variant = problem.resample_held_out(instance, rng)
        if variant is None:
            continue

        rewards = _random_rewards(problem, instance, [seed, index])
        if not np.array_equal(rewards, _random_rewards(problem, variant, [seed, index])):
            return True
    return False


def _random_rewards(problem: Problem, instance: Instance, seed: Sequence[int]) -> FloatArray:
    policy = random_legal(np.random.default_rng(seed))
    (episode,) = rollout(problem.for_instances([instance]), [instance], policy, steps=N_CHECKED_REWARDS)
    return episode.rewards


def _solve(
    problem: Problem,
    instance: Instance,
    solver: Solver,
    seed: Sequence[int],
    seconds: float,
    n_steps: int = N_CHECKED_STEPS,
) -> Solution:
    options = SolverOptions(seconds, np.random.default_rng(seed))
    if not built_in(type(problem)):  # it may have long episodes, and no `excerpt`
        steps = count()
        options = options._replace(stop=lambda: next(steps) >= n_steps)

    with counted():
        return solver(with_room_for(problem, [instance]), instance, options)


def _plan(solution: Solution) -> IntArray:
    """Return a solution's actions, [n, 2]."""
    return np.asarray(solution.actions, np.int32).reshape(-1, 2)


def _have_same_past(first: Solution, second: Solution) -> bool:
    """Return whether two simulations agree up to the hidden future. Solutions that are plans always pass."""
    if first.measurement is None or second.measurement is None:
        return True
    return np.array_equal(first.measurement.past, second.measurement.past)


def _are_indistinguishable(problem: Problem, instance: Instance, variant: Instance, actions: IntArray) -> bool:
    """Return whether two instances give the same observations and rewards at the start and after each action."""
    if isinstance(problem, EpisodeProblem):  # so that the padding is the same
        problem = problem.for_instances([instance, variant])

    batch = _start_episode(problem, instance)
    variant_batch = _start_episode(problem, variant)
    if not have_same_observation(batch, variant_batch):
        return False

    for action in actions:
        reward = batch.step(action[None]).rewards[0]
        variant_reward = variant_batch.step(action[None]).rewards[0]
        if reward != variant_reward or not have_same_observation(batch, variant_batch):
            return False
    return True


def _start_episode(problem: Problem, instance: Instance) -> Batch:
    batch = Batch(with_room_for(problem, [instance]), 1)  # as in `_solve`, since actions depend on the sizes
    batch.load([instance])
    return batch
