"""The solvers, expert and instance sets of hybrid storage."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.storage.catalogue import CATALOGUE
from allocenv.problems.storage.instance_sets import INSTANCE_SETS, VERSION
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.solvers.fitness import AdmissionFitness
from allocenv.problems.storage.solvers.registry import expert, solvers_for

SPEC = ProblemSpec(
    Storage,
    solvers=solvers_for,
    expert=expert,
    fitness=AdmissionFitness,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    catalogue=CATALOGUE,
)
