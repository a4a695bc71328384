"""Whether a problem's observations keep to what is known, given that `resample_future` says what is hidden."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from itertools import chain, islice

import numpy as np

from allocenv.checker.findings import fault, finding
from allocenv.checker.future import (
    FUTURE_SEED,
    LONG_EPISODE,
    MIN_CUTS,
    N_CHECKED_INSTANCES,
    Cut,
    changed_part,
    count_same_steps,
    cuts_at,
    follows_states,
    have_same_observation,
    observed_view,
    other_future,
    screened_states,
    spread_steps,
)
from allocenv.checker.time_limit import has_time
from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.room import with_room_for
from allocenv.heuristics import random_legal
from allocenv.problems.registry import built_in, spec_of
from allocenv.utils.hashing import fingerprint

N_COMPARED_STEPS = 20  # before a cut of a batched problem, whose episodes may have thousands of steps
N_TRIED_FUTURES = 4  # of each instance, before `resample_future` is said to change nothing


def check_views(problem: Problem, instances: Sequence[Instance]) -> list[str]:
    """Raise ProblemError if an observation changes with the future that `resample_future` declares hidden.

    Returns:
        A note on what is left unchecked, if that method changes nothing or takes no state; otherwise none.
    """
    rng = np.random.default_rng(FUTURE_SEED)
    instances = [spec_of(problem).report.excerpt(instance) for instance in instances[:N_CHECKED_INSTANCES]]
    if not _declares_future(problem, instances[0], rng):
        return []

    has_other_future = bool(built_in(type(problem)))
    for instance in instances:
        (episode,) = rollout(with_room_for(problem, [instance]), [instance], random_legal(rng))
        for cut in _cuts(problem, instance, episode.actions, rng):
            _compare_views(problem, instance, cut.variant, episode.actions[: cut.step])
        has_other_future = has_other_future or _has_other_future(problem, instance, episode.actions, rng)
        if len(episode.actions) >= LONG_EPISODE or not has_time():
            break

    unchecked = "nothing has checked whether a view or a heuristic reads the future"
    if not has_other_future:
        seen = f"it changes nothing that an episode shows, so {unchecked}"
        return [finding(problem, "resample_future", seen, "Draw all that is still hidden anew, from `rng`")]
    if not follows_states(problem):
        seen = f"it takes no state, so after the start of an episode, {unchecked}"
        return [
            finding(problem, "resample_future", seen, "Add the argument `state`, and keep all that is known by then")
        ]
    return []


def _declares_future(problem: Problem, instance: Instance, rng: np.random.Generator) -> bool:
    """Return whether `resample_future` gives a variant. Raises ProblemError if it changes the instance itself."""
    if built_in(type(problem)):
        return other_future(problem, instance, rng) is not None

    own_copy = deepcopy(instance)
    variant = other_future(problem, own_copy, rng)
    with suppress(TypeError):  # the instance has no hash, which is another note's subject
        if fingerprint(own_copy) != fingerprint(instance):
            raise fault(problem, "resample_future", "it changes the instance that it gets", "Change and return a copy")
    return variant is not None


def _cuts(problem: Problem, instance: Instance, plan: IntArray, rng: np.random.Generator) -> Iterator[Cut]:
    """Yield the cuts up to which all observations are compared."""
    variant = other_future(problem, instance, rng)
    if variant is not None:
        yield Cut(0, variant)

    if isinstance(problem, EpisodeProblem):
        middle_cuts = cuts_at(problem, instance, plan, [len(plan) // 2], rng)
        yield from chain(middle_cuts, islice(_suspect_cuts(problem, instance, plan, rng), MIN_CUTS))
    else:
        yield from cuts_at(problem, instance, plan, spread_steps(len(plan), MIN_CUTS, rng), rng)


def _suspect_cuts(
    problem: EpisodeProblem, instance: Instance, plan: IntArray, rng: np.random.Generator
) -> Iterator[Cut]:
    for cut, state, variant_state in screened_states(problem, instance, plan, rng):
        is_suspect = False
        with suppress(Exception):  # a grafted state may be one that no episode reaches
            is_suspect = bool(changed_part(observed_view(problem, state), observed_view(problem, variant_state)))
        if is_suspect:
            yield cut


def _has_other_future(problem: Problem, instance: Instance, plan: IntArray, rng: np.random.Generator) -> bool:
    """Return whether a plan meets other observations or outcomes on one of a few variants."""
    variants = (other_future(problem, instance, rng) for _ in range(N_TRIED_FUTURES))
    return any(
        variant is not None and count_same_steps(problem, instance, variant, plan) <= len(plan) for variant in variants
    )


def _compare_views(problem: Problem, instance: Instance, variant: Instance, actions: IntArray) -> None:
    problem = with_room_for(problem, [instance, variant])
    batches = Batch(problem, 1), Batch(problem, 1)
    for batch, start in zip(batches, (instance, variant), strict=True):
        batch.load([start])

    first_step = 0 if isinstance(problem, EpisodeProblem) else len(actions) - N_COMPARED_STEPS
    for step in range(len(actions) + 1):
        if step >= first_step and not have_same_observation(*batches):
            seen = f"{_changed_part(*batches)} at step {step} changes with `resample_future`, so it shows the future"
            advice = "Leave that out or, if it is known by then, let `resample_future` keep it"
            raise fault(problem, "observe", seen, advice)

        for batch in batches if step < len(actions) else ():
            batch.step(actions[step, None])


def _changed_part(first: Batch, second: Batch) -> str:
    problem = first.problem
    if not isinstance(problem, EpisodeProblem):
        return "the observation"
    return changed_part(problem.episode_view(first.state, 0), problem.episode_view(second.state, 0))
