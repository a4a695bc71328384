"""What a user's training function gets from the benchmark."""

from typing import Any

from allocenv.evaluation.suite.meter import Meter
from allocenv.evaluation.suite.task import Task
from allocenv.problems.registry import make_problem
from allocenv.utils.errors import UserError
from allocenv.wrappers.sb3 import AllocVecEnv, make_sb3
from allocenv.wrappers.single import AllocEnv, make
from allocenv.wrappers.two_step import is_two_step
from allocenv.wrappers.vector import AllocVectorEnv, make_vec


class TrainingTask:
    """A task of the benchmark as an algorithm may know it: environments to train in, and a budget.

    Every decision in the task's problem counts, also in copies of an environment and in subprocesses.

    Attributes:
        name: the task's name.
        problem: the problem with the task's parameters.
        decisions: the budget. A decision is one slot with its placement.
        total_steps: the same budget in steps of the default environments, summed over all of them. Where there is a
            slot to choose, a decision takes two steps.
    """

    def __init__(self, task: Task, meter: Meter) -> None:
        self.name = task.name
        self.problem = make_problem(task.problem, **task.params)
        self.decisions = task.decisions
        self.total_steps = task.decisions * (2 if is_two_step(self.problem) else 1)
        self._meter = meter

    def make(self, **options: Any) -> AllocEnv:
        """Return a Gymnasium environment. The options are those of `allocenv.make`."""
        self._validate_is_counted()
        return make(self.problem, **options)

    def make_vec(self, num_envs: int, **options: Any) -> AllocVectorEnv:
        """Return a Gymnasium vector environment. The options are those of `allocenv.make_vec`."""
        self._validate_is_counted()
        return make_vec(self.problem, num_envs, **options)

    def make_sb3(self, n_envs: int = 16, **options: Any) -> AllocVecEnv:
        """Return a Stable-Baselines3 VecEnv. The options are those of `allocenv.make_sb3`."""
        self._validate_is_counted()
        return make_sb3(self.problem, n_envs, **options)

    @property
    def decisions_taken(self) -> int:
        """The number of decisions so far, in all environments and processes."""
        self._validate_is_counted()
        return self._meter.decisions

    def _validate_is_counted(self) -> None:
        if not self._meter.is_running:
            raise UserError(
                f"{self.name}: decisions cannot be counted on another machine, or after the run has ended. "
                "Step the environments on the machine that runs the training function."
            )
