"""One run of the benchmark: train an algorithm on a task with a seed, then test its agent on each track."""

import time
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from stable_baselines3.common.utils import set_random_seed

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config.run import MAX_SEED
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.nn.threads import one_thread
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import one_per_source
from allocenv.evaluation.suite.algorithms import Algorithm
from allocenv.evaluation.suite.anchors import anchors_of, validate_anchors_hold
from allocenv.evaluation.suite.curve import CurveRecorder, curve_task
from allocenv.evaluation.suite.exam import Exam
from allocenv.evaluation.suite.meter import Meter, metering
from allocenv.evaluation.suite.records import TRAINING, Record, read_record, record_file, run_folder
from allocenv.evaluation.suite.task import SYNTHETIC, Task
from allocenv.evaluation.suite.training_task import TrainingRun
from allocenv.playing.runner import MAX_ERROR_LENGTH
from allocenv.problems.environment_ids import recorded_id
from allocenv.problems.registry import PROBLEMS
from allocenv.utils.errors import UserError, WriteError, is_bug, one_line
from allocenv.utils.files.paths import MissingData


class RunName(NamedTuple):
    """The name of a run. As a string, it is a task of a pool."""

    algorithm: str
    task: str
    seed: int

    def __str__(self) -> str:
        return f"{self.algorithm}/{self.task}/{self.seed}"

    @classmethod
    def parse(cls, text: str) -> RunName:
        """Return the run with this string."""
        algorithm, task, seed = text.split("/")
        return cls(algorithm, task, int(seed))


@dataclass(frozen=True)
class SuiteJob:
    """All that a worker needs to carry out runs. It is both the `Job` and the `Work` of a pool."""

    algorithms: Mapping[str, Algorithm]
    tasks: Mapping[str, Task]
    tracks: Sequence[str]
    out: Path
    has_curves: bool
    _exams: dict[tuple[str, str], Exam] = field(default_factory=dict)
    _blank_records: dict[tuple[str, str], Record] = field(default_factory=dict)

    def __post_init__(self) -> None:
        # All keys are read now, as the code is, because its files may be edited in the hours that the runs take.
        for name, algorithm in self.algorithms.items():
            for task in self.tasks.values():
                code = algorithm.code(task) | task.code
                record = Record(
                    name, task.name, 0, algorithm.key(task), task.key, code=code, environment=task.environment
                )
                self._blank_records[name, task.name] = record

    def prepare(self) -> SuiteJob:
        """Return the job itself. Each worker loads a test set when it first needs it."""
        return self

    def __call__(self, run_name: str) -> dict[str, Any]:
        """Carry out a run, and return its record as a dictionary."""
        with one_thread(), preserve_rng_state():
            return asdict(self._run(RunName.parse(run_name)))

    def _run(self, run: RunName) -> Record:
        task = self.tasks[run.task]
        record = replace(self._blank_records[run.algorithm, run.task], seed=run.seed)

        try:
            # Loading also compiles the environment, which is no part of the training time.
            exams = {track: self._exam(task, track) for track in self.tracks if track in task.test_sets}
            curve_exam = self._curve_exam(task) if self.algorithms[run.algorithm].is_trained_here else None

            with metering(PROBLEMS[task.problem]) as meter:
                folder = run_folder(self.out, *run)
                curve = CurveRecorder(task, curve_exam, meter, folder)
                return self._trained_and_tested(record, TrainingRun(task, run.seed, folder, meter, curve), exams)
        except WriteError, MissingData:  # these are faults of the machine, and not of the algorithm
            raise
        except (Exception, SystemExit) as error:
            return _with_error(record, TRAINING, error)

    def _trained_and_tested(self, record: Record, run: TrainingRun, exams: Mapping[str, Exam]) -> Record:
        """Return the record with the results. Raises UserError if the entry has played a test instance itself."""
        restored = self._restored(record, run.folder)
        record, agent = restored or self._trained(record, run)

        for track, exam in exams.items():
            record = _tested(record, agent, track, exam, run.meter)

        # The last point comes after the tests, so that it cannot change an agent's own random numbers in them.
        if restored is None and record.decisions is not None and SYNTHETIC in record.scores:
            run.curve.add(record.decisions, lambda: agent)
            record = replace(record, curve=run.curve.points)

        # The meter is read again, because an agent could go on training while it is tested.
        _validate_held_out(run.meter, exams)
        if record.decisions is None:
            return record
        return replace(record, decisions=max(record.decisions, run.meter.decisions))

    def _restored(self, record: Record, folder: Path) -> tuple[Record, Agent] | None:
        """Return the record with the facts of an earlier training of this run, and its agent; None without one."""
        file = record_file(self.out, record)
        if not file.is_file():  # `run_suite` has deleted it, unless it is of the same code and lacks only a test
            return None

        earlier = read_record(file)
        agent = self.algorithms[record.algorithm].stored_agent(folder)
        if agent is None:
            return None

        environment = recorded_id(earlier.environment, self.tasks[record.task].environment)
        record = replace(record, decisions=earlier.decisions, cpu_seconds=earlier.cpu_seconds, curve=earlier.curve)
        return replace(record, environment=environment), agent

    def _trained(self, record: Record, run: TrainingRun) -> tuple[Record, Agent]:
        """Train the algorithm. Return the record with the facts of the training, and the agent."""
        algorithm = self.algorithms[record.algorithm]
        set_random_seed(run.seed)  # so that a run does not depend on those before it in the same process

        start_time = time.process_time()
        agent, decisions = algorithm.train(run)
        cpu_seconds = time.process_time() - start_time - run.curve.cpu_seconds

        if algorithm.is_trained_here:
            record = replace(record, decisions=max(decisions, run.meter.decisions), cpu_seconds=cpu_seconds)
        return record, agent

    def _curve_exam(self, task: Task) -> Exam | None:
        """Return the instances of the learning curve, or None if there is none or they are too few for a scale."""
        if not self.has_curves:
            return None

        exam = self._exam(curve_task(task), SYNTHETIC)
        return exam if exam.anchors.naive > exam.anchors.rule else None

    def _exam(self, task: Task, track: str) -> Exam:
        if (task.key, track) not in self._exams:
            exam = Exam(task.problem, task.test_sets[track], anchors_of(task)[track])
            if not task.is_for_validation:
                validate_anchors_hold(task, track, exam.parts)
            self._exams[task.key, track] = exam
        return self._exams[task.key, track]


def _validate_held_out(meter: Meter, exams: Mapping[str, Exam]) -> None:
    played_instances = meter.instance_fingerprints
    if n_played := sum(len(played_instances & exam.fingerprints) for exam in exams.values()):
        raise UserError(
            f"It has started episodes on {n_played} of the instances that it is scored on. "
            f"Seed its environments with numbers up to {MAX_SEED:,}."
        )


def _tested(record: Record, agent: Agent, track: str, exam: Exam, meter: Meter) -> Record:
    """Return the record with the agent's score on a track, or with the reason why it has none."""
    try:
        costs = exam.objectives(agent, meter)
        if exam.was_in_training_of(agent):
            raise UserError("The agent was trained on these instances.")
    except Exception as error:
        return _with_error(record, track, error)

    cost = float(one_per_source(costs, exam.anchors.sources).mean())
    label = ObjectiveLabel.of(exam.parts[0].problem)
    return replace(
        record,
        scores=record.scores | {track: exam.anchors.score(cost)},
        objectives=record.objectives | {track: label.natural(cost)},
        instance_objectives=record.instance_objectives | {track: label.natural(costs).tolist()},
        higher_is_better=label.higher_is_better,
    )


def _with_error(record: Record, stage: str, error: BaseException) -> Record:
    """Return the record with an error that is being handled. A bug keeps its traceback."""
    message = str(error)
    bug_traceback = ""
    if is_bug(error):
        message = f"{type(error).__name__}: {message}"
        bug_traceback = traceback.format_exc()

    errors = record.errors | {stage: one_line(message, MAX_ERROR_LENGTH)}
    return replace(record, errors=errors, traceback=record.traceback or bug_traceback)
