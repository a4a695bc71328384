"""The results of a hyperparameter search: a table, a plot and the best config. Objectives have their natural sign."""

import csv
import io
import math
from collections.abc import Sequence
from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from rich.table import Table

from allocenv.agents.config import RunConfig
from allocenv.agents.tuning.trials import COMPLETE, PRUNED, Trial, best_trial, rank_trials, trial_config
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.display.console import print_lines, report_console
from allocenv.utils.display.escaping import chart_text, spreadsheet_csv
from allocenv.utils.display.plotting import to_png
from allocenv.utils.files.io import read_text, write_atomically

TRIALS_TABLE = "trials.csv"
TRIALS_PLOT = "trials.png"
BEST_CONFIG = "best.toml"

_FIRST_COLUMNS = ("trial", "state", "objective", "step")  # the searched keys follow
_MARKERS = {COMPLETE: "o", PRUNED: "x"}
_PANEL_INCHES = 3


def write_trials(folder: Path, config: RunConfig, trials: Sequence[Trial]) -> None:
    """Write the table and the plot. If a trial has completed, also write the best config, ready for `train`."""
    keys = list(config.search)
    label = ObjectiveLabel.of(config.make_validation_problem())
    write_atomically(folder / TRIALS_TABLE, _format_csv(trials, keys, label))
    write_atomically(folder / TRIALS_PLOT, to_png(_plot_trials(trials, keys, label)))

    best = best_trial(trials)
    if best is not None:
        best_config = trial_config(config, f"{config.name}-best", best.values)
        write_atomically(folder / BEST_CONFIG, best_config.to_toml())


def read_trials(folder: Path) -> tuple[list[str], list[list[str]]]:
    """Return the header and the rows of a search's table, as text."""
    header, *rows = csv.reader(io.StringIO(read_text(folder / TRIALS_TABLE)))
    return header, rows


def print_trials(config: RunConfig, trials: Sequence[Trial]) -> None:
    """Print the table in the terminal, with the best trial first."""
    keys = list(config.search)
    label = ObjectiveLabel.of(config.make_validation_problem())
    short_keys = [key.removeprefix("agent_params.") for key in keys]
    table = Table(*_FIRST_COLUMNS, *short_keys, caption=str(label))

    for trial in rank_trials(trials):
        if trial.objective is None:
            objective = ""
        elif _has_no_valid_plan(trial):
            objective = "no valid plan"
        else:
            objective = f"{label.natural(trial.objective):.5g}"
        table.add_row(*_table_row(trial, objective, keys))

    console = report_console()
    console.print(table)
    print_lines(console, [f"{trial.name} has failed. {trial.reason}" for trial in trials if trial.reason])


def _format_csv(trials: Sequence[Trial], keys: Sequence[str], label: ObjectiveLabel) -> str:
    has_reasons = any(trial.reason for trial in trials)
    rows = [[*_FIRST_COLUMNS, *keys] + ["reason"] * has_reasons]
    for trial in trials:
        objective = None if trial.objective is None else label.natural(trial.objective)
        rows.append(_table_row(trial, _format_cell(objective), keys) + [trial.reason] * has_reasons)
    return spreadsheet_csv(rows)


def _table_row(trial: Trial, objective: str, keys: Sequence[str]) -> list[str]:
    values = [_format_cell(trial.values.get(key)) for key in keys]
    return [trial.name, trial.state, objective, _format_cell(trial.step), *values]


def _format_cell(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, float):
        return f"{value:.6g}"
    return str(value)


def _has_no_valid_plan(trial: Trial) -> bool:
    """Return whether every evaluation of the trial had invalid episodes."""
    return trial.objective == math.inf


def _plot_trials(trials: Sequence[Trial], keys: Sequence[str], label: ObjectiveLabel) -> Figure:
    """Return a plot of the objective against each searched key."""
    n_panels = max(len(keys), 1)
    figure = Figure(figsize=(_PANEL_INCHES * n_panels, _PANEL_INCHES), layout="constrained")
    panels = figure.subplots(1, n_panels, squeeze=False, sharey=True)[0]

    for axes, key in zip(panels, keys, strict=False):
        _plot_key(axes, trials, key, label)
    panels[0].set_ylabel(chart_text(label.name))
    return figure


def _plot_key(axes: Axes, trials: Sequence[Trial], key: str, label: ObjectiveLabel) -> None:
    is_numeric = all(isinstance(trial.values.get(key), int | float) for trial in trials if trial.objective is not None)

    for state, marker in _MARKERS.items():
        values = []
        objectives = []
        for trial in trials:
            if trial.state == state and trial.objective is not None and not _has_no_valid_plan(trial):
                values.append(trial.values[key] if is_numeric else chart_text(str(trial.values[key])))
                objectives.append(label.natural(trial.objective))
        axes.scatter(values, objectives, marker=marker)

    axes.set_xlabel(key)
    axes.spines[["top", "right"]].set_visible(False)
