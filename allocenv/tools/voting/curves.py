"""Compare methods by accuracy against tokens, and build the results table and the plot."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import cycle

import numpy as np

from allocenv.core.instances import origin
from allocenv.core.reporting.charts import COLOURS, GREY, add_legend, panels
from allocenv.core.reporting.comparison import Comparison, MethodResult, Picture, Progress
from allocenv.core.reporting.rows import Column, Row, methods_of
from allocenv.problems.voting.evaluation.curves import (
    BUDGETS,
    METHODS,
    TARGET_BUDGET,
    Curve,
    VotingMethod,
    mean_curve,
    play_method,
    shuffled_replay,
)
from allocenv.problems.voting.instances.generator import generate_recording
from allocenv.problems.voting.instances.samples import SYNTHETIC, Recording
from allocenv.problems.voting.instances.sets import ORIGINS
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.problems.voting.selection import METHODS_WITH_SCORES, Selection
from allocenv.utils.display.escaping import chart_text
from allocenv.utils.display.spelling import parse_names
from allocenv.utils.errors import UserError
from allocenv.utils.hashing import fingerprint

BASELINE = "self_consistency"  # always run, because it sets the accuracy that the others must reach
BEST_RULE = "index"
TABLE_BUDGETS = (2, 4, 8)  # in mean samples per question
RANKING_BUDGET = 4
#: These differ from another method only in their selection, so a plot of many methods leaves them out.
ABLATIONS = ("weighted_vote", "ttspm_weighted", "index_majority")

SYNTHETIC_SEED = 600_004
SYNTHETIC_RECORDINGS = 12
SYNTHETIC_SHAPE = (200, 80)  # questions, and samples per question

COLUMNS = (
    *(Column(f"accuracy % at {budget}", f"accuracy_at_{budget}", digits=2, scale=100) for budget in TABLE_BUDGETS),
    Column(f"tokens to match {TARGET_BUDGET} samples", "token_ratio", digits=2),
)
NOTE = (
    "Budgets are in mean samples per question. Last column: the tokens needed for the accuracy of self-consistency "
    f"with {TARGET_BUDGET} samples, as a fraction of its tokens (inf: never). Seeds only reorder the samples."
)


def compare_methods(source: str, names: str, selection: Selection) -> Comparison:
    """Return a comparison of methods, which `allocenv.evaluation` can run.

    Args:
        source: `synthetic`, a published data set or a file of samples.
        names: comma-separated keys of `METHODS`, or `all` for those that the samples allow.
        selection: the settings of the selection. Each method brings its own `selection.method`.

    Raises:
        UserError: a name is unknown, a method needs scores that the samples lack, or the file is invalid.
    """
    recordings = _recordings_of(source)
    methods = {name: METHODS[name] for name in (BASELINE, *_choose_methods(source, names, recordings))}

    n_questions = len(np.unique(np.concatenate([recording.question_keys for recording in recordings])))
    n_models = len({recording.model for recording in recordings})
    data = f"{source}: {n_questions} questions, {n_models} model(s), pass@{selection.pass_at}"

    def run(name: str, seed: int, progress: Progress) -> MethodResult:
        return _run_method(recordings, methods[name], selection, seed, progress)

    return Comparison(
        problem="voting",
        data=data,
        origin=ORIGINS.get(source, origin.SUPPLIED),
        fingerprints={source: fingerprint(recordings)},
        objective=f"error rate at {RANKING_BUDGET} mean samples per question",
        kinds=dict.fromkeys(methods, "rule") | {BASELINE: "naive"},
        naive=BASELINE,
        rule=BEST_RULE,
        columns=COLUMNS,
        note=NOTE,
        details={"notes": _caveats(recordings), "selection": selection._asdict()},
        run=run,
        draw=partial(_draw_pictures, data, selection.pass_at),
        complete=_add_token_ratio,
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


def _caveats(recordings: Sequence[Recording]) -> list[str]:
    notes = []
    if not all(recording.has_labels for recording in recordings):
        notes.append("Caution: the samples have no field `correct`, so accuracy is the agreement with the majority.")

    n_samples = np.concatenate([recording.samples.n_samples for recording in recordings])
    n_short = np.count_nonzero(n_samples < 2 * TARGET_BUDGET)
    if n_short:
        notes.append(
            f"{n_short} questions have fewer than {2 * TARGET_BUDGET} samples, which limits adaptive heuristics."
        )
    return notes


def _run_method(
    recordings: Sequence[Recording], method: VotingMethod, selection: Selection, seed: int, progress: Progress
) -> MethodResult:
    points = []
    for position, recording in enumerate(recordings):
        progress(position / len(recordings))
        rng = np.random.default_rng([seed, position])  # all methods get the samples in the same orders
        replay = shuffled_replay(recording, selection._replace(method=method.selection), rng)
        points.append(play_method(replay, method))

    curve = mean_curve([recording.dataset for recording in recordings], points)
    metrics = {}
    for budget, accuracy, tokens in zip(BUDGETS, curve.accuracy.tolist(), curve.tokens.tolist(), strict=True):
        metrics[f"accuracy_at_{budget}"] = accuracy
        metrics[f"tokens_at_{budget}"] = tokens
    return MethodResult(objective=1.0 - metrics[f"accuracy_at_{RANKING_BUDGET}"], decisions=0, metrics=metrics)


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


def _draw_pictures(title: str, pass_at: int, rows: Sequence[Row]) -> dict[str, Picture]:
    figure, (axes,) = panels(title)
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
    return {"accuracy_against_tokens.png": Picture("Accuracy against tokens", figure)}
