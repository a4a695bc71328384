"""The `ProblemSpec` of `budget/rounds`: its solvers, and what it adds to evaluations."""

from collections.abc import Mapping, Sequence

from allocenv.core.reporting.report import Baselines, Clock, OwnTable, Report
from allocenv.core.reporting.rows import Column, Row
from allocenv.core.spec import ProblemSpec
from allocenv.problems.budget.rounds.instances import Instance
from allocenv.problems.budget.rounds.methods import SAMPLERS
from allocenv.problems.budget.rounds.model import State
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.sampler import PromptSampler
from allocenv.problems.budget.rounds.simulation import SamplerPolicy
from allocenv.problems.budget.rounds.solvers import DESCRIPTIONS, solvers_for, step_policies
from allocenv.utils.notes import Note, Weight

BASELINES = Baselines(
    naive="equal_3", rule="tuned_retry", second_rule="retry", pretrained="rounds", also_shown=("knapsack_rl",)
)

COLUMNS = (
    Column("mean group", "mean_group", interval=False),
    Column("second round %", "second_round", scale=100, digits=0, interval=False, brief=False),
)
CAPTION = "The accuracy is that of a simulated model on held-out questions, averaged over its training."

METRIC_LABELS = {
    "final_accuracy": "held-out accuracy at the end (%)",
    "mixed_groups": "groups with both outcomes (fraction)",
    "mean_group": "mean group size (rollouts)",
    "second_round": "rollouts in second rounds (fraction)",
}


def table(problem: RolloutRounds, instances: Mapping[str, Instance], rows: Sequence[Row]) -> OwnTable:
    """Return the table, which shows how each method divides its rollouts."""
    return OwnTable(rows, COLUMNS, CAPTION, notes=())


def notes(problem: RolloutRounds, instances: Sequence[Instance]) -> list[Note]:
    """Return a caution if the episodes are those of training."""
    text = "with single_update, the objective is the smoothed reward of training, and not a gain in accuracy."
    return [Note(text, Weight.CAUTION)] if problem.single_update else []


def read_clock(problem: RolloutRounds, state: State, n_decisions: int) -> tuple[float, float]:
    """Return the finished updates, and the cost so far."""
    return state.update.item(0), problem.cost(state, 0)


SPEC = ProblemSpec(
    RolloutRounds,
    solvers=solvers_for,
    step_policies=step_policies,
    solver_descriptions=DESCRIPTIONS,
    solver_requirements={name: {"single_update": None} for name in SAMPLERS},
    method_classes={PromptSampler: SamplerPolicy},
    instance_set_version=2,
    n_validation_instances=64,  # checkpoints differ by little, and a run takes only milliseconds
    report=Report(
        baselines=lambda problem: BASELINES,
        notes=notes,
        table=table,
        metric_labels=METRIC_LABELS,
        advice_caveat="Judging by the simulation alone",
        clock=Clock("updates", read_clock),
    ),
)
