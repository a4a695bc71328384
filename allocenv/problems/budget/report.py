"""What the rollout budget adds to `allocenv evaluate budget`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np

from allocenv.core.reporting.report import Baselines, Clock, OwnTable, Report
from allocenv.core.reporting.rows import Column, Row
from allocenv.core.solving.rollout import rollout
from allocenv.problems.budget.instances.pool import Instance
from allocenv.problems.budget.instances.recorded import SimulatedLog
from allocenv.problems.budget.model import State
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.reward import GRPO_GROUP
from allocenv.problems.budget.solvers.planned import PlannedPolicy, equal_groups
from allocenv.problems.budget.solvers.registry import RULE_NAME
from allocenv.utils.errors import one_line
from allocenv.utils.notes import Note, Weight

BASELINES = Baselines(naive="equal_8", rule=RULE_NAME, search="oracle_rates", pretrained="two_stage")

EXCERPT_PROMPTS = 16
EXCERPT_PASSES = 2.0  # so that every method meets its prompts again

COLUMNS = (
    Column("value / equal_8", "relative_value", digits=2),
    Column("effective gradients %", "effective_gradients", scale=100, interval=False),
    Column("mean group", "mean_group", interval=False, brief=False),
    Column("largest group", "largest_group", digits=0, interval=False, brief=False),
)
CAPTION = (
    "Value is a proxy that has not predicted real training, unlike the objective of budget/rounds. Effective "
    "gradients, a metric from the Knapsack RL paper, is the percentage of rollouts whose group has both outcomes."
)


def table(problem: Budget, instances: Mapping[str, Instance], rows: Sequence[Row]) -> OwnTable:
    """Return the table, with each method's value as a multiple of the mean value of equal groups of 8."""
    usual_costs = [row.objective for row in rows if row.method == BASELINES.naive]
    if not usual_costs:
        policy = PlannedPolicy(partial(equal_groups, GRPO_GROUP))
        episodes = rollout(replace(problem, max_group=GRPO_GROUP), list(instances.values()), policy)
        usual_costs = [episode.cost for episode in episodes]
    usual_objective = float(np.mean(usual_costs)) or np.nan

    rows = [replace(row, metrics={**row.metrics, "relative_value": row.objective / usual_objective}) for row in rows]
    return OwnTable(rows, COLUMNS, CAPTION, notes=())


def notes(problem: Budget, instances: Sequence[Instance]) -> list[Note]:
    """Return how each log was read and compares with its simulation, and a caution about reused prompts."""
    comparisons = [_log_note(path, log) for path, log in problem.source_logs.items()]
    reading_notes = dict.fromkeys(note for log in problem.source_logs.values() for note in log.notes)
    return [*comparisons, *reading_notes, *_reuse_cautions(instances)]


def _log_note(path: str, log: SimulatedLog) -> Note:
    passes = f"{log.passes:.3g} {'pass' if log.passes == 1 else 'passes'}"
    shares = f"{log.logged_mixed:.0%} of its groups, and in {log.simulated_mixed:.0%} in the simulation"
    text = (
        f"{one_line(Path(path).name)} has the rollouts of {passes} with groups of 8. "
        f"Correct and incorrect answers are mixed in {shares}."
    )
    return Note(text, Weight.SETTING)


def _reuse_cautions(instances: Sequence[Instance]) -> list[Note]:
    keys = np.concatenate([instance.pool.keys for instance in instances])
    n_distinct = len(np.unique(keys))
    if n_distinct == len(keys):
        return []

    text = f"all instances draw on the same {n_distinct:,} prompts, so the intervals hold only for those."
    return [Note(text, Weight.CAUTION)]


def excerpt(instance: Instance) -> Instance:
    """Return the first few prompts of the pool, with a small budget."""
    pool = instance.pool.select(np.arange(min(instance.pool.n_prompts, EXCERPT_PROMPTS)))
    return instance._replace(pool=pool, passes=min(instance.passes, EXCERPT_PASSES))


def read_clock(problem: Budget, state: State, n_decisions: int) -> tuple[float, float] | None:
    """Return the percentage of the budget that is spent, and the cost per unit of those tokens; None before any.

    Tokens are what all methods share. At the end, the unspent ones are charged too, as they are in the objective.
    """
    share = min(state.spent.item(0) / state.budget.item(0), 1.0)
    if state.update[0] >= state.n_updates[0]:
        return 100 * share, problem.cost(state, 0)
    return (100 * share, problem.cost(state, 0) / share) if share else None


METRIC_LABELS = {
    "value": "total value of the groups",
    "mixed_groups": "groups with both outcomes (fraction)",
    "effective_gradients": "rollouts in groups with both outcomes (fraction)",
    "mean_group": "mean group size (rollouts)",
    "largest_group": "largest group (rollouts)",
    "relative_value": "value relative to equal_8",
}

REPORT = Report(
    metric_labels=METRIC_LABELS,
    baselines=lambda problem: BASELINES,
    notes=notes,
    excerpt=excerpt,
    table=table,
    clock=Clock("tokens, in % of the budget", read_clock),
)
