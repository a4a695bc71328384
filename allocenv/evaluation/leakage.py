"""Checks for leakage, in addition to the replay of every plan by the environment.

A method not named `oracle_...` must not know the future: if the hidden part of an instance changes, it must act the
same until it can observe the change. And a trained policy must not be evaluated on its training instances.
"""

from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from allocenv.core import Instance, IntArray, Observation, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import counted
from allocenv.core.solver import ORACLE
from allocenv.evaluation.benchmark import Solve, with_room_for
from allocenv.utils.hashing import fingerprint

READS_THE_FUTURE = "READS THE FUTURE"
DOES_NOT_REPEAT = "DOES NOT REPEAT"  # not deterministic, so leakage cannot be checked
TRAINED_ON_THESE = "TRAINED ON THESE INSTANCES"
LOOKED_AT = 2  # instances checked
TRAINING_DRAWS = 256  # training instances that are drawn again


def reads_the_future(problem: Problem, instances: Sequence[Instance], method: Solve, seed: int = 0) -> bool:
    """Return whether the method acts differently if only unobservable data changes.

    Replays the actions before the first difference between its two plans. If the observations were the same until then,
    the method used hidden data.
    """
    for i, instance in enumerate(instances[:LOOKED_AT]):
        other = problem.resample_future(instance, np.random.default_rng([seed, i]))
        if other is None:
            return False
        plans = [_plan(problem, each, method, [seed, i]) for each in (instance, other)]
        shortest = min(map(len, plans))
        differ = np.flatnonzero((plans[0][:shortest] != plans[1][:shortest]).any(axis=1))
        if len(differ) and _look_the_same(problem, instance, other, plans[0][: int(differ[0])]):
            return True
    return False


def repeats(problem: Problem, instance: Instance, method: Solve, seed: int = 0) -> bool:
    """Return whether the method repeats its plan on the same instance with the same seed."""
    one, again = (_plan(problem, instance, method, [seed, 0]) for _ in range(2))
    return np.array_equal(one, again)


def _plan(problem: Problem, instance: Instance, method: Solve, seed: Sequence[int]) -> IntArray:
    """Return the method's actions on the instance: [n, 2]."""
    with counted():
        actions = method(with_room_for(problem, [instance]), instance, np.random.default_rng(seed)).actions
    return np.asarray(actions, np.int32).reshape(-1, 2)


def _look_the_same(problem: Problem, one: Instance, other: Instance, actions: np.ndarray) -> bool:
    """Return whether both instances give the same observations and rewards before, during and after the actions."""
    batches = [Batch(problem.for_instances([each]), 1) for each in (one, other)]
    for batch, each in zip(batches, (one, other), strict=True):
        batch.load([each])
    if not _equal(*(batch.observe() for batch in batches)):
        return False
    for action in actions:
        outcomes = [batch.step(action[None]) for batch in batches]
        if outcomes[0].rewards[0] != outcomes[1].rewards[0] or not _equal(*(batch.observe() for batch in batches)):
            return False
    return True


def _equal(one: Observation, other: Observation) -> bool:
    return all(a.shape == b.shape and np.array_equal(a, b) for a, b in zip(one, other, strict=True))


def trained_on(problem: Problem, training: Problem, instances: Iterable[Instance], seed: int) -> bool:
    """Return whether training with this seed starts episodes on evaluation instances or on parts of their data."""
    drawn = [training.sample_instance(np.random.default_rng([seed, row])) for row in range(TRAINING_DRAWS)]
    if problem.instances_share_data:
        return any(problem.overlap(one, other) for one in instances for other in drawn)
    known = {fingerprint(each) for each in drawn}
    return any(fingerprint(each) in known for each in instances)


def warnings_of(
    problem: Problem, instances: Sequence[Instance], methods: Mapping[str, Solve], seed: int = 0
) -> dict[str, str]:
    """Return method -> why its figures do not count; oracles, which may know the future, are not checked."""
    if problem.resample_future(instances[0], np.random.default_rng(seed)) is None:
        return {}

    found = {}
    for name, each in methods.items():
        if not name.startswith(ORACLE):
            if not repeats(problem, instances[0], each, seed):
                found[name] = DOES_NOT_REPEAT
            elif reads_the_future(problem, instances, each, seed):
                found[name] = READS_THE_FUTURE
    return found
