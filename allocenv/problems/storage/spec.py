"""The solvers and instance sets of hybrid storage."""

from allocenv.core.instances import origin
from allocenv.core.spec import ProblemSpec
from allocenv.problems.storage.catalogue import CATALOGUE
from allocenv.problems.storage.instances.sets import INSTANCE_SET_PARAMS, INSTANCE_SETS, REAL_SETS, VERSION
from allocenv.problems.storage.instances.sources import REAL_TRACES
from allocenv.problems.storage.own_data import OWN_DATA
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.report import REPORT
from allocenv.problems.storage.solvers.online import ONLINE_LEARNERS
from allocenv.problems.storage.solvers.registry import DESCRIPTIONS, OPEN_LOOP_POLICIES, solvers_for

SPEC = ProblemSpec(
    Storage,
    solvers=solvers_for,
    solver_descriptions=DESCRIPTIONS,
    solver_requirements={name: {"loop": "open"} for name in OPEN_LOOP_POLICIES}
    | {"linear": {"mode": "migration", "devices": "H,L_SSD"}},
    online_learners=ONLINE_LEARNERS,
    instance_sets=INSTANCE_SETS,
    instance_set_params=INSTANCE_SET_PARAMS,
    instance_set_version=VERSION,
    n_validation_instances=21,  # seven of each generator; the score on one trace ranges from 0.7 to 1.7
    origins=dict.fromkeys([*REAL_SETS, *REAL_TRACES], origin.REAL),
    catalogue=CATALOGUE,
    own_data=OWN_DATA,
    report=REPORT,
)
