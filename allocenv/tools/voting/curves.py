"""`allocenv evaluate voting-curves`: the accuracy of voting methods against their tokens, as a table and a plot."""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import cycle
from typing import Any

import numpy as np

from allocenv.core.instances import origin
from allocenv.core.reporting.charts import COLOURS, GREY, add_legend, panels
from allocenv.core.reporting.report import Picture
from allocenv.core.reporting.rows import Column, Row, methods_of
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation import kinds
from allocenv.evaluation.files.saving import PictureFile, chart_files
from allocenv.evaluation.results import Results
from allocenv.playing.collecting import RowProgress, collect_rows
from allocenv.playing.profiling import Usage
from allocenv.problems.registry import REGISTRY
from allocenv.problems.voting.evaluation.curves import (
    BUDGETS,
    METHODS,
    TARGET_BUDGET,
    Curve,
    mean_curve,
    play_method,
    shuffled_replay,
)
from allocenv.problems.voting.instances.generator import generate_recording
from allocenv.problems.voting.instances.samples import SYNTHETIC, Recording
from allocenv.problems.voting.instances.sets import ORIGINS
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.problems.voting.selection import METHODS_WITH_SCORES, Selection
from allocenv.utils.code.provenance import provenance
from allocenv.utils.display.console import progress_bar, report_console
from allocenv.utils.display.escaping import chart_text
from allocenv.utils.display.spelling import parse_names
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint
from allocenv.utils.notes import Note, Weight
from allocenv.utils.processes.pool import TaskName, local_pool

BASELINE = "self_consistency"  # always run, because it sets the accuracy that the others must reach
BEST_RULE = "index"
TABLE_BUDGETS = (2, 4, 8)  # in mean samples per question
RANKING_BUDGET = 4
OBJECTIVE = ObjectiveLabel(f"error rate at {RANKING_BUDGET} mean samples per question")
#: These differ from another method only in their selection, so a plot of many methods leaves them out.
ABLATIONS = ("weighted_vote", "ttspm_weighted", "index_majority")

SYNTHETIC_SEED = 600_004
SYNTHETIC_RECORDINGS = 12
SYNTHETIC_SHAPE = (200, 80)  # questions, and samples per question

COLUMNS = (
    *(Column(f"accuracy % at {budget}", f"accuracy_at_{budget}", digits=2, scale=100) for budget in TABLE_BUDGETS),
    Column(f"tokens to match {TARGET_BUDGET} samples", "token_ratio", digits=2),
)
CAPTION = (
    "Budgets are in mean samples per question. Last column: the tokens needed for the accuracy of self-consistency "
    f"with {TARGET_BUDGET} samples, as a fraction of its tokens (inf: never). Seeds only reorder the samples."
)


def compare_methods(
    source: str, names: str, selection: Selection, seeds: range = range(1), processes: int = 1
) -> Results:
    """Run the methods on the same samples, which count as one instance.

    Args:
        source: `synthetic`, a published data set or a file of samples.
        names: comma-separated keys of `METHODS`, or `all` for those that the samples allow.
        selection: the settings of the selection. Each method brings its own `selection.method`.
        seeds: each gives the samples another order.
        processes: the number of runs at once.

    Raises:
        UserError: a name is unknown, a method needs scores that the samples lack, or the file is invalid.
    """
    recordings = _recordings_of(source)
    method_kinds = {BASELINE: kinds.NAIVE}
    method_kinds |= {name: kinds.HEURISTIC for name in _choose_methods(source, names, recordings) if name != BASELINE}

    def run_task(task: TaskName) -> list[dict[str, Any]]:
        name, seed = task.split("/")
        return [_run_method(source, recordings, name, selection, int(seed)).to_dict()]

    tasks = [f"{name}/{seed}" for name in method_kinds for seed in seeds]
    with progress_bar(report_console()) as show_progress, local_pool(run_task, min(processes, len(tasks))) as pool:
        rows = collect_rows(pool, tasks, RowProgress(show_progress, len(tasks), OBJECTIVE).show_row)

    n_questions = len(np.unique(np.concatenate([recording.question_keys for recording in recordings])))
    n_models = len({recording.model for recording in recordings})
    return Results(
        problem="voting",
        instances=f"{source}: {n_questions} questions, {n_models} model(s), pass@{selection.pass_at}",
        objective=OBJECTIVE.name,
        rows=_add_token_ratio(rows),
        kinds=method_kinds,
        naive=BASELINE,
        rules=(BEST_RULE,),
        fingerprints={source: fingerprint(recordings)},
        provenance={**provenance(), "seed": seeds[0]},
        details={"selection": selection._asdict()},
        columns=COLUMNS,
        caption=CAPTION,
        notes=tuple(_caveats(recordings)),
        origin=ORIGINS.get(source, origin.SUPPLIED),
        problem_description=REGISTRY["voting"].summary,
        descriptions={name: METHODS[name].description for name in method_kinds},
    )


def _recordings_of(source: str) -> Sequence[Recording]:
    if source != SYNTHETIC:
        return load_recordings(source)

    rng = np.random.default_rng(SYNTHETIC_SEED)
    recordings = [generate_recording(rng, *SYNTHETIC_SHAPE) for _ in range(SYNTHETIC_RECORDINGS)]
    return [recording._replace(model=f"model {number}") for number, recording in enumerate(recordings)]


def _choose_methods(source: str, names: str, recordings: Sequence[Recording]) -> list[str]:
    has_scores = all(recording.has_scores for recording in recordings)

    chosen = []
    for name in parse_names(names, METHODS, "--against"):
        if has_scores or METHODS[name].selection not in METHODS_WITH_SCORES:
            chosen.append(name)
        elif names != "all":
            raise UserError(f"--against: {name} needs a `score` for each sample, but {source} has none.")
    return chosen


def _caveats(recordings: Sequence[Recording]) -> list[Note]:
    notes = []
    if not all(recording.has_labels for recording in recordings):
        text = "the samples have no field `correct`, so accuracy is the agreement with the majority."
        notes.append(Note(text, Weight.CAUTION))

    n_samples = np.concatenate([recording.samples.n_samples for recording in recordings])
    n_short = np.count_nonzero(n_samples < 2 * TARGET_BUDGET)
    if n_short:
        text = f"{n_short} questions have fewer than {2 * TARGET_BUDGET} samples, which limits adaptive heuristics."
        notes.append(Note(text, Weight.SETTING))
    return notes


def _run_method(source: str, recordings: Sequence[Recording], name: str, selection: Selection, seed: int) -> Row:
    method = METHODS[name]

    points = []
    with Usage() as usage:
        for position, recording in enumerate(recordings):
            rng = np.random.default_rng([seed, position])  # all methods get the samples in the same orders
            replay = shuffled_replay(recording, selection._replace(method=method.selection), rng)
            points.append(play_method(replay, method))

    curve = mean_curve([recording.dataset for recording in recordings], points)
    metrics = {}
    for budget, accuracy, tokens in zip(BUDGETS, curve.accuracy.tolist(), curve.tokens.tolist(), strict=True):
        metrics[f"accuracy_at_{budget}"] = accuracy
        metrics[f"tokens_at_{budget}"] = tokens

    return Row(
        method=name,
        instance=source,
        start=math.nan,
        objective=1.0 - metrics[f"accuracy_at_{RANKING_BUDGET}"],
        bound=-math.inf,
        decisions=0,
        legal=True,
        wall=usage.wall,
        cpu=usage.cpu,
        seed=seed,
        peak_mb=usage.peak_mb,
        metrics=metrics,
    )


def _curve_of(row: Row) -> Curve:
    return Curve(
        accuracy=np.array([row.metrics[f"accuracy_at_{budget}"] for budget in BUDGETS]),
        tokens=np.array([row.metrics[f"tokens_at_{budget}"] for budget in BUDGETS]),
    )


def _add_token_ratio(rows: Sequence[Row]) -> list[Row]:
    baselines = {row.seed: _curve_of(row) for row in rows if row.method == BASELINE}
    ratios = [_curve_of(row).token_ratio(baselines[row.seed]) for row in rows]
    return [
        replace(row, metrics={**row.metrics, "token_ratio": ratio}) for row, ratio in zip(rows, ratios, strict=True)
    ]


def draw_curves(results: Results) -> list[PictureFile]:
    """Return the plot of each method's accuracy against its tokens."""
    rows = results.rows
    pass_at = results.details["selection"]["pass_at"]

    figure, (axes,) = panels(results.instances)
    colours = cycle(COLOURS)
    names = methods_of(rows)
    if len(names) > len(COLOURS):
        names = [name for name in names if name not in ABLATIONS]

    for name in names:
        accuracy, tokens = np.mean([_curve_of(row) for row in rows if row.method == name], axis=0)
        colour, style = (GREY, ":") if name == BASELINE else (next(colours), "-")
        label = chart_text(name)
        axes.plot(tokens, 100 * accuracy, color=colour, linestyle=style, marker="o", markersize=3, label=label)

    ticks = (1, 2, 4, 8, 16)
    axes.set_xscale("log")
    axes.set_xticks(ticks, [str(tick) for tick in ticks])
    axes.minorticks_off()
    axes.set(
        xlabel="tokens, in mean samples per question", ylabel="accuracy (%)" if pass_at == 1 else f"pass@{pass_at} (%)"
    )
    add_legend(axes)
    return chart_files({"accuracy_against_tokens.png": Picture("Accuracy against tokens", figure)}, results.origin)
