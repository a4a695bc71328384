"""A search of `allocenv tune` as the report shows it: its table, with each trial's score, and its plot."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from allocenv.agents.training.run_dir import read_objective_label, read_setting, read_summary
from allocenv.agents.training.summary import ValidationSummary, score_text
from allocenv.agents.tuning.report import TRIALS_PLOT, read_trials
from allocenv.agents.tuning.trials import COMPLETE
from allocenv.problems.registry import full_name


class ShownSearch(NamedTuple):
    """The trials of a search.

    Attributes:
        name: that of its folder.
        headers: those of the table.
        rows: the texts of each trial, beginning with its name.
        png: the plot.
        description: the sentences above the table; empty if the runs of the trials are gone.
        best: the name of the best complete trial, if that is known.
    """

    name: str
    headers: Sequence[str]
    rows: Sequence[Sequence[str]]
    png: bytes
    description: str = ""
    best: str = ""


def read_search(folder: Path) -> ShownSearch:
    """Read a search's table, and the results of those trials whose runs are still there."""
    headers, rows = read_trials(folder)
    search = ShownSearch(folder.name, headers, rows, (folder / TRIALS_PLOT).read_bytes())

    runs = {run.name: run for run in folder.iterdir() if run.is_dir()}
    summaries = {name: summary for name, *_ in rows if name in runs and (summary := read_summary(runs[name]))}
    if not summaries:
        return search

    first_run = runs[next(iter(summaries))]
    label = read_objective_label(first_run)
    sentences = [
        f"Each trial was validated on the same instances of {full_name(read_setting(first_run) or 'its problem')}.",
        f"A {'higher' if label.higher_is_better else 'lower'} {label.name} is better.",
    ]

    complete = [name for name, state, *_ in rows if state == COMPLETE]
    objectives = {name: summaries[name].objective for name in complete} if summaries.keys() >= {*complete} else {}
    costs = {name: label.natural(objective) for name, objective in objectives.items() if objective is not None}
    best = min(costs, key=costs.__getitem__, default="")
    if best:
        sentences.append(f"The best is {best}. These instances have chosen it, so only an evaluation can confirm that.")

    return search._replace(
        headers=[*headers[:2], f"{label.name} {label.arrow}", "score", "checkpoint", *headers[4:]],
        rows=[[*row[:3], *_result_cells(summaries.get(row[0])), *row[4:]] for row in rows],
        description=" ".join(sentences),
        best=best,
    )


def _result_cells(summary: ValidationSummary | None) -> tuple[str, str]:
    """Return a trial's score, and the checkpoint that has reached it."""
    if summary is None:
        return "", ""

    score = "" if summary.score is None else score_text(summary.score)
    return score, f"at {summary.unit.share_text(summary.step, summary.last_step)}"
