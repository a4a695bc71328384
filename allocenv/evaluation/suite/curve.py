"""The learning curve of a run: the scores of its agent on validation instances, at each tenth of the budget."""

import math
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from allocenv.agents.acting.agent import Agent
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training.event_file import remove_curves
from allocenv.agents.training.event_writer import EventWriter
from allocenv.evaluation.suite.exam import Exam
from allocenv.evaluation.suite.meter import Meter
from allocenv.evaluation.suite.task import SYNTHETIC, Task
from allocenv.utils.errors import UserError

N_POINTS = 10
SHARE_OF_INSTANCES = 0.2  # to limit the time that a curve takes
CURVE_FOLDER = "curve"  # within the run's folder, since TensorBoard follows only one writer in a folder


def curve_task(task: Task) -> Task:
    """Return the task with the first of its validation instances, on which the points are scored."""
    validation_task = task if task.is_for_validation else task.for_validation()
    validation_set = validation_task.test_sets[SYNTHETIC]

    size = math.ceil(SHARE_OF_INSTANCES * validation_set.size)
    return replace(validation_task, test_sets={SYNTHETIC: replace(validation_set, size=size)})


class CurveRecorder:
    """The points of one run, which it also draws in TensorBoard. Scoring them affects neither training nor budget.

    Args:
        task: the task.
        exam: the instances to score on; None for a run without a curve.
        meter: the run's meter.
        folder: the run's folder.

    Attributes:
        points: the decisions and the score of each point.
        cpu_seconds: the CPU time that scoring has taken.
    """

    def __init__(self, task: Task, exam: Exam | None, meter: Meter, folder: Path) -> None:
        self.task = task
        self.exam = exam
        self.meter = meter
        self.folder = folder / CURVE_FOLDER
        self.points: list[tuple[int, float]] = []
        self.cpu_seconds = 0.0

        self._tenths_done = 0
        self._writer: EventWriter | None = None

    def update(self, decisions: int, make_agent: Callable[[], Agent]) -> None:
        """Add a point if another tenth of the budget has passed. That of the last tenth is left to `add`."""
        tenths_done = N_POINTS * decisions // self.task.decisions
        if self._tenths_done < tenths_done < N_POINTS:
            self._tenths_done = tenths_done
            self.add(decisions, make_agent)

    def add(self, decisions: int, make_agent: Callable[[], Agent]) -> None:
        """Score the agent as it is after this many decisions, in place of any earlier point at that count."""
        if self.exam is None:
            return

        start_time = time.process_time()
        with preserve_rng_state():
            score = self._score(self.exam, make_agent())
        self.cpu_seconds += time.process_time() - start_time

        if score is not None:
            self.points = [*(point for point in self.points if point[0] < decisions), (decisions, score)]
            self._draw(decisions, score)

    def _draw(self, decisions: int, score: float) -> None:
        if self._writer is None:
            remove_curves(self.folder)  # of an earlier attempt
            self._writer = EventWriter(self.folder)

        self._writer.add_scalar(f"eval/{self.task.name}/score", score, decisions)
        self._writer.flush()

    def _score(self, exam: Exam, agent: Agent) -> float | None:
        try:
            return exam.anchors.score(float(exam.objectives(agent, self.meter).mean()))
        except UserError:  # it may yet learn to act legally; if not, the test says what is wrong
            return None
