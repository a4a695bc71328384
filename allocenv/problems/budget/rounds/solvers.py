"""The baselines of `budget/rounds`: equal groups, the `Allocator`'s rule `retry`, and a tuned rule of the same kind."""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, Sizes
from allocenv.core.batch import Batch
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.core.solving.linear_rule import LinearRule
from allocenv.core.solving.rollout import Policy, PolicySolver, SimulatedPolicy
from allocenv.core.solving.solver import Measurement, Moment, SolverSpec
from allocenv.problems.budget.rounds import model, observation
from allocenv.problems.budget.rounds.instances import Instance
from allocenv.problems.budget.rounds.model import CLOSE, ENDED, FIRST_CLAIM, SIZES, State
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.solvers.retry import FIRST_ROLLOUTS, RetryRule

DECISIVE = 1000.0  # a weight that outweighs all others

#: For `allocenv list`.
DESCRIPTIONS = {
    "tuned_retry": "is a rule like retry, with four constants that were tuned in this environment",
    "retry": "gives each prompt two rollouts, and the rest to those that failed both; the default of Allocator",
    "equal_3": "gives every prompt a group of 3",
    "equal_8": "gives every prompt a group of 8, as is usual in GRPO (arXiv 2402.03300)",
}


class EqualGroups:
    """A policy that gives every prompt a group of one of the `SIZES`. The groups share any remainder."""

    def __init__(self, size: int) -> None:
        self._preferences = (SIZES.index(size), CLOSE, 0, FIRST_CLAIM)

    def __call__(self, batch: Batch) -> IntArray:
        masks = batch.placement_mask(np.zeros(batch.n, np.int32))
        return np.array([self._action(mask) for mask in masks], np.int32)

    def compiled_network(self, sizes: Sizes) -> "EqualGroups":
        """Return the policy itself, which needs no `Batch` to act."""
        return self

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the policy to an observation."""
        return partial(self._action, live.placement_mask[0])

    def _action(self, mask: BoolArray) -> tuple[int, int]:
        for option in self._preferences:
            if mask[option]:
                return 0, option
        return 0, 0


class RetryConstants(NamedTuple):
    """A rule that gives prompts two rollouts, and the second round to the groups without a right answer.

    A source passes if the feature TAKEN, plus the bias, exceeds the weighted logs of its right and wrong answers. The
    defaults are from `python -m benchmarks.tuning.rounds_rule`.
    """

    pass_bias: float = -0.7
    right_weight: float = -0.3
    wrong_weight: float = -1.26
    closing_level: float = -0.76  # the first round closes once the feature FREE_PER_FAILURE is below this

    def as_rule(self) -> LinearRule:
        """Return the rule as weights of the observed features."""
        rule = _empty_rule()
        rule.target[observation.LOG_SIZE] = -1.0
        rule.products[observation.GROUP_FAILED, observation.CLAIM] = 1.0

        rule.target[observation.IS_PASS] = self.pass_bias
        rule.products[observation.LOG_RIGHT, observation.IS_PASS] = -self.right_weight
        rule.products[observation.LOG_WRONG, observation.IS_PASS] = -self.wrong_weight
        rule.products[observation.TAKEN, observation.IS_PASS] = 1.0

        rule.target[observation.IS_CLOSE] = DECISIVE * self.closing_level
        rule.products[observation.FREE_PER_FAILURE, observation.IS_CLOSE] = -DECISIVE
        return rule


class Retry(SimulatedPolicy):
    """The rule `retry`, by the code that `Allocator` runs. It has a data loader of its own, so it takes no actions."""

    def simulate(self, problem: RolloutRounds, instance: Instance) -> Measurement:
        *_, state = self._states(problem, instance)
        return Measurement(
            problem.metrics(state, 0),
            curves={},
            past=np.zeros(0),
            total_reward=-problem.cost(state, 0),
            moments=partial(self._moments, problem, instance),
        )

    def _states(self, problem: RolloutRounds, instance: Instance) -> Iterator[State]:
        """Yield the state after each first round, and at the end. It has one row, and changes in place."""
        state = problem.allocate_state(1)
        problem.reset_row(state, 0, instance)
        _, source = np.unique(instance.source, return_inverse=True)
        rule = RetryRule(source.astype(np.int32), np.arange(len(source)), instance.seed)

        while state.stage.item() != ENDED:
            rule.first_round(problem.rollouts)
            prompts = rule.prompts
            for prompt in prompts.tolist():
                model.add_group(state, 0, prompt, FIRST_ROLLOUTS)
            model.simulate_round(problem.model_params, state, 0)
            yield state

            retried = rule.second_round(state.n_correct[0, : len(prompts)] / FIRST_ROLLOUTS)
            groups, counts = np.unique(np.searchsorted(prompts, retried), return_counts=True)
            for group, count in zip(groups.tolist(), counts.tolist(), strict=True):
                model.extend_group(state, 0, group, count)
            model.simulate_round(problem.model_params, state, 0)
        yield state

    def _moments(self, problem: RolloutRounds, instance: Instance) -> Iterator[Moment]:
        for state in self._states(problem, instance):
            yield Moment(state.update.item(), problem.cost(state, 0), partial(problem.render_figure, state, 0))


def solvers_for(problem: RolloutRounds) -> dict[str, SolverSpec]:
    """Return the solvers by name."""
    policies: dict[str, Policy] = {
        "tuned_retry": RetryConstants().as_rule(),
        "retry": Retry(),
        "equal_3": EqualGroups(3),
        "equal_8": EqualGroups(8),
    }
    if problem.single_update:
        del policies["retry"]  # it learns about the sources from all updates of a run
    return {name: _spec(policy, name) for name, policy in policies.items()}


def _spec(policy: Policy, name: str) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda problem, rng: policy, name), role="none", interface={"reserve": 0.0})


def _empty_rule() -> LinearRule:
    n_slot_features = len(observation.SLOT_FEATURES)
    n_bin_features = len(observation.BIN_FEATURES)
    shapes = (n_slot_features, n_bin_features, 0, n_bin_features, (n_slot_features, n_bin_features))
    return LinearRule._make(np.zeros(shape, np.float32) for shape in shapes)
