"""Implementation of `allocenv compare`: show the results of evaluations and trainings together."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from rich.table import Table

from allocenv.agents.config import RunConfig
from allocenv.agents.runs import group_names, group_seeds
from allocenv.agents.training.run_dir import read_baselines
from allocenv.agents.training.tensorboard import evaluation_tag, read_scalars, with_problem
from allocenv.agents.training.validation import INVALID, OBJECTIVE
from allocenv.agents.tuning.report import TRIALS_PLOT, TRIALS_TABLE, read_trials
from allocenv.core.result_files import FILE, read_results
from allocenv.evaluation.charts import Curve
from allocenv.evaluation.html import Chapter, Search, page
from allocenv.evaluation.statistics import margin
from allocenv.evaluation.tables import markdown_table, print_table
from allocenv.utils.console import report_console, summary_table
from allocenv.utils.errors import InputError
from allocenv.utils.io import write_atomically


def run_comparison(
    folders: Sequence[Path],
    reference: str | None,
    html: Path,
    markdown: Path | None,
    latex: Path | None = None,
) -> None:
    """Print the tables, write the page and the optional files.

    Results on the same instances share a table. A folder that cannot be read is reported and skipped.

    Raises:
        ValueError: no folder can be read, or the reference is not among the methods.
    """
    chapters, trainings, searches, missing = [], [], [], []
    for folder in _with_contents(folders):
        try:
            if not folder.exists():
                raise ValueError(f"Expected a folder with {FILE} or a run folder, got {folder}, which is not there.")
            if (folder / "config.toml").is_file():
                trainings.append(read_training(folder))
            elif (folder / TRIALS_TABLE).is_file():
                head, rows = read_trials(folder)
                searches.append(Search(folder.name, head, rows, (folder / TRIALS_PLOT).read_bytes()))
            else:
                chapters.append(Chapter(read_results(folder), folder if folder.is_dir() else folder.parent))
        except (ValueError, OSError) as error:
            missing.append(str(error))
    chapters, curves = joined(chapters), learning_curves(trainings)
    if not (chapters or curves or searches):
        raise ValueError(missing[0])
    taking_part = {name for chapter in chapters for name in chapter.results.methods}
    if reference is not None and reference not in taking_part:
        raise ValueError(f"--reference: expected one of {', '.join(sorted(taking_part))}, got {reference!r}.")
    tables = []
    for chapter in chapters:
        results = chapter.results
        wanted = reference if reference in results.methods else None
        tables.append(f"## {results.problem}: {results.instances}\n\n{markdown_table(results, wanted)}")
    if markdown is not None:
        write_atomically(markdown, "\n".join(tables))
    if latex is not None:
        write_atomically(latex, "\n".join(map(as_latex, tables)))
    write_atomically(html, page(chapters, curves, reference, searches))
    console = report_console()
    for chapter in chapters:
        results = chapter.results
        print_table(results, reference if reference in results.methods else None)
    if curves:
        console.print(_training_table(curves))
    for why in missing:
        console.print(f"Left out: {why}", soft_wrap=True)
    written = [html, *(path for path in (markdown, latex) if path is not None)]
    console.print(f"Written: {', '.join(map(str, written))}", soft_wrap=True)


def _with_contents(folders: Sequence[Path]) -> list[Path]:
    """Return the folders; those that only hold others, such as `runs`, are replaced by these."""
    markers = ("config.toml", TRIALS_TABLE, FILE)
    expanded = []
    for folder in folders:
        holders = {file.parent for marker in markers for file in folder.rglob(marker)}
        outermost = [holder for holder in sorted(holders) if holders.isdisjoint(holder.parents)]
        expanded += outermost or [folder]
    return list(dict.fromkeys(expanded))


def as_latex(text: str) -> str:
    """Return the table of a Markdown text as LaTeX."""
    rows = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| ")]
    columns = "".join("r" if rule.endswith(":") else "l" for rule in rows.pop(1))
    head, *body = (" & ".join(re.sub(r"([%&_#$])", r"\\\1", cell) for cell in row) + r" \\" for row in rows)
    begin, end = rf"\begin{{tabular}}{{{columns}}}", r"\end{tabular}"
    return "\n".join([begin, r"\toprule", head, r"\midrule", *body, r"\bottomrule", end, ""])


def joined(chapters: Sequence[Chapter]) -> list[Chapter]:
    """Put results together that have the same objective, instances, parameters and seeds."""
    found: dict[str, Chapter] = {}
    for chapter in chapters:
        told = chapter.results
        start = sorted({(row.instance, row.start) for row in told.rows})  # by another objective, this differs
        same = (told.objective, sorted(told.fingerprints.items()), sorted(told.params.items()), told.seeds, start)
        key = str(chapter.folder) if told.columns else repr(same)  # a problem's own figures may compare its rows
        found[key] = _join(found[key], chapter) if key in found else chapter
    return list(found.values())


def _join(one: Chapter, other: Chapter) -> Chapter:
    """Return the first chapter with the methods of the other, renamed where the name stands for other results."""
    ours, theirs = one.results, other.results
    rows, kinds, warnings = list(ours.rows), dict(ours.kinds), dict(ours.warnings)
    for name in theirs.methods:
        reached, known = (
            {(row.instance, row.seed, row.limit, row.run): row.objective for row in each if row.method == name}
            for each in (theirs.rows, rows)
        )
        if reached == known:
            continue
        new = f"{name} ({other.folder})" if known else name
        rows += [replace(row, method=new) for row in theirs.rows if row.method == name]
        kinds[new] = theirs.kinds.get(name, "rule")
        warnings |= {new: theirs.warnings[name]} if name in theirs.warnings else {}
    told = {**ours.provenance, "command": f"{ours.command} && {theirs.command}"}
    return Chapter(replace(ours, rows=rows, kinds=kinds, warnings=warnings, provenance=told), one.folder)


def _training_table(curves: Sequence[Curve]) -> Table:
    """Return a table of trainings with their best reference lines; of several seeds, the mean and its interval."""
    rows = []
    for curve in curves:
        best = np.fmin.reduce(curve.values)  # ignores NaN
        spread = f" ± {margin(best):.4f}" if len(best) > 1 else ""
        name, value = min(curve.marks.items(), key=lambda mark: mark[1], default=("none", None))
        line = name if value is None else f"{name} {value:.4f}"
        values = (f"{best.mean():.4f}{spread}", f"{curve.values[-1].mean():.4f}")
        told = ("no valid plan" if "nan" in text else text for text in values)
        rows.append((curve.name, *told, line, f"{curve.minutes[-1]:.1f}"))
    columns = ("run", "best", "last", "best reference", "minutes")
    return summary_table("Trainings: validation objective, lower is better", columns, rows)


class Evaluation(NamedTuple):
    """Evaluation during a training."""

    step: int
    minutes: float  # since the first one
    objective: float  # NaN: with invalid episodes, see `checkpoint.score`


class Training(NamedTuple):
    """Run folder of a training, as far as curves need it."""

    config: RunConfig
    name: str
    evaluations: Sequence[Evaluation]
    marks: Mapping[str, float]  # reference line -> objective
    folder: Path


def read_training(run: Path) -> Training:
    """Read the evaluations of a run and the objectives of its reference lines.

    An evaluation with invalid episodes has no objective.

    Times assume an uninterrupted training. A run that was stopped early may have only one evaluation.

    Raises:
        InputError: the folder holds no evaluations.
    """
    config = RunConfig.load(run / "config.toml")
    tag = with_problem(evaluation_tag(OBJECTIVE), config.problem)
    ours = read_scalars(run / "tensorboard", tag)
    if not ours:
        raise InputError(str(run / "tensorboard"), tag, 0, "at least one evaluation")

    began = ours[0].wall_time
    invalid_shares = read_scalars(run / "tensorboard", with_problem(evaluation_tag(INVALID), config.problem))
    invalid = {event.step for event in invalid_shares if event.value}
    evaluations = [
        Evaluation(event.step, (event.wall_time - began) / 60, np.nan if event.step in invalid else event.value)
        for event in ours
    ]
    return Training(config, config.label(run), evaluations, read_baselines(run), run)


def learning_curves(trainings: Sequence[Training]) -> list[Curve]:
    """Return one curve for all runs whose configs differ only in name and seed, at the steps that they share."""
    recipes = [training.config.recipe for training in trainings]
    folders = [training.folder for training in trainings]
    groups = group_seeds(recipes, [training.config.seed for training in trainings], folders)
    names = group_names(groups, [training.name for training in trainings], folders)

    curves = []
    for name, group in zip(names, groups, strict=True):
        runs = [trainings[index]._replace(name=name) for index in group]
        found = [{each.step: each for each in run.evaluations} for run in runs]
        steps = sorted(set.intersection(*map(set, found)))
        if len(runs) == 1 or not steps:
            curves += [_curve([run], [at], sorted(at)) for run, at in zip(runs, found, strict=True)]
        else:
            curves.append(_curve(runs, found, steps))
    return curves


def _curve(runs: Sequence[Training], found: Sequence[Mapping[int, Evaluation]], steps: Sequence[int]) -> Curve:
    minutes = np.array([[each[step].minutes for each in found] for step in steps]).mean(axis=1)
    values = np.array([[each[step].objective for each in found] for step in steps])
    more = f", {len(runs)} seeds" if len(runs) > 1 else ""
    config = runs[0].config
    params = ", ".join(f"{name}={value}" for name, value in config.params.items())
    return Curve(runs[0].name + more, np.array(steps), minutes, values, runs[0].marks, f"{config.problem} ({params})")
