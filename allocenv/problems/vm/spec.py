"""The problem spec for VM rescheduling: its solvers and instance sets."""

from collections.abc import Mapping, Sequence

from allocenv.core.instances import origin
from allocenv.core.instances.instance_sets import SAMPLED_SETS
from allocenv.core.reporting.report import Baselines, Clock, Report
from allocenv.core.solving.solver import SolverSpec
from allocenv.core.spec import ProblemSpec
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.sets import INSTANCE_SETS, SETS_FROM_REAL_DATA, VERSION
from allocenv.problems.vm.instances.sources import GOOGLE_PARTS, REAL_SNAPSHOTS
from allocenv.problems.vm.overloads import overload_notes
from allocenv.problems.vm.own_data import OWN_DATA
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective
from allocenv.problems.vm.solvers.large.divide_and_conquer import divide_if_large, is_large
from allocenv.problems.vm.solvers.linear import is_tuned_for
from allocenv.problems.vm.solvers.look_ahead import LookAhead
from allocenv.problems.vm.solvers.registry import DESCRIPTIONS, SINGLE_NODE_SOLVERS, solvers_for
from allocenv.problems.vm.solvers.step_policies import step_policies
from allocenv.utils.notes import Note, merge_notes

METRIC_LABELS = {"gain": "improvement of the objective", "moves": "migrations", "emptied": "machines emptied"}
ORIGINS = {
    **dict.fromkeys(SETS_FROM_REAL_DATA, origin.SEMI_SYNTHETIC),
    **dict.fromkeys([*REAL_SNAPSHOTS, *GOOGLE_PARTS], origin.REAL),
}

GENERAL_OBJECTIVES = ("empty", "balance", "fill")  # those of the pretrained agent `vm_general`


def baselines(problem: VMRescheduling) -> Baselines:
    """Return the main baselines. The planner combines search and the exact solver, so neither does better."""
    solvers = solvers_for(problem)
    pretrained = "two_stage" if problem.has_engineered_graph else "vmr2l"
    if Objective.parse(problem.objective).name in GENERAL_OBJECTIVES:
        pretrained = "general"
    shared = Baselines("random", "greedy", "planner", pretrained)
    if not problem.places_vms and "look_ahead" not in solvers:  # as for emptying or balancing
        return shared._replace(rivals=("fewest_first", "shortest_drain"))

    rule = "look_ahead"
    if problem.places_vms:
        rule = "ejection"
    elif "linear" in solvers and is_tuned_for(problem):
        rule = "linear"
    return shared._replace(naive="greedy", rule=rule, rivals=("look_ahead", "linear", "best_fit"))


def adapt_portfolio(problem: VMRescheduling, solvers: Mapping[str, SolverSpec]) -> dict[str, SolverSpec]:
    """Return the planner's portfolio. Unless the cluster is large, the rule `linear` gives the search a start.

    On validation clusters, that gains as much as the pretrained agent's beam, and needs no torch. It is the slowest of
    the starts, and so comes last.
    """
    portfolio = divide_if_large(problem, {name: spec for name, spec in solvers.items() if name != "linear"})
    if "linear" in solvers and not is_large(problem):
        portfolio["linear"] = solvers["linear"]
    return portfolio


def notes(problem: VMRescheduling, clusters: Sequence[Cluster]) -> list[Note]:
    """Return what the readers have left out, and cautions about overloaded machines."""
    reading_notes = merge_notes([cluster.notes for cluster in clusters], lambda text, files: f"{text} (In {files}.)")
    return [*reading_notes, *overload_notes(clusters, problem.objective)]


SPEC = ProblemSpec(
    VMRescheduling,
    solvers=solvers_for,
    step_policies=step_policies,
    solver_descriptions=DESCRIPTIONS,
    solver_requirements={
        **{name: {"objective": "cpu:16"} for name in SINGLE_NODE_SOLVERS},
        "linear": {"observation": "full", "objective": "cpu:16"},
        "fewest_first": {"objective": "empty"},
        "shortest_drain": {"objective": "empty"},
        "emptying": {"objective": "empty", "goal": None},
        **{name: {"objective": "pending"} for name in ("ejection", "room")},
    },
    adapt_portfolio=adapt_portfolio,
    instance_sets=SAMPLED_SETS | {name: instances.description for name, instances in INSTANCE_SETS.items()},
    instance_set_params={name: instances.params for name, instances in INSTANCE_SETS.items()},
    instance_set_version=VERSION,
    n_validation_instances=10,  # a step on 100 machines is slow, and the score varies little between clusters
    origins=ORIGINS,
    own_data=OWN_DATA,
    report=Report(
        baselines=baselines, notes=notes, metric_labels=METRIC_LABELS, clock=Clock.of_metric("migrations", "moves")
    ),
    observation_rules={"look_ahead": LookAhead()},
)
