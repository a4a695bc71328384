"""The checks of methods for leakage, which `check`, `train` and `evaluate` share. `views.py` checks the observations.

A method whose name does not start with `oracle_` must not know the future: if the hidden part of an instance changes,
it must act the same until it can observe the change. And a trained policy must not be evaluated on its training data,
nor may the rewards of its training depend on data that is kept for tests.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, islice

import numpy as np

from allocenv.checker.future import (
    LONG_EPISODE,
    MIN_CUTS,
    N_CHECKED_INSTANCES,
    Cut,
    changed_part,
    count_same_steps,
    cuts_at,
    observed_view,
    other_future,
    screened_states,
    shows_other_view,
    spread_steps,
)
from allocenv.checker.time_limit import has_time
from allocenv.core import FloatArray, Instance, IntArray, Problem
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving.clock import counted
from allocenv.core.solving.episode_rule import EpisodeRule, choose_decision
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.room import with_room_for
from allocenv.core.solving.solver import ORACLE, Solution, Solver, SolverOptions, stop_after
from allocenv.heuristics import GENERAL_SOLVERS, random_legal
from allocenv.problems.registry import built_in, has_built_in_solvers, is_user_defined, solvers_of, spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.variants import control_of

# The warnings, as tables show them.
READS_THE_FUTURE = "READS THE FUTURE"
NOT_REPRODUCIBLE = "NOT REPRODUCIBLE"  # so leakage cannot be checked
TRAINED_ON_THESE = "TRAINED ON THESE INSTANCES"
REWARDS_READ_TEST_DATA = "ITS REWARDS READ TEST DATA"

# A method that is no rule must run again for each cut. It gets rounds of `MIN_CUTS` as long as these are quick.
MAX_ROUNDS = 25
ROUNDS_SECONDS = 0.5  # of CPU time, on each instance

MAX_SUSPECTS = 6
N_STEPS_AFTER_CUT = 10
N_REPEATED_STEPS = 100  # on which a user's method shows whether it is reproducible, and a rule whether it has a memory
N_CHECKED_REWARDS = 500  # of each training instance


def leakage_warnings(
    problem: Problem,
    instances: Sequence[Instance],
    solvers: Mapping[str, Solver],
    seed: int = 0,
    seconds: float = np.inf,
    rules: Mapping[str, EpisodeRule] | None = None,
) -> dict[str, str]:
    """Return a warning for each method that reads the future or cannot be checked. Oracles are exempt.

    Args:
        problem: the problem that the methods play.
        instances: the instances, of which the first `N_CHECKED_INSTANCES` are used.
        solvers: the methods by name.
        seed: the seed of the methods and of the other futures.
        seconds: their time limit.
        rules: the function behind each of the solvers that plays a rule. These are checked at many more steps.
    """
    instances = [spec_of(problem).report.excerpt(instance) for instance in instances[:N_CHECKED_INSTANCES]]
    if other_future(problem, instances[0], np.random.default_rng(seed)) is None:
        return {}

    warnings = {}
    for name, solver in solvers.items():
        if name.startswith(ORACLE) or not has_time():
            continue

        rule = (rules or {}).get(name)
        runs = [
            _Probe(problem, instance, solver, rule, (seed, index), seconds) for index, instance in enumerate(instances)
        ]
        if not runs[0].is_reproducible():
            warnings[name] = NOT_REPRODUCIBLE
        elif any(run.reads_the_future() for run in (runs[:1] if len(runs[0].plan) >= LONG_EPISODE else runs)):
            warnings[name] = READS_THE_FUTURE
    return warnings


def heuristic_warnings(problem: Problem, instances: Sequence[Instance]) -> dict[str, str]:
    """Return the `leakage_warnings` of those methods of a user that could set the scale of the score."""
    problem = control_of(problem)
    if has_built_in_solvers(type(problem)):
        return {}

    naive, rule_names = scale_methods(problem)
    general_solvers = [spec.solver for spec in GENERAL_SOLVERS.values()]
    solvers = {
        name: spec.solver
        for name, spec in solvers_of(problem).items()
        if name in (naive, *rule_names) and spec.solver not in general_solvers
    }
    return leakage_warnings(problem, instances, solvers, rules=spec_of(problem).rules)


def describe_warning(name: str, warning: str) -> str:
    """Return the sentences that explain one of the `leakage_warnings`, and give the remedy."""
    if warning == NOT_REPRODUCIBLE:
        return (
            f"{name} gives two plans for one instance and seed, so nothing can show that it does not read the future. "
            "Let it keep nothing between episodes, and use no global random generator. A PromptSampler has self.rng."
        )
    return (
        f"{name} reads the future: it decides otherwise when only hidden data has changed. Let it read only what the "
        f"view shows to an agent, which leaves out `missing`, or name it {ORACLE}{name}."
    )


@dataclass(frozen=True)
class _Probe:
    """A method on one instance, and on variants of it with other futures."""

    problem: Problem
    instance: Instance
    solver: Solver
    rule: EpisodeRule | None
    seed: Sequence[int]
    seconds: float

    @cached_property
    def solution(self) -> Solution:
        return self._solve(self.instance)

    @property
    def plan(self) -> IntArray:
        return _plan(self.solution)

    def is_reproducible(self) -> bool:
        """Return whether the method gives the same plan again."""
        repeated = self._solve(self.instance, N_REPEATED_STEPS)
        n_steps = max(len(_plan(repeated)), N_REPEATED_STEPS)
        return np.array_equal(self.plan[:n_steps], _plan(repeated)) and _have_same_past(self.solution, repeated)

    def reads_the_future(self) -> bool:
        """Return whether the method acts differently when only data that it cannot observe has changed.

        If its plans for the instance and for a variant diverge before anything observable differs, it has used hidden
        data. A `SimulatedPolicy` has no plan, so its past must stay the same.
        """
        rng = np.random.default_rng(self.seed)
        variant = other_future(self.problem, self.instance, rng)
        if variant is None or not has_time():
            return False

        variant_solution = self._solve(variant, n_steps=self._n_same_steps(variant, self.plan))
        if not _have_same_past(self.solution, variant_solution) or self._parts_too_early(
            Cut(0, variant), variant_solution
        ):
            return True

        # A method may begin to look ahead only after that variant has shown itself.
        return any(
            self._parts_too_early(cut, self._solve(cut.variant, cut.step + N_STEPS_AFTER_CUT))
            for cut in self._later_cuts(rng)
        )

    def _later_cuts(self, rng: np.random.Generator) -> Iterator[Cut]:
        """Yield the cuts at which the method is run again. Those on a built-in problem are few: tests cover it."""
        n_steps = len(self.plan)
        if is_user_defined(type(self.problem)) and self.rule is None:
            return self._rounds_of_cuts(rng)

        step = n_steps // 2 if self.rule is None else min(n_steps, N_REPEATED_STEPS) // 2
        middle = [step] if step else []
        middle_cuts = cuts_at(self.problem, self.instance, self.plan, middle, rng)
        return chain(middle_cuts, islice(self._suspect_cuts(rng), MAX_SUSPECTS))

    def _rounds_of_cuts(self, rng: np.random.Generator) -> Iterator[Cut]:
        """Yield cuts all over the episode. The time decides only how rare a cheat is found, and accuses nobody."""
        deadline = time.process_time() + ROUNDS_SECONDS
        for _ in range(MAX_ROUNDS):
            steps = spread_steps(len(self.plan), MIN_CUTS, rng)
            yield from cuts_at(self.problem, self.instance, self.plan, steps, rng)
            if time.process_time() > deadline:
                return

    def _suspect_cuts(self, rng: np.random.Generator) -> Iterator[Cut]:
        """Yield the cuts at which a rule decides otherwise on the same view. That is no proof if it has a memory."""
        if self.rule is None or not isinstance(self.problem, EpisodeProblem):
            return

        for cut, state, variant_state in screened_states(self.problem, self.instance, self.plan, rng):
            is_suspect = False
            with suppress(Exception):  # a grafted state may be one that no episode reaches
                view, variant_view = (observed_view(self.problem, each) for each in (state, variant_state))
                if not changed_part(view, variant_view):
                    decision = choose_decision(self.rule, "a heuristic", state, view)
                    variant_decision = choose_decision(self.rule, "a heuristic", variant_state, variant_view)
                    is_suspect = not np.array_equal(decision, variant_decision)
            if is_suspect:
                yield cut

    def _solve(self, instance: Instance, n_steps: int | None = None) -> Solution:
        """Return the method's solution. A user's problem may have long episodes, so it can stop after `n_steps`."""
        options = SolverOptions(self.seconds, np.random.default_rng(self.seed))
        if n_steps is not None and not built_in(type(self.problem)):
            options = options._replace(stop=stop_after(n_steps))

        with counted():
            return self.solver(with_room_for(self.problem, [instance]), instance, options)

    def _parts_too_early(self, cut: Cut, variant_solution: Solution) -> bool:
        """Return whether the plan for a variant leaves the instance's before anything that can be observed differs."""
        variant_plan = _plan(variant_solution)
        n_steps = min(len(self.plan), len(variant_plan))
        differing_steps = np.flatnonzero((self.plan[:n_steps] != variant_plan[:n_steps]).any(axis=1))
        if len(differing_steps) == 0:
            return False

        shared_plan = self.plan[: differing_steps[0]]
        if isinstance(self.problem, EpisodeProblem):
            for actions in (shared_plan, shared_plan[: cut.step + 1]):  # where a variant usually shows itself
                if shows_other_view(self.problem, self.instance, cut.variant, actions):
                    return False
        return self._n_same_steps(cut.variant, shared_plan) > len(shared_plan)

    def _n_same_steps(self, variant: Instance, actions: IntArray) -> int:
        # The control decides what can be observed, since an added feature may itself read the future.
        return count_same_steps(control_of(self.problem), self.instance, variant, actions)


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


def _plan(solution: Solution) -> IntArray:
    """Return a solution's actions, [n, 2]."""
    return np.asarray(solution.actions, np.int32).reshape(-1, 2)


def _have_same_past(first: Solution, second: Solution) -> bool:
    """Return whether two simulations agree up to the hidden future. Solutions that are plans always pass."""
    if first.measurement is None or second.measurement is None:
        return True
    return np.array_equal(first.measurement.past, second.measurement.past)
