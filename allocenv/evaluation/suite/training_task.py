"""What a user's training function gets from the benchmark."""

from typing import Any, TypeVar

from allocenv.core.batch import Batch
from allocenv.evaluation.suite.task import Task
from allocenv.problems.registry import make_problem
from allocenv.wrappers.sb3 import AllocVecEnv, make_sb3
from allocenv.wrappers.single import AllocEnv, make
from allocenv.wrappers.two_step import is_two_step
from allocenv.wrappers.vector import AllocVectorEnv, make_vec

EnvT = TypeVar("EnvT", AllocEnv, AllocVectorEnv, AllocVecEnv)


class TrainingTask:
    """A task of the benchmark as an algorithm may know it: environments to train in, and a budget.

    Create the environments with its methods, so that the benchmark can count their steps.

    Attributes:
        name: the task's name.
        problem: the problem with the task's parameters.
        decisions: the budget. A decision is one slot with its placement.
        total_steps: the same budget in steps of the default environments, summed over all of them. Where there is a
            slot to choose, a decision takes two steps.
    """

    def __init__(self, task: Task) -> None:
        self.name = task.name
        self.problem = make_problem(task.problem, **task.params)
        self.decisions = task.decisions
        self.total_steps = task.decisions * (2 if is_two_step(self.problem) else 1)
        self._batches: list[Batch] = []

    def make(self, **options: Any) -> AllocEnv:
        """Return a Gymnasium environment. The options are those of `allocenv.make`."""
        return self._counted(make(self.problem, **options))

    def make_vec(self, num_envs: int, **options: Any) -> AllocVectorEnv:
        """Return a Gymnasium vector environment. The options are those of `allocenv.make_vec`."""
        return self._counted(make_vec(self.problem, num_envs, **options))

    def make_sb3(self, n_envs: int = 16, **options: Any) -> AllocVecEnv:
        """Return a Stable-Baselines3 VecEnv. The options are those of `allocenv.make_sb3`."""
        return self._counted(make_sb3(self.problem, n_envs, **options))

    @property
    def decisions_taken(self) -> int:
        """The number of decisions so far, in all environments that this object has made."""
        return sum(batch.n_actions for batch in self._batches)

    def _counted(self, env: EnvT) -> EnvT:
        self._batches.append(env.batch)
        return env
