"""The problem spec for VM rescheduling: its solvers, expert and instance sets."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.vm.instance_sets import INSTANCE_SETS, VERSION
from allocenv.problems.vm.problem import VM
from allocenv.problems.vm.solvers.registry import expert, solvers_for

SPEC = ProblemSpec(
    VM,
    solvers=solvers_for,
    expert=expert,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
)
