"""The `ProblemSpec` for voting: solvers and instance sets."""

from allocenv.core.spec import ProblemSpec
from allocenv.problems.voting.evaluation.curves import METHODS
from allocenv.problems.voting.instances.sets import INSTANCE_SETS, ORIGINS, VERSION
from allocenv.problems.voting.own_data import OWN_DATA
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.report import REPORT
from allocenv.problems.voting.solvers.registry import DESCRIPTIONS, solvers_for

SPEC = ProblemSpec(
    Voting,
    solvers=solvers_for,
    solver_descriptions=DESCRIPTIONS,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    n_validation_instances=200,  # on fewer, luck can hide the rule's lead over the naive method, and there is no score
    origins=ORIGINS,
    own_data=OWN_DATA,
    report=REPORT,
    catalogue={"Methods of `evaluate voting-curves`": {name: method.description for name, method in METHODS.items()}},
)
