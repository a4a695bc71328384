"""Policies for best-of-n sampling. Each scores the tasks and samples the best one."""

import numpy as np

from allocenv.core import Array, FloatArray, IntArray
from allocenv.core.batch import Batch
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import ORACLE, SolverSpec
from allocenv.problems.budget.best_of_n.instance_sets import SAMPLES_PER_TASK, Tasks
from allocenv.problems.budget.best_of_n.problem import BestOfN, State


def uniform(batch: Batch[BestOfN]) -> IntArray:
    """Give every task the same quota of samples (standard best-of-n). A solved task leaves the rest unused."""
    state: State = batch.state
    quota = batch.problem.average

    # Scores lie between 1 and 2, which is above any price.
    scores = np.where(state.used < quota, 2.0 - state.used / quota, 0.0)
    return _sample_best_task(batch, scores)


def posterior_index(batch: Batch[BestOfN]) -> IntArray:
    """Choose the task with the highest expected pass rate. In effect, the unsolved tasks take turns.

    This is optimal without further knowledge of the tasks. The expected rate of an unsolved task falls with each
    failure and depends on nothing else, so it is the Gittins index of a bandit that only deteriorates.
    """
    return _sample_best_task(batch, batch.problem.pass_rates(batch.state))


def oracle_index(batch: Batch[BestOfN]) -> IntArray:
    """Choose the task with the highest pass rate among its remaining samples."""
    state: State = batch.state
    return _sample_best_task(batch, state.passing / np.maximum(SAMPLES_PER_TASK - state.used, 1))


def oracle_exact(batch: Batch[BestOfN]) -> IntArray:
    """Choose the task that needs the fewest further samples. No other order solves more tasks."""
    state: State = batch.state
    n_missing = np.maximum(state.needed - state.used, 1)
    budget_left = batch.problem.max_steps - state.used.sum(axis=1, keepdims=True)

    is_solvable = (state.needed <= SAMPLES_PER_TASK) & (n_missing <= budget_left)
    return _sample_best_task(batch, np.where(is_solvable, 1.0 / n_missing, 0.0))


def _sample_best_task(batch: Batch[BestOfN], scores: Array) -> IntArray:
    """Return actions that sample the open task with the highest score, [B, T], or stop if none exceeds the price."""
    problem = batch.problem
    scores = np.where(problem.open_tasks(batch.state), scores, 0.0)
    stop_placement = problem.tasks

    actions = np.zeros((batch.n, 2), np.int32)
    actions[:, 1] = np.where(scores.max(axis=1) > problem.price, scores.argmax(axis=1), stop_placement)
    return actions


POLICIES: dict[str, Policy] = {
    "uniform": uniform,
    "posterior_index": posterior_index,
    "oracle_index": oracle_index,
    "oracle_exact": oracle_exact,
}


def _solver_spec(name: str, policy: Policy) -> SolverSpec:
    solver = PolicySolver(lambda problem, rng: policy, name)
    return SolverSpec(solver, role="none" if name.startswith(ORACLE) else "quick")


SOLVERS = {name: _solver_spec(name, policy) for name, policy in POLICIES.items()}


def solvers_for(problem: BestOfN) -> dict[str, SolverSpec]:
    """Return the solvers by name. Every solver supports all problem parameters."""
    return SOLVERS


def expert(problem: BestOfN, instance: Tasks, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return the actions, [n, 2], and rewards, [n], of `posterior_index`."""
    (episode,) = rollout(problem, [instance], posterior_index, max_steps)
    return episode.actions, episode.rewards
