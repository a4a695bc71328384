"""The `ProblemSpec` for expert placement: solvers, imitation expert and instance sets."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.experts.instance_sets import INSTANCE_SETS, VERSION
from allocenv.problems.experts.problem import Experts
from allocenv.problems.experts.solvers.registry import expert, solvers_for

SPEC = ProblemSpec(
    Experts,
    solvers=solvers_for,
    expert=expert,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
)
