"""The TensorBoard curves of a run, and the baselines' lines in the same charts.

A tag is `GROUP/PROBLEM/NAME`, so that each problem has its own charts. TensorBoard sorts the groups by name, which puts
the objective first:

    eval           the objective on the validation instances
    eval_metrics   the other validation metrics
    loss           the losses of the agent `preassign`
    rollout        the results of training episodes
    solved         pictures of a solved instance
    time           the speed
    train          SB3's losses, entropy and KL divergence
"""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import matplotlib.figure
from filelock import FileLock
from stable_baselines3.common.logger import Figure, HParam, Logger, TensorBoardOutputFormat
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator, ScalarEvent

from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.training.event_file import EventWriter
from allocenv.agents.training.validation import OBJECTIVE, Metrics
from allocenv.utils.io import writing


class TensorBoardWriter:
    """The writer of one run's curves. The `record` methods collect values, and `flush` writes them.

    Args:
        folder: the folder for the event files.
        problem: the problem name to include in every tag.
        resumed_step: the step of the checkpoint that the run resumes from. TensorBoard drops older events beyond it.
    """

    def __init__(self, folder: Path, problem: str, resumed_step: int | None = None) -> None:
        purge_step = None if resumed_step is None else resumed_step + 1
        self._output = _ProblemOutputFormat(folder, problem, purge_step)
        self.problem = problem
        self.logger = Logger(str(folder), [self._output])

    def record(self, group: str, metrics: Metrics) -> None:
        """Record each metric as `group/name`."""
        for name, value in metrics.items():
            self.logger.record(f"{group}/{name}", value)

    def record_evaluation(self, metrics: Metrics) -> None:
        """Record the metrics of an evaluation."""
        for name, value in metrics.items():
            self.logger.record(evaluation_tag(name), value)

    def record_figure(self, tag: str, figure: matplotlib.figure.Figure) -> None:
        """Record a picture."""
        self.logger.record(tag, Figure(figure, close=True))

    def record_hparams(self, config: Mapping[str, Any], tags: Iterable[str]) -> None:
        """Record the run's row in the hyperparameter table: its config, and the last value of each tag."""
        hparams = {key: _as_hparam(value) for key, value in flatten_tables(config).items()}
        metrics = {with_problem(tag, self.problem): 0.0 for tag in tags}  # only the tags are written
        self.logger.record("hparams", HParam(hparams, metrics))

    def flush(self, step: int) -> None:
        """Write everything that was recorded since the last flush."""
        self.logger.dump(step)

    def write_text(self, tag: str, text: str) -> None:
        """Write preformatted text immediately."""
        markdown_block = "\n".join(f"    {line}" for line in text.splitlines())
        self._output.writer.add_text(tag, markdown_block, global_step=0)

    def draw_baselines(self, folder: Path, baselines: Mapping[str, Metrics], last_step: int) -> None:
        """Draw each baseline's metrics as horizontal lines from step 0 to `last_step`, one subfolder per baseline.

        Runs with the same validation instances share the folder, so the lines extend to the end of the longest run.
        """
        with writing(folder):
            folder.mkdir(parents=True, exist_ok=True)
            with FileLock(folder / "lines.lock"):
                for name, metrics in baselines.items():
                    self._draw_baseline(folder / name, metrics, last_step)

    def close(self) -> None:
        """Close the event file."""
        self.logger.close()

    def _draw_baseline(self, folder: Path, metrics: Metrics, last_step: int) -> None:
        earlier_events = read_scalars(folder, with_problem(evaluation_tag(OBJECTIVE), self.problem))
        end_step = max([last_step, *(event.step for event in earlier_events)])

        earlier_files = list(folder.glob("events.*"))
        with EventWriter(folder) as writer:
            for step in (0, end_step):
                for name, value in metrics.items():
                    writer.add_scalar(with_problem(evaluation_tag(name), self.problem), value, step)

        for file in earlier_files:
            file.unlink()


class ProblemLogger(Logger):
    """A logger that adds a problem name to each tag before forwarding it, for runs that train on several problems."""

    def __init__(self, logger: Logger, problem: str) -> None:
        super().__init__(folder=None, output_formats=[])
        self.logger = logger
        self.problem = problem

    def record(self, key: str, value: Any, exclude: str | tuple[str, ...] | None = None) -> None:
        self.logger.record(with_problem(key, self.problem), value, exclude)


class _ProblemOutputFormat(TensorBoardOutputFormat):
    """SB3's TensorBoard output, with the problem in every tag."""

    def __init__(self, folder: Path, problem: str, purge_step: int | None) -> None:
        # SB3's constructor is not called, because it would open a writer without a `purge_step`.
        self.writer = EventWriter(folder, purge_step)
        self.problem = problem
        self._is_closed = False

    def write(self, key_values: dict[str, Any], key_excluded: dict[str, tuple[str, ...]], step: int = 0) -> None:
        values = {with_problem(tag, self.problem): value for tag, value in key_values.items()}
        excluded = {with_problem(tag, self.problem): formats for tag, formats in key_excluded.items()}
        super().write(values, excluded, step)


def with_problem(tag: str, problem: str) -> str:
    """Return `GROUP/PROBLEM/NAME` for `GROUP/NAME`, and any other tag unchanged."""
    if tag.count("/") != 1:
        return tag

    group, name = tag.split("/")
    return f"{group}/{problem}/{name}"


def evaluation_tag(metric: str) -> str:
    """Return the tag of an evaluation's metric, without the problem."""
    group = "eval" if metric == OBJECTIVE else "eval_metrics"
    return f"{group}/{metric}"


def read_scalars(folder: Path, tag: str) -> list[ScalarEvent]:
    """Return the points of a curve, each with `step`, `wall_time` and `value`; empty if there is no such curve."""
    if not folder.is_dir():
        return []

    events = EventAccumulator(str(folder), size_guidance={"scalars": 0})  # 0: keep all points
    events.Reload()
    if tag not in events.Tags()["scalars"]:
        return []
    return list(events.Scalars(tag))


def _as_hparam(value: object) -> float | str:
    """Convert a value for the hyperparameter table, which supports neither booleans nor lists."""
    if isinstance(value, int | float | str) and not isinstance(value, bool):
        return value
    return json.dumps(value)
