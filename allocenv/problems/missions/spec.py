"""The solvers, expert and instance sets of `missions`."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.missions.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.solvers.registry import expert, solvers_for
from allocenv.problems.missions.solvers.training import LinearFitness

SPEC = ProblemSpec(
    Missions,
    solvers=solvers_for,
    expert=expert,
    fitness=LinearFitness,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
)
