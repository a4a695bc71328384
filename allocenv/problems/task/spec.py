"""The solvers, expert and instance sets of task allocation."""

from allocenv.core.report import Baselines, Report
from allocenv.core.spec import ProblemSpec
from allocenv.problems.task.bounds import upper_bound
from allocenv.problems.task.instances.sets import INSTANCE_SETS, VERSION
from allocenv.problems.task.problem import Task
from allocenv.problems.task.solvers.expert import expert
from allocenv.problems.task.solvers.linear.training import TeamFitness
from allocenv.problems.task.solvers.registry import SOLVER_REQUIREMENTS, solvers_for

BASELINES = Baselines(naive="greedy", rule="tuned_patience", search=None, pretrained="two_stage")

SPEC = ProblemSpec(
    Task,
    solvers=solvers_for,
    solver_requirements=SOLVER_REQUIREMENTS,
    expert=expert,
    fitness=TeamFitness,
    instance_sets=INSTANCE_SETS,
    instance_set_version=VERSION,
    report=Report(baselines=lambda problem: BASELINES),
    lower_bound=lambda problem, mission: -upper_bound(problem.rules, mission),
)
