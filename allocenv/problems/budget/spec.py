"""The solvers, expert and instance sets of rollout budgets."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.budget.catalogue import CATALOGUE
from allocenv.problems.budget.instance_sets import INSTANCE_SETS, VERSION
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.registry import expert, solvers_for

SPEC = ProblemSpec(
    Budget,
    solvers=solvers_for,
    expert=expert,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    catalogue=CATALOGUE,
)
