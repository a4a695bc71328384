"""The `ProblemSpec` of the rollout budget environment: its solvers, instance sets and report."""

from allocenv.core.instances import origin
from allocenv.core.spec import ProblemSpec
from allocenv.problems.budget.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.budget.own_data import OWN_DATA
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.report import REPORT
from allocenv.problems.budget.solvers.registry import DESCRIPTIONS, RULE_NAME, solvers_for
from allocenv.problems.budget.solvers.value_per_token import TUNED_RULE

SPEC = ProblemSpec(
    Budget,
    solvers=solvers_for,
    solver_descriptions=DESCRIPTIONS,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    n_validation_instances=6,  # an episode has thousands of steps
    origins=dict.fromkeys(["boinf", "grpo"], origin.SEMI_SYNTHETIC),
    own_data=OWN_DATA,
    report=REPORT,
    observation_rules={RULE_NAME: TUNED_RULE},
)
