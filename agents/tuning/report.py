"""TODO."""

import csv
import io
import math
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rich.table import Table

from allocenv.agents.config import RunConfig
from allocenv.agents.training.validation import INVALID_SCORE
from allocenv.agents.tuning.trials import COMPLETE, PRUNED, Trial, best_trial, trial_config
from allocenv.utils.console import report_console
from allocenv.utils.io import read_text, write_atomically
from allocenv.utils.plotting import to_png

TRIALS_TABLE, TRIALS_PLOT, BEST_CONFIG = "trials.csv", "trials.png", "best.toml"
_FIXED = ("trial", "state", "objective", "step")


def write_trials(folder: Path, config: RunConfig, trials: Sequence[Trial]) -> None:
    """Write the table, the picture, and the best config, if there is one, as a file that `train` accepts."""
    keys = list(config.search)
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow([*_FIXED, *keys])
    for trial in trials:
        row = asdict(trial) | {"objective": _objective(trial)}
        writer.writerow([trial.name, *(_text(row[name]) for name in _FIXED[1:]), *map(_text, _of(trial, keys))])
    write_atomically(folder / TRIALS_TABLE, text.getvalue())
    write_atomically(folder / TRIALS_PLOT, _picture(trials, keys))
    best = best_trial(trials)
    if best is not None:
        write_atomically(folder / BEST_CONFIG, trial_config(config, f"{config.name}-best", best.values).to_toml())


def read_trials(folder: Path) -> tuple[list[str], list[list[str]]]:
    """Return the header and the rows of a search's table, as text."""
    head, *rows = csv.reader(io.StringIO(read_text(folder / TRIALS_TABLE)))
    return head, rows


def print_trials(config: RunConfig, trials: Sequence[Trial]) -> None:
    """Print the table in the terminal, best trial first."""
    keys = list(config.search)
    table = Table(*_FIXED, *keys)
    for trial in sorted(trials, key=lambda t: math.inf if t.objective is None else t.objective):
        found = _objective(trial)
        told = "" if found is None else "no valid plan" if math.isinf(found) else f"{found:.5g}"
        table.add_row(trial.name, trial.state, told, _text(trial.step), *map(_text, _of(trial, keys)))
    report_console().print(table)


def _objective(trial: Trial) -> float | None:
    """Return the objective to show: infinity where every evaluation had invalid episodes."""
    return math.inf if trial.objective is not None and trial.objective >= INVALID_SCORE else trial.objective


def _of(trial: Trial, keys: Iterable[str]) -> list[Any]:
    return [trial.values.get(key) for key in keys]


def _text(value: Any) -> str:
    return "" if value is None else f"{value:.6g}" if isinstance(value, float) else str(value)


def _picture(trials: Sequence[Trial], keys: Sequence[str]) -> bytes:
    """Plot the objective against each of the values, as PNG; pruned trials are crosses."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(3 * max(len(keys), 1), 3), layout="constrained")
    for axes, key in zip(figure.subplots(1, max(len(keys), 1), squeeze=False, sharey=True)[0], keys, strict=False):
        for state, mark in ((COMPLETE, "o"), (PRUNED, "x")):
            shown = [t for t in trials if t.state == state and t.objective is not None and t.objective < INVALID_SCORE]
            values = [t.values[key] for t in shown]
            words = any(not isinstance(t.values.get(key), int | float) for t in trials)
            axes.scatter([str(v) if words else v for v in values], [t.objective for t in shown], marker=mark)
        axes.set_xlabel(key)
        axes.spines[["top", "right"]].set_visible(False)
    figure.axes[0].set_ylabel("validation objective")
    return to_png(figure)
