"""One run of the benchmark: train an algorithm on a task with a seed, then test its agent on each track."""

import time
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from stable_baselines3.common.utils import set_random_seed

from allocenv.agents.acting import Agent, ObservationPolicy
from allocenv.agents.solvers import episode_solver
from allocenv.core import Instance, Problem
from allocenv.core.rollout import rollout
from allocenv.evaluation.leakage import TRAINED_ON_THESE, leakage_warnings
from allocenv.evaluation.runner import MAX_ERROR_LENGTH
from allocenv.evaluation.setting import problem_for
from allocenv.evaluation.suite.algorithms import Algorithm
from allocenv.evaluation.suite.anchors import stored_anchors, validate_anchors_hold
from allocenv.evaluation.suite.records import TRAINING, Record, run_folder
from allocenv.evaluation.suite.task import SYNTHETIC, Task
from allocenv.utils.errors import UserError, WriteError, is_bug, one_line

EPISODES_PER_BATCH = 256  # limits the memory of a test


class Run(NamedTuple):
    """The name of a run. As a string, it is a task of a pool."""

    algorithm: str
    task: str
    seed: int

    def __str__(self) -> str:
        return f"{self.algorithm}/{self.task}/{self.seed}"

    @classmethod
    def parse(cls, text: str) -> "Run":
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
    _test_sets: dict[tuple[str, str], tuple[Problem, list[Instance]]] = field(default_factory=dict)

    def prepare(self) -> "SuiteJob":
        """Return the job itself. Each worker loads a test set when it first needs it."""
        return self

    def __call__(self, run_name: str) -> dict[str, Any]:
        """Carry out a run, and return its record as a dictionary."""
        n_threads = torch.get_num_threads()
        torch.set_num_threads(1)  # more threads would round differently, and are slower on such small networks
        try:
            return asdict(self._run(Run.parse(run_name)))
        finally:
            torch.set_num_threads(n_threads)

    def _run(self, run: Run) -> Record:
        algorithm = self.algorithms[run.algorithm]
        task = self.tasks[run.task]
        record = Record(*run, algorithm_key=algorithm.key(task, run.seed), task_key=task.key)

        try:
            self._test_set(task, SYNTHETIC)  # also compiles the environment, which is no part of the training time
            set_random_seed(run.seed)  # so that a run does not depend on those before it in the same process

            start_time = time.process_time()
            agent, decisions = algorithm.train(task, run.seed, run_folder(self.out, *run))
            if algorithm.is_trained_here:
                record = replace(record, decisions=decisions, cpu_seconds=time.process_time() - start_time)
        except WriteError:
            raise
        except (Exception, SystemExit) as error:
            return _with_error(record, TRAINING, error)

        for track in self.tracks:
            if track in task.test_sets:
                record = self._tested(record, agent, task, track)
        return record

    def _tested(self, record: Record, agent: Agent, task: Task, track: str) -> Record:
        """Return the record with the agent's score on a track, or with the reason why it has none."""
        try:
            objective = _mean_objective(agent, *self._test_set(task, track))
        except Exception as error:
            return _with_error(record, track, error)

        score = stored_anchors()[task.name][track].score(objective)
        return replace(record, scores=record.scores | {track: score}, objectives=record.objectives | {track: objective})

    def _test_set(self, task: Task, track: str) -> tuple[Problem, list[Instance]]:
        if (task.name, track) not in self._test_sets:
            problem, instances = task.test_sets[track].load(task.problem)
            validate_anchors_hold(task, track, problem, instances)
            self._test_sets[task.name, track] = (problem, instances)
        return self._test_sets[task.name, track]


def _mean_objective(agent: Agent, problem: Problem, instances: Sequence[Instance]) -> float:
    """Play one episode on each instance with the agent's most likely actions, and return the mean objective.

    Raises:
        UserError: the agent does not fit the problem, or its result would not be honest.
    """
    problem = problem_for(agent, problem)
    _validate_no_leakage(agent, problem, instances)

    episodes = []
    for first in range(0, len(instances), EPISODES_PER_BATCH):
        episodes += rollout(problem, instances[first : first + EPISODES_PER_BATCH], agent.policy(problem))

    if n_invalid := sum(not episode.valid for episode in episodes):
        raise UserError(
            f"{n_invalid} of {len(episodes)} test episodes have an illegal action or do not end. "
            "Let the agent choose only among obs['action_mask']."
        )
    return float(np.mean([episode.cost for episode in episodes]))


def _validate_no_leakage(agent: Agent, problem: Problem, instances: Sequence[Instance]) -> None:
    warnings = {}
    if not isinstance(agent.policy(problem), ObservationPolicy):  # which gives an agent nothing but observations
        warnings = leakage_warnings(problem, instances, {"agent": episode_solver(agent)})
    if agent.was_trained_on(problem, instances):
        warnings["agent"] = TRAINED_ON_THESE

    if warnings:
        raise UserError(f"The agent has failed the check for leakage: {warnings['agent'].lower()}.")


def _with_error(record: Record, stage: str, error: BaseException) -> Record:
    """Return the record with an error that is being handled. A bug keeps its traceback."""
    message = str(error)
    bug_traceback = ""
    if is_bug(error):
        message = f"{type(error).__name__}: {message}"
        bug_traceback = traceback.format_exc()

    errors = record.errors | {stage: one_line(message, MAX_ERROR_LENGTH)}
    return replace(record, errors=errors, traceback=record.traceback or bug_traceback)
