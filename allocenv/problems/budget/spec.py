"""The solvers, expert and instance sets of the rollout budget environment, and the tables of `allocenv list budget`."""

from allocenv.core.report import Baselines, Report
from allocenv.core.spec import ProblemSpec
from allocenv.problems.budget.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.registry import expert, solvers_for
from allocenv.problems.budget.solvers.rules.registry import RULES

VALUE_DESCRIPTIONS = {
    "grpo, infogain": "p (1-p)^2 times the probability that a group has both outcomes, as published (2509.25849)",
    "real_run": "p (1-p) times that probability, which is closest to the gains of the real run",
    "gradient": "the probability that a group has both outcomes",
    "hit": "the probability that some rollout is correct (HORA, 2605.07114); for test time",
    "variance": "the reduction in the variance of the gradient (VIP, 2602.01601)",
}

BASELINES = Baselines(naive="even", rule="signal_index", search="oracle_signal", pretrained="two_stage")

SPEC = ProblemSpec(
    Budget,
    solvers=solvers_for,
    expert=expert,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    report=Report(baselines=lambda problem: BASELINES),
    catalogue={
        "Rules of `allocenv evaluate budget`": {name: rule.description for name, rule in RULES.items()},
        "Values of `Allocator` and `allocenv plan budget`": VALUE_DESCRIPTIONS,
    },
)
