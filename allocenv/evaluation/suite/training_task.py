"""What a user's training function gets from the benchmark."""

from pathlib import Path
from typing import Any, NamedTuple

from allocenv.agents.loading.load import load
from allocenv.evaluation.suite.curve import CurveRecorder
from allocenv.evaluation.suite.meter import Meter
from allocenv.evaluation.suite.task import Task
from allocenv.problems.registry import make_problem
from allocenv.utils.errors import UserError
from allocenv.wrappers.sb3 import AllocVecEnv, make_sb3
from allocenv.wrappers.single import AllocEnv, make
from allocenv.wrappers.two_step import is_two_step
from allocenv.wrappers.vector import AllocVectorEnv, make_vec


class TrainingRun(NamedTuple):
    """What the benchmark gives an algorithm for one run."""

    task: Task
    seed: int
    folder: Path  # for the run's files
    meter: Meter
    curve: CurveRecorder


class TrainingTask:
    """A task of the benchmark as an algorithm may know it: environments to train in, and a budget.

    Every decision in the task's problem counts, also in copies of an environment and in subprocesses.

    Attributes:
        name: the task's name.
        problem: the problem with the task's parameters.
        decisions: the budget. A decision is one slot with its placement.
        total_steps: the same budget in steps of the default environments, summed over all of them. Where there is a
            slot to choose, a decision takes two steps.
        folder: an empty folder for the files of this run, such as its weights and its own curves. If the
            run is repeated, the earlier files move to `seedN.kept-1`.
    """

    def __init__(self, run: TrainingRun) -> None:
        task = run.task
        self.name = task.name
        self.problem = make_problem(task.problem, **task.params)
        self.decisions = task.decisions
        self.total_steps = task.decisions * (2 if is_two_step(self.problem) else 1)
        self.folder = run.folder
        self._meter = run.meter
        self._curve: CurveRecorder | None = run.curve

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_curve": None}  # a subprocess only makes environments

    def make(self, **options: Any) -> AllocEnv:
        """Return a Gymnasium environment.

        Args:
            options: arguments of `allocenv.make`, such as `graph`.
        """
        self._validate_is_counted()
        return make(self.problem, **options)

    def make_vec(self, num_envs: int, **options: Any) -> AllocVectorEnv:
        """Return a Gymnasium vector environment.

        Args:
            num_envs: the number of environments.
            options: arguments of `allocenv.make_vec`, such as `autoreset_mode`.
        """
        self._validate_is_counted()
        return make_vec(self.problem, num_envs, **options)

    def make_sb3(self, n_envs: int = 16, **options: Any) -> AllocVecEnv:
        """Return a Stable-Baselines3 VecEnv.

        Args:
            n_envs: the number of environments.
            options: arguments of `allocenv.make_sb3`, such as `seed`.
        """
        self._validate_is_counted()
        return make_sb3(self.problem, n_envs, **options)

    @property
    def decisions_taken(self) -> int:
        """The number of decisions so far, in all environments and processes."""
        self._validate_is_counted()
        return self._meter.decisions

    def report(self, agent: object) -> None:
        """Add the agent as it is now to the run's learning curve.

        Call it as often as you like. Once in each tenth of the budget, it scores the agent on validation instances, and
        draws that in TensorBoard. This counts as no decision and no training time, so the score is not returned.

        Args:
            agent: anything that `allocenv.load` accepts.
        """
        if self._curve is None:
            raise UserError("report: expected a call on the task that the training function was given, got a copy.")
        self._curve.update(self.decisions_taken, lambda: load(agent))

    def _validate_is_counted(self) -> None:
        if not self._meter.is_running:
            raise UserError(
                f"{self.name}: decisions cannot be counted on another machine, or after the run has ended. "
                "Step the environments on the machine that runs the training function."
            )
