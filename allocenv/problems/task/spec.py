"""The solvers, expert and instance sets of task allocation."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.task.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.expert import expert
from allocenv.problems.task.solvers.linear.training import TeamFitness
from allocenv.problems.task.solvers.registry import solvers_for

SPEC = ProblemSpec(
    Task,
    solvers=solvers_for,
    expert=expert,
    fitness=TeamFitness,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
)
