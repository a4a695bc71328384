"""Learning curves of training runs, over the decisions that they have taken. The seeds of one config share a curve."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.agents.config.overrides import PARAMS_PREFIX
from allocenv.agents.files import formats
from allocenv.agents.files.labels import group_names
from allocenv.agents.files.runs import RESULTS_FILE, group_seeds
from allocenv.agents.run_code import Code, experiment_keys
from allocenv.agents.training.event_file import read_objectives, read_pauses
from allocenv.agents.training.run_dir import (
    last_weights,
    read_baselines,
    read_evaluations,
    read_objective_label,
    read_setting,
    read_summary,
    recorded_code,
)
from allocenv.agents.training.summary import ValidationSummary, describe_earlier_checkpoints
from allocenv.agents.training.validation import INVALID, OBJECTIVE
from allocenv.core.reporting.score import ObjectiveLabel, Scale
from allocenv.core.reporting.statistics import mean_interval
from allocenv.evaluation.report.charts import UNFINISHED, CurveGroup, LearningCurve
from allocenv.problems.registry import REGISTRY, usual_order
from allocenv.utils.display.escaping import spreadsheet_csv
from allocenv.utils.errors import InputError

CSV_HEADER = "setting,run,seeds,decisions,minutes,objective,objective_margin,score,score_margin"


class CurvePoint(NamedTuple):
    """One evaluation on the validation instances during a training run."""

    decisions: int
    minutes: float  # time since the first evaluation, without the pauses of a run that was resumed
    objective: float  # as a cost; NaN if an episode was invalid


class StoredRun(NamedTuple):
    """The data from a run folder that is needed to draw its learning curve."""

    config: RunConfig
    folder: Path
    code: Code  # the fingerprint of the code that has trained it
    last_weights: str  # a hash of its latest weights
    setting: str  # the name of its charts in TensorBoard
    evaluations: Sequence[CurvePoint]
    is_finished: bool
    objective: ObjectiveLabel
    baselines: Mapping[str, float]  # name -> cost on the validation instances
    summary: ValidationSummary
    scale: Scale | None

    @property
    def validation_set(self) -> Hashable:
        """A key that two runs share only if they were validated on the same instances, with the same objective.

        The results of the naive method and the best rule show that, also for a variant of the problem or after an edit
        of its code. Without them, only the config does.
        """
        names = (self.summary.naive, self.summary.heuristic)
        costs = tuple(self.baselines[name] for name in names if name and name in self.baselines)
        return self.objective, costs or self.config.recipe


def read_training(folder: Path) -> StoredRun:
    """Read the evaluations and the baselines of a run. No data that its config names is opened.

    A run that was stopped early may have only one evaluation.

    Raises:
        InputError: the folder holds no evaluations.
    """
    config = RunConfig.for_display(folder)
    setting = read_setting(folder)
    summary = read_summary(folder)
    if setting is None or summary is None:
        raise InputError(str(folder / RESULTS_FILE), "evaluations", 0, "at least one evaluation")

    baselines = read_baselines(folder)
    naive, rule = summary.naive, summary.heuristic

    # Training gives the baselines a score only if its instances separate the rule from the naive method.
    scale = None
    if naive and rule and "score" in formats.RUN_RESULTS.read(folder / RESULTS_FILE)["baselines"][rule]:
        scale = Scale(baselines[naive], baselines[rule])

    return StoredRun(
        config=config,
        folder=folder,
        code=recorded_code(folder),
        last_weights=last_weights(folder),
        setting=setting,
        evaluations=_read_points(folder, setting),
        is_finished=read_evaluations(folder)[-1]["step"] >= config.train.total_steps,
        objective=read_objective_label(folder),
        baselines=baselines,
        summary=summary,
        scale=scale,
    )


def learning_curves(runs: Sequence[StoredRun]) -> list[CurveGroup]:
    """Return the curves of each validation set. Finished runs that differ only in name and seed share a curve.

    Of the copies of a run, only the first is drawn.
    """
    originals: dict[Hashable, StoredRun] = {}
    for run in runs:
        originals.setdefault((run.config.name, run.config.recipe, run.last_weights or run.folder), run)

    runs_by_set = defaultdict(list)
    controls_first = sorted(originals.values(), key=lambda run: run.config.problem not in REGISTRY)
    for run in controls_first:
        runs_by_set[run.validation_set].append(run)

    run_sets = sorted(runs_by_set.values(), key=lambda run_set: usual_order(run_set[0].config.problem))
    return list(map(_curve_group, run_sets))


def curves_csv(groups: Sequence[CurveGroup]) -> str:
    """Return a line for each point of each curve. A margin is half the 95% interval over the seeds."""
    lines: list[Sequence[object]] = [CSV_HEADER.split(",")]
    for group in groups:
        for curve in group.curves:
            for decisions, minutes, costs in zip(curve.decisions, curve.minutes, curve.values, strict=True):
                objectives = [group.objective.natural(cost) for cost in costs]
                scores = [group.scale.score(cost) if group.scale else np.nan for cost in costs]
                position = [group.setting, curve.name, curve.n_seeds, int(decisions), round(float(minutes), 3)]
                lines.append([*position, *_mean_and_margin(objectives), *_mean_and_margin(scores)])
    return spreadsheet_csv(lines)


def _read_points(folder: Path, setting: str) -> list[CurvePoint]:
    pauses = read_pauses(folder)
    seconds_by_decisions = {
        event.step: event.wall_time - sum(seconds for end, seconds in pauses.items() if end <= event.wall_time)
        for event in read_objectives(folder, setting)
    }
    start_seconds = min(seconds_by_decisions.values(), default=np.nan)

    points = []
    for metrics in read_evaluations(folder):
        if "decisions" not in metrics:
            raise InputError(str(folder / RESULTS_FILE), "decisions", None, "their number in each evaluation")

        decisions = int(metrics["decisions"])
        minutes = (seconds_by_decisions.get(decisions, np.nan) - start_seconds) / 60
        points.append(CurvePoint(decisions, minutes, np.nan if metrics.get(INVALID) else metrics[OBJECTIVE]))
    return points


def _curve_group(runs: Sequence[StoredRun]) -> CurveGroup:
    """Return the curves of runs with one validation set, and the baselines on which all of them agree."""
    folders = [run.folder for run in runs]

    # An unfinished run stays apart, since it would cut the curve of the other seeds short.
    recipes = [run.config.recipe if run.is_finished else run.folder for run in runs]
    experiments = experiment_keys(recipes, [run.code for run in runs])
    seed_groups = group_seeds(experiments, [run.config.seed for run in runs], folders)
    settings = [run.config.shown_settings for run in runs]
    names = group_names(seed_groups, [folder.resolve().name for folder in folders], folders, settings)
    curves = [_pool(name, [runs[i] for i in indices]) for name, indices in zip(names, seed_groups, strict=True)]

    first = runs[0]
    baselines = {
        name: cost for name, cost in first.baselines.items() if all(run.baselines.get(name) == cost for run in runs)
    }
    rule = first.summary.heuristic if first.summary.heuristic in baselines else None
    return CurveGroup(
        first.setting,
        first.objective,
        curves,
        baselines,
        rule,
        first.scale,
        first.summary.origin,
        first.summary.naive,
        {key.removeprefix(PARAMS_PREFIX): value for key, value in settings[0].items() if key.startswith(PARAMS_PREFIX)},
    )


def _pool(name: str, runs: Sequence[StoredRun]) -> LearningCurve:
    """Return the curve of these seeds, at the points of the one that ends first. The others are interpolated linearly.

    Rollouts may differ in length, so seeds are rarely validated after the same number of decisions.
    """
    shortest = min(runs, key=lambda run: run.evaluations[-1].decisions)
    grid = np.array([point.decisions for point in shortest.evaluations])
    series = [np.array(run.evaluations).T for run in runs]

    return LearningCurve(
        name=name if shortest.is_finished else name + UNFINISHED,
        decisions=grid,
        minutes=np.mean([np.interp(grid, decisions, minutes) for decisions, minutes, _ in series], axis=0),
        values=np.column_stack([np.interp(grid, decisions, costs) for decisions, _, costs in series]),
        chosen=shortest.objective.natural(np.array([run.summary.objective for run in runs], np.float64)),
        checkpoint_remark=describe_earlier_checkpoints(
            [(run.summary.step, run.summary.last_step) for run in runs], shortest.summary.unit
        ),
    )


def _mean_and_margin(values: Sequence[float]) -> tuple[float | None, float | None]:
    if np.isnan(values).any():
        return None, None

    interval = mean_interval(values)
    return interval.mean, interval.margin if len(values) > 1 else None
