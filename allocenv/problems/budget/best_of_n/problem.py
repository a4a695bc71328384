"""Best-of-n sampling as a Problem: state, legal actions and their effects. Start reading here.

Samples are the items and tasks are the bins. NumPy steps all rows at once, so nothing has to be compiled.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, NamedTuple

import numpy as np
from typing_extensions import Self

from allocenv.core import Array, BoolArray, FeatureNames, FloatArray, IntArray, LongArray, Observation, Sizes
from allocenv.core.arrays import allocate_arrays
from allocenv.core.problem import ILLEGAL_REWARD, Outcome, Problem
from allocenv.problems.budget import render
from allocenv.problems.budget.best_of_n.instance_sets import (
    SAMPLES_PER_TASK,
    Tasks,
    instance_set,
    sample_first_pass,
    synthetic_tasks,
)

if TYPE_CHECKING:
    from matplotlib.figure import Figure

# Observation: names and order of the features. True pass rates are hidden.
SLOT_FEATURES = ("samples left / budget",)
BIN_FEATURES = (
    "is stop",
    "solved",
    "expected pass rate, 0 once solved",
    "its standard deviation, x 2",
    "samples used / 100",
    "samples used / average budget / 4, at most 4",
)
CONTEXT_FEATURES = ("fraction of the tasks solved", "price of a sample, x 10")
PLACEMENT_FEATURES = ("expected reward",)

MAX_TASKS = 10_000


class State(NamedTuple):
    """B sets of T tasks."""

    passing: Annotated[LongArray, "B T"]  # the number of passing samples; hidden
    needed: Annotated[LongArray, "B T"]  # position of the first passing sample, as in `Tasks`; hidden
    used: Annotated[LongArray, "B T"]  # samples taken so far
    stopped: Annotated[BoolArray, "B"]
    steps_left: Annotated[LongArray, "B"]
    illegal: Annotated[LongArray, "B"]  # the number of illegal actions


@dataclass(frozen=True)
class BestOfN(Problem[State, Tasks]):
    """Best-of-n sampling with a verifier: choose which task a fixed model samples next, and when to stop.

    A task is solved as soon as one of its samples passes. All tasks share one budget.

    Action: the index of the unsolved task to sample next. The last index, T, stops the episode.

    Observation: the slot is the next sample, and bins are the tasks. Their true pass rates are hidden.

    Rewards: 1 for a solved task, less the price of each sample. The objective is the fraction of unsolved tasks, plus
        the price of all samples divided by the number of tasks.

    Start: tasks of unknown difficulty, whose pass rates are drawn from the prior. The `default` instance set has real
        tasks and samples.

    End: the budget is spent, no task is left, or the agent stops. Truncated after as many steps as there are samples.

    Args:
        tasks: the number of tasks, T.
        average: the mean number of samples per task; the total budget is `tasks * average`.
        price: the cost of one sample, where solving a task is worth 1.
        prior: the parameters of the Beta prior over pass rates; the default is fitted to CodeGen-16B on HumanEval.
        instances: the instances that episodes start from. If empty, tasks are generated randomly.

    Source: adaptive best-of-k (arXiv 2410.04707) for the problem; CodeT (arXiv 2207.10397) for the samples.
    """

    may_stop = True
    has_snapshot = True

    minimises = "share of unsolved tasks"

    tasks: int = 32
    average: int = 8
    price: float = 0.0
    prior: tuple[float, float] = (0.25, 0.90)
    instances: tuple[Tasks, ...] = ()

    def __post_init__(self) -> None:
        if not 1 <= self.tasks <= MAX_TASKS:
            raise ValueError(f"Expected tasks from 1 to {MAX_TASKS}, got {self.tasks}.")
        if not 1 <= self.average <= SAMPLES_PER_TASK:
            raise ValueError(f"Expected average from 1 to {SAMPLES_PER_TASK}, got {self.average}.")
        if not 0 <= self.price < 1:
            raise ValueError(f"Expected 0 <= price < 1, got {self.price}.")
        if len(self.prior) != 2 or min(self.prior) <= 0:
            raise ValueError(f"Expected a prior of two numbers above 0, got {self.prior}.")

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(
            slots=1,
            bins=self.tasks + 1,
            variants=1,
            slot_features=len(SLOT_FEATURES),
            bin_features=len(BIN_FEATURES),
            context=len(CONTEXT_FEATURES),
            placement_features=len(PLACEMENT_FEATURES),
        )

    @property
    def feature_names(self) -> FeatureNames:
        return FeatureNames(SLOT_FEATURES, BIN_FEATURES, CONTEXT_FEATURES, PLACEMENT_FEATURES)

    @property
    def noop_action(self) -> tuple[int, int]:
        return 0, self.tasks

    @property
    def max_steps(self) -> int:
        """Maximum length of an episode, which is the budget: every action but the last takes a sample."""
        return self.tasks * self.average

    def steps_left(self, state: State, row: int) -> int:
        return int(state.steps_left[row])

    def allocate_state(self, n_rows: int) -> State:
        return allocate_arrays(State, B=n_rows, T=self.tasks)

    def sample_instance(self, rng: np.random.Generator) -> Tasks:
        if self.instances:
            return self.instances[int(rng.integers(len(self.instances)))]
        return synthetic_tasks(rng, self.tasks, self.prior)

    def reset_row(self, state: State, row: int, instance: Tasks) -> None:
        state.passing[row] = instance.passing
        state.needed[row] = instance.needed
        state.used[row] = instance.used

        state.stopped[row] = False
        state.illegal[row] = 0
        state.steps_left[row] = self.max_steps - instance.used.sum()

    def snapshot(self, instance: Tasks, state: State, row: int) -> Tasks:
        return instance._replace(used=state.used[row].copy())

    def resample_future(self, instance: Tasks, rng: np.random.Generator) -> Tasks:
        """Return the same tasks with their unused samples reshuffled."""
        needed = instance.used + sample_first_pass(rng, instance.passing, SAMPLES_PER_TASK - instance.used)
        return instance._replace(needed=np.where(instance.used < instance.needed, needed, instance.needed))

    def open_tasks(self, state: State) -> BoolArray:
        """Return the mask of tasks [B, T] that may get a sample."""
        is_running = ~state.stopped & (state.steps_left > 0) & (state.used.sum(axis=1) < self.max_steps)
        is_open: BoolArray = (state.used < state.needed) & (state.used < SAMPLES_PER_TASK)
        is_open &= is_running[:, None]
        return is_open

    def legal_placements(self, state: State) -> BoolArray:
        """Return the mask of legal placements [B, T + 1]: open tasks, and stopping while there are any."""
        tasks = self.open_tasks(state)
        return np.concatenate([tasks, tasks.any(axis=1, keepdims=True)], axis=1)

    def step(self, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        state = _view_rows(state, lo, hi)
        rows = np.arange(hi - lo)
        slots, tasks = actions[lo:hi].T

        in_range = (slots == 0) & (tasks >= 0) & (tasks <= self.tasks)
        is_legal = in_range & self.legal_placements(state)[rows, np.where(in_range, tasks, 0)]
        takes_sample = is_legal & (tasks < self.tasks)

        sampled_index = (rows[takes_sample], tasks[takes_sample])
        state.used[sampled_index] += 1
        state.stopped[is_legal & ~takes_sample] = True
        state.illegal[~is_legal] += 1

        rewards = np.where(is_legal, 0.0, ILLEGAL_REWARD)
        is_solved = state.used[sampled_index] == state.needed[sampled_index]
        rewards[takes_sample] = np.where(is_solved, 1.0, 0.0) - self.price
        terminated = state.stopped | ~self.open_tasks(state).any(axis=1)
        state.steps_left[:] -= 1

        out.rewards[lo:hi] = rewards
        out.illegal[lo:hi] = ~is_legal
        out.terminated[lo:hi] = terminated
        out.truncated[lo:hi] = ~terminated & (state.steps_left <= 0)

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        state = _view_rows(state, lo, hi)
        is_solved = state.used >= state.needed
        rates = np.where(is_solved, 0.0, self.pass_rates(state))

        out.bins[lo:hi, -1, 0] = 1.0
        task_features = out.bins[lo:hi, :-1]
        task_features[..., 1] = is_solved
        task_features[..., 2] = rates
        task_features[..., 3] = 2.0 * np.sqrt(rates * (1.0 - rates) / (sum(self.prior) + state.used + 1.0))
        task_features[..., 4] = state.used / 100.0
        task_features[..., 5] = np.minimum(state.used / (4.0 * self.average), 4.0)

        out.slots[lo:hi, 0, 0] = 1.0 - state.used.sum(axis=1) / self.max_steps
        out.slot_mask[lo:hi, 0] = self.open_tasks(state).any(axis=1)
        out.context[lo:hi, 0] = is_solved.mean(axis=1)
        out.context[lo:hi, 1] = 10.0 * self.price

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        out[lo:hi] = self.legal_placements(_view_rows(state, lo, hi)) & (slots[lo:hi, None] == 0)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        state = _view_rows(state, lo, hi)
        out[lo:hi, :-1, 0] = np.where(self.open_tasks(state), self.pass_rates(state) - self.price, 0.0)

    def pass_rates(self, state: State) -> Array:
        """Return the expected pass rates [B, T] of unsolved tasks, given their failed samples."""
        alpha, beta = self.prior
        return alpha / (alpha + beta + state.used)

    def cost(self, state: State, row: int) -> float:
        n_unsolved = float((state.used[row] < state.needed[row]).sum())
        return (n_unsolved + self.price * float(state.used[row].sum())) / self.tasks

    def metrics(self, state: State, row: int) -> dict[str, float]:
        return {
            "objective": self.cost(state, row),
            "solved": float((state.used[row] >= state.needed[row]).mean()),
            "samples": float(state.used[row].mean()),
            "illegal": float(state.illegal[row]),
        }

    def check(self, state: State, row: int) -> None:
        used = state.used[row]
        max_useful = np.minimum(state.needed[row], SAMPLES_PER_TASK)
        if (used > max_useful).any() or used.sum() > self.max_steps:
            raise ValueError(f"Row {row} is inconsistent: expected no samples after a pass or beyond the budget.")

    def for_instances(self, instances: Sequence[Tasks]) -> Self:
        return replace(self, tasks=len(instances[0].used), instances=tuple(instances))

    def instance_set(self, name: str) -> Iterator[tuple[str, Tasks]]:
        return instance_set(name, self.tasks, self.prior)

    def render_text(self, state: State, row: int) -> str:
        return render.render_text(self._view(state, row))

    def render_figure(self, state: State, row: int) -> "Figure":
        return render.render_figure(self._view(state, row))

    def _view(self, state: State, row: int) -> render.BatchView:
        used = state.used[row]
        is_solved = used >= state.needed[row]
        return render.BatchView(
            title=f"{is_solved.sum()} of {self.tasks} tasks solved; {self.max_steps - used.sum()} samples left",
            prompts=np.arange(self.tasks, dtype=np.int32),
            estimated_rates=self.pass_rates(_view_rows(state, row, row + 1))[0],
            rollouts=used,
            correct=is_solved.astype(np.int32),
            prompt_label="task",
            correct_label="passed",
        )


def _view_rows(state: State, lo: int, hi: int) -> State:
    """Return a state whose arrays are views of these rows."""
    return State._make(array[lo:hi] for array in state)
