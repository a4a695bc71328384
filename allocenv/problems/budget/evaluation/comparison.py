"""Compare allocation rules on a replayed run, and build the results table and plots."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial

from allocenv.core import Array
from allocenv.core.comparison import Comparison, Picture, Progress, Run, leaders
from allocenv.core.rows import Column, Row
from allocenv.problems.budget.evaluation.curves import Curves, plot_by_rate, plot_over_time
from allocenv.problems.budget.evaluation.replay import DEFAULT_SETTINGS, ReplaySettings, ReplayStep, replay
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS
from allocenv.problems.budget.solvers.rules.registry import RULES
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

# These two are always run, because each rule is scored by how much of the gap between them it closes.
BASELINE_RULE = "uniform"
ORACLE_RULE = "oracle_exact"
ALWAYS_PLOTTED_RULES = (BASELINE_RULE, ORACLE_RULE, "knapsack_rl")

COLUMNS = (
    Column("gap closed %", "gap", digits=1, scale=100),
    Column("value per prompt", "value", digits=5),
    Column("effective prompts", "prompts", digits=3),
    Column("effective rollouts", "rollouts", digits=3, brief=False),
    Column("hard solved", "hard_solved", digits=1),
    Column("largest group", "most", digits=0, interval=False, brief=False),
    Column("used %", "spent", digits=1, scale=100, interval=False),
)
NOTE = (
    "Gap: between uniform and the oracle, in published value. Hard: p < 0.1, solved at least once in a pass. "
    "Used: share of the rollouts; above 100 % the gap is that of the value for 100 %."
)


def compare_rules(
    rates: Array,
    rules: Iterable[str] = tuple(RULES),
    settings: ReplaySettings = DEFAULT_SETTINGS,
    data_name: str = "synthetic run",
) -> Comparison:
    """Return a comparison of rules, which `allocenv.evaluation` can run.

    Args:
        rates: the true success rates of P prompts at V visits, [P, V].
        rules: keys of `RULES`. The baseline and the oracle are always added.
        settings: the replay settings.
        data_name: the name of the run, as shown in the results.

    Raises:
        ValueError: there are no prompts, no visits follow the warm-up, or the group size leaves nothing to allocate.
    """
    if rates.ndim != 2 or len(rates) == 0 or rates.shape[1] <= settings.warm_up:
        raise UserError(
            f"Expected rates [P, V] with V > {settings.warm_up} visits of every prompt (--warm-up), got {rates.shape}."
        )
    if not MIN_ROLLOUTS < settings.group < MAX_ROLLOUTS:
        raise UserError(
            f"--group: expected more than {MIN_ROLLOUTS} and fewer than {MAX_ROLLOUTS} rollouts per prompt, got "
            f"{settings.group}. At these bounds, even the oracle has to use equal groups."
        )

    n_prompts, n_visits = rates.shape
    passes = f"{n_visits - settings.warm_up} passes after {settings.warm_up} of equal groups"
    data = f"{data_name}: {n_prompts} prompts, {passes}, {settings.group} rollouts per prompt"
    return Comparison(
        problem="budget",
        data=data,
        objective="published value of a prompt's group for equally many rollouts, negative, lower is better",
        kinds={name: RULES[name].kind(name) for name in (BASELINE_RULE, ORACLE_RULE, *rules)},
        fingerprints={data_name: fingerprint(rates)},
        details={"prompts": n_prompts, "visits": n_visits, "setting": settings._asdict()},
        columns=COLUMNS,
        note=NOTE,
        run=partial(_run_rule, rates, settings),
        draw=partial(_draw_pictures, data, settings),
        complete=_add_gap_closed,
    )


def _run_rule(rates: Array, settings: ReplaySettings, rule_name: str, seed: int, progress: Progress) -> Run:
    n_prompts, n_visits = rates.shape
    curves = Curves.zeros(n_visits)

    def on_step(step: ReplayStep) -> None:
        progress(step.visit / n_visits)
        curves.add(step)

    metrics = replay(rates, rule_name, seed, settings, on_step)
    return Run(
        objective=-metrics.comparable_value,
        decisions=(n_visits - settings.warm_up) * n_prompts,
        metrics={
            "value": metrics.value,
            "rollouts": metrics.effective_rollouts,
            "prompts": metrics.effective_prompts,
            "hard_solved": metrics.hard_solved,
            "trained": metrics.effective_trained,
            "spent": metrics.budget_used,
            "most": metrics.largest_group,
        },
        curves=curves.to_lists(),
    )


def _add_gap_closed(rows: Sequence[Row]) -> list[Row]:
    """Add the `gap` metric to each row: the fraction of the baseline-to-oracle gap closed, for the same seed."""
    objectives = {(row.method, row.seed): row.objective for row in rows}

    completed_rows = []
    for row in rows:
        baseline = objectives[BASELINE_RULE, row.seed]
        oracle = objectives[ORACLE_RULE, row.seed]
        gap_closed = (baseline - row.objective) / (baseline - oracle)
        completed_rows.append(replace(row, metrics={**row.metrics, "gap": gap_closed}))
    return completed_rows


def _draw_pictures(title: str, settings: ReplaySettings, rows: Sequence[Row]) -> dict[str, Picture]:
    stored_curves = {row.method: row.curves for row in rows if row.curves}
    curves = {rule: Curves.from_lists(stored_curves[rule]) for rule in leaders(rows, ALWAYS_PLOTTED_RULES)}

    by_rate = plot_by_rate(curves, BASELINE_RULE, title)
    over_time = plot_over_time(curves, BASELINE_RULE, title, settings.warm_up)
    return {
        "rollouts_by_rate.png": Picture("Where the rollouts went by success rate", by_rate),
        "rollouts_over_time.png": Picture("What the rollouts were worth over time", over_time),
    }
