"""TensorBoard curves of a run, and the baselines' lines in the same charts.

A tag is `GROUP/PROBLEM/NAME`, so that each problem has charts of its own. The groups: `eval` the objective on
validation instances, `eval_metrics` other metrics there, `rollout` results of training episodes, `train` SB3's losses,
entropy and KL, `loss` losses of other phases, `time` speed, `solved` pictures. TensorBoard sorts groups by name, so the
objectives come first.
"""

import json
import shutil
from collections.abc import Iterable, Mapping
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from stable_baselines3.common.logger import Figure, HParam, Logger, TensorBoardOutputFormat
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from torch.utils.tensorboard import SummaryWriter

from allocenv.agents.training.run_dir import flatten
from allocenv.agents.training.validation import OBJECTIVE
from allocenv.utils.locks import hold_lock


class TensorBoardWriter:
    """Writer of one run's curves. After a resume, readers drop the events after `last_step`."""

    def __init__(self, folder: Path, problem: str, last_step: int | None = None) -> None:
        self.problem = problem
        output = _Output(str(folder), problem, None if last_step is None else last_step + 1)
        self.logger = Logger(str(folder), [output])
        self._writer = output.writer

    def record(self, group: str, figures: Mapping[str, float]) -> None:
        """Record metrics under `group/`; `flush` writes them."""
        for name, value in figures.items():
            self.logger.record(f"{group}/{name}", value)

    def flush(self, step: int) -> None:
        """Write everything recorded since the last flush."""
        self.logger.dump(step)

    def record_evaluation(self, figures: Mapping[str, float]) -> None:
        """Record the metrics of an evaluation under their tags; `flush` writes them."""
        for name, value in figures.items():
            self.logger.record(evaluation_tag(name), value)

    def draw_lines(self, folder: Path, baselines: Mapping[str, Mapping[str, float]], last_step: int) -> None:
        """Draw each baseline's metrics as lines from step 0 to `last_step`, in a subfolder of its name.

        Runs with the same validation instances share the folder; its lines are as long as the longest of them.
        """
        folder.mkdir(parents=True, exist_ok=True)
        with hold_lock(folder / "lines.lock", wait=True) or nullcontext():
            for name, metrics in baselines.items():
                drawn = read_scalars(folder / name, with_problem(evaluation_tag(OBJECTIVE), self.problem))
                end = max([last_step, *(event.step for event in drawn)])

                shutil.rmtree(folder / name, ignore_errors=True)
                with SummaryWriter(str(folder / name)) as writer:
                    for step in (0, end):
                        for metric, value in metrics.items():
                            writer.add_scalar(with_problem(evaluation_tag(metric), self.problem), value, step)

    def figure(self, tag: str, figure: Any) -> None:
        """Record a matplotlib Figure; `flush` writes it."""
        self.logger.record(tag, Figure(figure, close=True))

    def text(self, tag: str, text: str) -> None:
        """Write preformatted text."""
        self._writer.add_text(tag, "\n".join(f"    {line}" for line in text.splitlines()), 0)

    def hparams(self, config: Mapping[str, Any], tags: Iterable[str]) -> None:
        """Add the run to the table of hyperparameters, beside the last values of these curves."""
        flat = {key: _number_or_text(value) for key, value in flatten(config)}
        metrics = {with_problem(tag, self.problem): 0.0 for tag in tags}  # only the tags are written
        self.logger.record("hparams", HParam(flat, metrics))

    def close(self) -> None:
        self.logger.close()


class _Output(TensorBoardOutputFormat):
    """SB3's TensorBoard output, with the problem in every tag and support for purging."""

    def __init__(self, folder: str, problem: str, purge_step: int | None) -> None:
        self.writer = SummaryWriter(log_dir=folder, purge_step=purge_step)
        self.problem = problem
        self._is_closed = False

    def write(self, key_values: dict[str, Any], key_excluded: dict[str, tuple[str, ...]], step: int = 0) -> None:
        values = {with_problem(tag, self.problem): value for tag, value in key_values.items()}
        excluded = {with_problem(tag, self.problem): formats for tag, formats in key_excluded.items()}
        super().write(values, excluded, step)


class ProblemLogger(Logger):
    """Logger that records in another one under a given problem, for runs that train on several."""

    def __init__(self, logger: Logger, problem: str) -> None:
        super().__init__(None, [])
        self.logger = logger
        self.problem = problem

    def record(self, key: str, value: Any, exclude: str | tuple[str, ...] | None = None) -> None:
        self.logger.record(with_problem(key, self.problem), value, exclude)


def with_problem(tag: str, problem: str) -> str:
    """Return `GROUP/PROBLEM/NAME` for `GROUP/NAME`, and any other tag unchanged."""
    return tag.replace("/", f"/{problem}/") if tag.count("/") == 1 else tag


def read_scalars(folder: Path, tag: str) -> list[Any]:
    """Return the events of a curve, each with `step`, `wall_time` and `value`; none if it does not exist."""
    if not folder.is_dir():
        return []
    events = EventAccumulator(str(folder), size_guidance={"scalars": 0})
    events.Reload()
    return list(events.Scalars(tag)) if tag in events.Tags()["scalars"] else []


def evaluation_tag(figure: str) -> str:
    """Return the tag of an evaluation metric."""
    return f"{'eval' if figure == OBJECTIVE else 'eval_metrics'}/{figure}"


def _number_or_text(value: Any) -> float | str:
    """Return an entry for the table of hyperparameters, which supports neither booleans nor lists."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return value
    return value if isinstance(value, str) else json.dumps(value)
