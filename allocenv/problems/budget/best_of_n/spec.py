"""The solvers, expert and instance sets of best-of-n sampling."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.budget.best_of_n.instance_sets import INSTANCE_SETS, VERSION
from allocenv.problems.budget.best_of_n.problem import BestOfN
from allocenv.problems.budget.best_of_n.solvers import expert, solvers_for

SPEC = ProblemSpec(
    BestOfN,
    solvers=solvers_for,
    expert=expert,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
)
