"""The console report of `allocenv plan experts`."""

from pathlib import Path

import numpy as np

from allocenv.problems.experts.plan.layer import TOLERANCE
from allocenv.problems.experts.plan.result import PLACEMENT_FILE, PLAN_FILE, MethodResult, ModelPlan
from allocenv.utils.console import report_console, summary_table

COLUMNS = ("mean of all layers", "hottest / mean", "worst layer", "slots copied", "CPU ms")


def print_report(plan: ModelPlan, folder: Path) -> None:
    """Print the warnings, a comparison with the baselines, and advice. `folder` is where the plan was written."""
    console = report_console(highlight=False)
    for warning in plan.warnings:
        console.print(f"Warning: {warning}", soft_wrap=True)

    title = f"{len(plan.layer_numbers)} layers, {plan.deployment.slots} slots on {plan.deployment.gpus} GPUs"
    rows = [
        _table_row("do nothing", plan.unchanged, plan),
        _table_row("EPLB, from scratch", plan.eplb, plan),
        _table_row("this plan", plan.planned, plan),
    ]
    console.print(summary_table(title, COLUMNS, rows))

    console.print(_verdict(plan))
    for note in _notes(plan):
        console.print(note)
    console.print(f"Written: {folder / PLAN_FILE}, {folder / PLACEMENT_FILE}", soft_wrap=True)


def _table_row(name: str, result: MethodResult, plan: ModelPlan) -> tuple[str, ...]:
    n_copies = (result.placements != plan.unchanged.placements).sum(axis=1)
    return (
        name,
        f"{result.imbalances.mean():.4f}",
        f"{result.imbalances.max():.4f}",
        f"{n_copies.mean():.1f}",
        f"{result.cpu_ms:.1f}",
    )


def _verdict(plan: ModelPlan) -> str:
    n_changed = np.count_nonzero((plan.planned.placements != plan.unchanged.placements).any(axis=1))
    changes = f"{n_changed} of {len(plan.layer_numbers)} layers change."

    if plan.load_warnings:
        return f"{changes} Check the loads before you rely on these numbers."
    if n_changed == 0:
        return "No rebalance recommended: the search found no gain that is worth a copy."

    gain = 1.0 - plan.planned.imbalances.mean() / plan.unchanged.imbalances.mean()
    direction = "falls" if gain >= 0 else "rises"
    return f"{changes} On average the load of the hottest GPU {direction} by {abs(gain):.1%}."


def _notes(plan: ModelPlan) -> list[str]:
    notes = []
    max_copies = plan.options.max_copies
    n_slots = plan.deployment.slots

    acceptable = np.maximum(plan.eplb.imbalances + TOLERANCE, plan.options.target_imbalance)
    n_worse = np.count_nonzero(plan.planned.imbalances > acceptable)
    if max_copies is None:
        notes.append("Without --current this is a placement to load at start-up, so copies are not limited.")
    elif n_worse and max_copies < n_slots:
        notes.append(f"{n_worse} layers stay hotter than with EPLB; --max-copies {n_slots} places them from scratch.")

    n_model_layers = len(plan.model_placement)
    n_without_loads = n_model_layers - len(plan.layer_numbers)
    if n_without_loads > 0:
        notes.append(
            f"{PLACEMENT_FILE} has a row for each layer from 0 to {n_model_layers - 1}, because SGLang needs all "
            f"layers of the model. The {n_without_loads} without loads keep their placement."
        )

    return notes
