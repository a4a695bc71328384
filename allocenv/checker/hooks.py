"""The check that a user's hooks depend on nothing but their arguments and the problem's parameters.

The calls of two short episodes are recorded. They are then repeated in reverse order on a new copy of the problem,
where a hook that draws random numbers, or that remembers any earlier call, gives another result.
"""

import copy
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from allocenv.checker.findings import fault
from allocenv.checker.global_rng import call_without_global_rng, temporary_global_rngs
from allocenv.core import Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.subclasses import RULE_HOOKS
from allocenv.core.rules.facts import MEMORY_ADVICE, Facts
from allocenv.core.rules.problem import ProblemWithRules
from allocenv.heuristics import random_legal
from allocenv.problems.registry import validate_subclass
from allocenv.utils.hashing import fingerprint

MIN_STEPS = 3
MAX_STEPS = 60
EPISODE_SECONDS = 0.05  # of CPU time, after the first steps. It decides only how rare a fault is still found.

RANDOMNESS_ADVICE = "Draw all random numbers in `own_data`, from its argument `rng`"


class _Call(NamedTuple):
    hook: str
    arguments: Sequence[Any]
    result: str  # its fingerprint


def validate_hooks(problem: Problem, instance: Instance | None = None, other_instance: Instance | None = None) -> None:
    """Raise UserError if one of a user's rules is faulty, random, never called, or keeps a memory of its own.

    Args:
        problem: any problem. One without hooks for rules plays no episode.
        instance: an instance on which the hooks must work; by default, two are sampled.
        other_instance: a second one, which reveals what a hook carries from one episode to another.
    """
    validate_subclass(type(problem))  # a class whose only hook has a wrong name seems to have none
    if not (isinstance(problem, ProblemWithRules) and problem.has_rule_hooks):
        return

    if instance is None:
        instance, other_instance = (problem.sample_instance(np.random.default_rng(seed)) for seed in range(2))
    second = instance if other_instance is None else other_instance
    instances = [problem.rule_support.probe(each) for each in (instance, second)]

    with temporary_global_rngs():
        calls = _record_calls(problem.for_instances(instances).without_shaping(), instances)
        new_problem = problem.for_instances(instances)
        for call in reversed(calls):
            _validate_repeats(new_problem, call)


def _record_calls(problem: Problem, instances: Sequence[Instance]) -> list[_Call]:
    """Play the first steps of random episodes, and return all calls of the user's hooks."""
    calls: list[_Call] = []

    def record(hook: str, *arguments: Any) -> Any:
        unused = [each if isinstance(each, Facts) else copy.deepcopy(each) for each in arguments]
        result = call_without_global_rng(problem, hook, getattr(problem, hook), *arguments, advice=RANDOMNESS_ADVICE)
        calls.append(_Call(hook, unused, _fingerprint(result)))
        return result

    hooks = [hook for hook in RULE_HOOKS if getattr(type(problem), hook) is not getattr(ProblemWithRules, hook)]
    recorders: dict[str, Callable[..., Any]] = {hook: partial(record, hook) for hook in hooks}
    batch = Batch(problem._with_attributes(**recorders), 1)
    policy = random_legal(np.random.default_rng(0))

    for instance in instances:
        batch.load([instance])
        deadline = np.inf
        for step in range(1, MAX_STEPS + 1):
            outcome = batch.step(policy(batch))
            batch.problem.metrics(batch.state, 0)
            if step == MIN_STEPS:  # any kernels have been compiled by now
                deadline = time.process_time() + EPISODE_SECONDS
            if outcome.terminated[0] or outcome.truncated[0] or time.process_time() > deadline:
                break
    return calls


def _validate_repeats(problem: Problem, call: _Call) -> None:
    try:
        with np.errstate(all="ignore"):  # as when `vm` estimates its gains
            result = getattr(problem, call.hook)(*call.arguments)
    except Exception as error:
        seen = f"it depends on what an earlier call has left behind, and fails without that ({error})"
        raise fault(problem, call.hook, seen, MEMORY_ADVICE) from error

    if _fingerprint(result) != call.result:
        seen = "it gives two results for the same `s`, so it keeps a memory or draws random numbers"
        raise fault(problem, call.hook, seen, f"{MEMORY_ADVICE}. {RANDOMNESS_ADVICE}")


def _fingerprint(result: Any) -> str:
    if isinstance(result, Mapping):
        return fingerprint([(repr(name), _fingerprint(values)) for name, values in result.items()])

    array = np.asarray(result)
    return fingerprint(repr(array.tolist()) if array.dtype.hasobject else array)
