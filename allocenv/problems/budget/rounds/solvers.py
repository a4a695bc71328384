"""The baselines of `budget/rounds`: the published methods, and two rules that act as an agent does."""

from typing import NamedTuple

import numpy as np

from allocenv.core.solving.linear_rule import LinearRule
from allocenv.core.solving.rollout import MakePolicy, Policy, PolicySolver
from allocenv.core.solving.solver import SolverSpec
from allocenv.problems.budget.rounds import observation
from allocenv.problems.budget.rounds.methods import SAMPLERS
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.simulation import SamplerPolicy
from allocenv.problems.budget.solvers import registry

DECISIVE = 1000.0  # a weight that outweighs all others

#: For `allocenv list`.
DESCRIPTIONS = {
    "tuned_retry": "is a rule like retry, with four constants that were tuned in this environment",
    "retry": "gives each prompt two rollouts, and the rest to those that failed both; the default of Allocator",
    "equal_3": "gives every prompt two rollouts and then a third, as the untrained agent does",
    **{name: text for name, text in registry.DESCRIPTIONS.items() if name in SAMPLERS},
    "oracle_rates": "gives groups of 3 to the prompts whose true success rates are nearest to a half",
}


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


def solvers_for(problem: RolloutRounds) -> dict[str, SolverSpec]:
    """Return the solvers by name."""
    solvers = {
        "tuned_retry": _spec(RetryConstants().as_rule(), "tuned_retry"),
        # Without weights, a rule gives pairs until only the reserve is left, and then shares that evenly.
        "equal_3": _spec(_empty_rule(), "equal_3", reserve=1 / 3),
    }
    if not problem.single_update:  # a sampler learns from all updates of a run
        solvers |= {name: _spec(SamplerPolicy(make_sampler), name) for name, make_sampler in SAMPLERS.items()}
    return solvers


def step_policies(problem: RolloutRounds) -> dict[str, MakePolicy]:
    """Return the rules as policies. Like an agent, `tuned_retry` is then bound by the problem's `reserve`."""
    return {"tuned_retry": lambda problem, rng: RetryConstants().as_rule()}


def _spec(policy: Policy, name: str, reserve: float = 0.0) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda problem, rng: policy, name), role="none", interface={"reserve": reserve})


def _empty_rule() -> LinearRule:
    n_slot_features = len(observation.SLOT_FEATURES)
    n_bin_features = len(observation.BIN_FEATURES)
    shapes = (n_slot_features, n_bin_features, 0, n_bin_features, (n_slot_features, n_bin_features))
    return LinearRule._make(np.zeros(shape, np.float32) for shape in shapes)
