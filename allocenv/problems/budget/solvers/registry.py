"""The solvers of the rollout budget environment."""

from functools import partial

from allocenv.core.solving.rollout import PolicySolver, policy_spec
from allocenv.core.solving.solver import SolverSpec
from allocenv.problems.budget.problem import MAX_GROUP, Budget
from allocenv.problems.budget.reward import DAPO_GROUP
from allocenv.problems.budget.solvers.greso import TUNED_GRESO, Greso
from allocenv.problems.budget.solvers.gvm import gvm
from allocenv.problems.budget.solvers.knapsack_rl import knapsack_rl
from allocenv.problems.budget.solvers.mopps import TUNED_MOPPS, Mopps
from allocenv.problems.budget.solvers.planned import (
    PlannedPolicy,
    PlanUpdate,
    equal_groups,
    oracle_groups,
    unequal_groups,
)
from allocenv.problems.budget.solvers.selector import MakeSelector, SelectedGroups
from allocenv.problems.budget.solvers.value_per_token import TUNED_RULE

RULE_NAME = "value_per_token"

EQUAL_GROUP_SIZES = {"equal_2": 2, "equal_3": 3, "equal_4": 4, "equal_8": 8, "dapo": DAPO_GROUP}
UNEQUAL_GROUP_RULES = {"knapsack_rl": knapsack_rl, "gvm": gvm}


#: For `allocenv list`.
DESCRIPTIONS = {
    "value_per_token": "gives small groups to the prompts with the highest expected value per token",
    "equal_2": "gives every prompt a group of 2",
    "equal_3": "gives every prompt a group of 3",
    "equal_4": "gives every prompt a group of 4",
    "equal_8": "gives every prompt a group of 8, as is usual in GRPO (arXiv 2402.03300)",
    "dapo": "samples groups of 16, and discards those without a gradient (arXiv 2503.14476)",
    "knapsack_rl": "divides a batch's rollouts by solving a knapsack problem (arXiv 2509.25849)",
    "gvm": "divides them so as to minimise the gradient's variance (arXiv 2505.02391)",
    "mopps": "picks prompts by Thompson sampling of their success rates (arXiv 2507.04632)",
    "greso": "skips prompts whose last groups were all right or all wrong (arXiv 2506.02177)",
    "oracle_rates": "knows the true success rates and lengths, which no agent does",
}


def solvers_for(problem: Budget) -> dict[str, SolverSpec]:
    """Return the solvers by name. Each baseline gets the group sizes that it needs, whatever `max_group` is."""
    solvers = {RULE_NAME: policy_spec(TUNED_RULE, RULE_NAME)}

    for name, size in EQUAL_GROUP_SIZES.items():
        solvers[name] = _planned(name, partial(equal_groups, size), max(size, problem.max_group))
    for name, divide_rollouts in UNEQUAL_GROUP_RULES.items():
        solvers[name] = _planned(name, partial(unequal_groups, divide_rollouts), MAX_GROUP)

    solvers["mopps"] = _selected("mopps", partial(Mopps, TUNED_MOPPS), max(TUNED_MOPPS.group_size, problem.max_group))
    solvers["greso"] = _selected("greso", partial(Greso, TUNED_GRESO), max(TUNED_GRESO.group_size, problem.max_group))
    solvers["oracle_rates"] = _planned("oracle_rates", oracle_groups, problem.max_group)
    return solvers


def _selected(name: str, make_selector: MakeSelector, max_group: int) -> SolverSpec:
    solver = PolicySolver(lambda problem, rng: PlannedPolicy(SelectedGroups(make_selector, rng)), name)
    return SolverSpec(solver, role="none", interface={"max_group": max_group})


def _planned(name: str, plan_update: PlanUpdate, max_group: int) -> SolverSpec:
    solver = PolicySolver(lambda problem, rng: PlannedPolicy(plan_update), name)
    return SolverSpec(solver, role="none", interface={"max_group": max_group})
