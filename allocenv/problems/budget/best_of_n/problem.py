"""Best-of-n sampling as a Problem: state, legal actions and their effects. Start reading here.

In terms of the core: sample = item, task = bin. Vectorised with NumPy over all rows; nothing to compile.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FeatureNames, FloatArray, IntArray, LongArray, Observation, Sizes
from allocenv.core.arrays import allocate_arrays
from allocenv.core.batch import Batch
from allocenv.core.problem import ILLEGAL_REWARD, Outcome, Problem
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import ORACLE, SolverSpec
from allocenv.problems.budget import render
from allocenv.problems.budget.best_of_n.instance_sets import SAMPLES, Tasks, first_pass, instance_set, made_up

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
CONTEXT = ("share of the tasks solved", "price of a sample, x 10")
PLACEMENT_FEATURES = ("expected reward",)
FEATURES = (SLOT_FEATURES, BIN_FEATURES, CONTEXT, PLACEMENT_FEATURES)


class State(NamedTuple):
    """B sets of T tasks."""

    passing: Annotated[LongArray, "B T"]  # of SAMPLES samples; hidden
    needed: Annotated[LongArray, "B T"]  # samples until the first that passes; SAMPLES + 1 if none does; hidden
    used: Annotated[LongArray, "B T"]
    stopped: Annotated[BoolArray, "B"]
    steps_left: Annotated[LongArray, "B"]
    illegal: Annotated[LongArray, "B"]  # actions


@dataclass(frozen=True)
class BestOfN(Problem[State, Tasks]):
    """Best-of-n sampling with a verifier: which task gets the next sample of a fixed model, and when to stop.

    A task is solved by its first sample that passes. All tasks share one budget.

    Action: the task that gets the next sample; the number after the last task stops. A solved task gets no more.

    Observation: the slot is the next sample, and bins are the tasks. Their true pass rates are hidden.

    Rewards: 1 for a solved task, less the price of each sample. The objective is the share of unsolved tasks, plus the
        price of all samples divided by the number of tasks.

    Start: tasks of unknown difficulty, whose pass rates are drawn from the prior. The instance set `default` has real
        tasks and samples.

    End: the budget is spent, no task is left, or the agent stops. Truncated after as many steps as there are samples.

    Args:
        tasks: T.
        average: samples per task; the budget is T times as many.
        price: of a sample, in solved tasks.
        prior: Beta of the pass rates; by default that of CodeGen-16B on HumanEval.
        instances: those that episodes start from; random if empty.

    Source: adaptive best-of-k (arXiv 2410.04707) for the problem; samples of CodeT (arXiv 2207.10397).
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
        for name, high in (("tasks", 10_000), ("average", SAMPLES)):
            if not 1 <= getattr(self, name) <= high:
                raise ValueError(f"Expected {name} from 1 to {high}, got {getattr(self, name)}.")
        if not 0 <= self.price < 1:
            raise ValueError(f"Expected 0 <= price < 1, got {self.price}.")
        if len(self.prior) != 2 or min(self.prior) <= 0:
            raise ValueError(f"Expected a prior of two numbers above 0, got {self.prior}.")

    @cached_property
    def sizes(self) -> Sizes:
        return Sizes(1, self.tasks + 1, 1, *(len(names) for names in FEATURES))

    @property
    def feature_names(self) -> FeatureNames:
        return FeatureNames(*FEATURES)

    @property
    def noop_action(self) -> tuple[int, int]:
        return 0, self.tasks

    @property
    def max_steps(self) -> int:
        """Maximum length of an episode, which is the budget: every action but the last takes a sample."""
        return self.tasks * self.average

    def steps_left(self, state: State, b: int) -> int:
        return int(state.steps_left[b])

    def allocate_state(self, n: int) -> State:
        return allocate_arrays(State, B=n, T=self.tasks)

    def sample_instance(self, rng: np.random.Generator) -> Tasks:
        if self.instances:
            return self.instances[int(rng.integers(len(self.instances)))]
        return made_up(rng, self.tasks, self.prior)

    def reset_row(self, state: State, b: int, instance: Tasks) -> None:
        state.passing[b], state.needed[b], state.used[b] = instance
        state.stopped[b] = state.illegal[b] = 0
        state.steps_left[b] = self.max_steps - instance.used.sum()

    def snapshot(self, instance: Tasks, state: State, b: int) -> Tasks:
        return instance._replace(used=state.used[b].copy())

    def resample_future(self, instance: Tasks, rng: np.random.Generator) -> Tasks:
        """Return the same tasks with the same samples so far and the remaining ones in another order."""
        later = instance.used + first_pass(rng, instance.passing, SAMPLES - instance.used)
        return instance._replace(needed=np.where(instance.used < instance.needed, later, instance.needed))

    def open_tasks(self, state: State) -> BoolArray:
        """Return the mask of tasks [B, T] that may get a sample."""
        running = ~state.stopped & (state.steps_left > 0) & (state.used.sum(axis=1) < self.max_steps)
        unsolved: BoolArray = (state.used < state.needed) & (state.used < SAMPLES)
        unsolved &= running[:, None]
        return unsolved

    def legal(self, state: State) -> BoolArray:
        """Return the mask of legal placements [B, T + 1]: open tasks, and stopping while there are any."""
        tasks = self.open_tasks(state)
        return np.concatenate([tasks, tasks.any(axis=1, keepdims=True)], axis=1)

    def step(self, state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
        s, (slot, task), every = rows(state, lo, hi), actions[lo:hi].T, np.arange(hi - lo)
        there = (slot == 0) & (task >= 0) & (task <= self.tasks)
        legal = there & self.legal(s)[every, np.where(there, task, 0)]
        sampled = legal & (task < self.tasks)
        b, t = every[sampled], task[sampled]
        s.used[b, t] += 1
        rewards = np.where(legal, 0.0, ILLEGAL_REWARD)
        rewards[b] = (s.used[b, t] == s.needed[b, t]) - self.price
        s.stopped[legal & ~sampled] = True
        s.illegal[~legal] += 1
        ended = s.stopped | ~self.open_tasks(s).any(axis=1)
        s.steps_left[:] -= 1
        out.rewards[lo:hi], out.illegal[lo:hi], out.terminated[lo:hi] = rewards, ~legal, ended
        out.truncated[lo:hi] = ~ended & (s.steps_left <= 0)

    def observe(self, state: State, out: Observation, lo: int, hi: int) -> None:
        s, out = rows(state, lo, hi), Observation._make(array[lo:hi] for array in out)
        solved, rate = s.used >= s.needed, self.pass_rates(s)
        rate = np.where(solved, 0.0, rate)
        tasks = out.bins[:, :-1]
        out.bins[:, -1, 0] = 1.0
        tasks[..., 1] = solved
        tasks[..., 2] = rate
        tasks[..., 3] = 2.0 * np.sqrt(rate * (1.0 - rate) / (sum(self.prior) + s.used + 1.0))
        tasks[..., 4] = s.used / 100.0
        tasks[..., 5] = np.minimum(s.used / (4.0 * self.average), 4.0)
        out.slots[:, 0, 0] = 1.0 - s.used.sum(axis=1) / self.max_steps
        out.context[:, 0] = solved.mean(axis=1)
        out.context[:, 1] = 10.0 * self.price
        out.slot_mask[:, 0] = self.open_tasks(s).any(axis=1)

    def placement_mask(self, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        out[lo:hi] = self.legal(rows(state, lo, hi)) & (slots[lo:hi, None] == 0)

    def placement_features(self, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
        s = rows(state, lo, hi)
        out[lo:hi, :-1, 0] = np.where(self.open_tasks(s), self.pass_rates(s) - self.price, 0.0)

    def pass_rates(self, state: State) -> Array:
        """Return the expected pass rates [B, T] of unsolved tasks after so many failures."""
        wins, losses = self.prior
        return wins / (wins + losses + state.used)

    def cost(self, state: State, b: int) -> float:
        unsolved = float((state.used[b] < state.needed[b]).sum())
        return (unsolved + self.price * float(state.used[b].sum())) / self.tasks

    def metrics(self, state: State, b: int) -> dict[str, float]:
        return {
            "objective": self.cost(state, b),
            "solved": float((state.used[b] >= state.needed[b]).mean()),
            "samples": float(state.used[b].mean()),
            "illegal": float(state.illegal[b]),
        }

    def check(self, state: State, b: int) -> None:
        if (state.used[b] > np.minimum(state.needed[b], SAMPLES)).any() or state.used[b].sum() > self.max_steps:
            raise ValueError(f"Row {b} is inconsistent: expected no sample after the first that passes or the last.")

    def for_instances(self, instances: Sequence[Tasks]) -> "BestOfN":
        return replace(self, tasks=len(instances[0].used), instances=tuple(instances))

    def instance_set(self, name: str) -> Iterator[tuple[str, Tasks]]:
        return instance_set(name, self.tasks, self.prior)

    def render_text(self, state: State, b: int) -> str:
        return render.render_text(self._view(state, b))

    def render_figure(self, state: State, b: int) -> Any:
        return render.render_figure(self._view(state, b))

    def _view(self, state: State, b: int) -> render.View:
        used, solved = state.used[b], state.used[b] >= state.needed[b]
        title = f"{solved.sum()} of {self.tasks} tasks solved; {self.max_steps - used.sum()} samples left"
        tasks, rates = np.arange(self.tasks, dtype=np.int32), self.pass_rates(rows(state, b, b + 1))[0]
        return render.View(title, tasks, rates, used, solved.astype(np.int32), "task", "passed")


def rows(state: State, lo: int, hi: int) -> State:
    """Return views of the rows lo..hi."""
    return State._make(array[lo:hi] for array in state)


def uniform(batch: Batch) -> IntArray:
    """Give every task equally many samples, as usual for best of n; solved tasks leave the rest of theirs unused."""
    used, average = batch.state.used, batch.problem.average  # type: ignore[attr-defined]
    return _largest(batch, np.where(used < average, 2.0 - used / average, 0.0))


def posterior_index(batch: Batch) -> IntArray:
    """Choose the task with the largest expected pass rate; in effect tasks take turns.

    This is optimal without further knowledge of the tasks: the rate of an unsolved task falls with each failure and
    depends on nothing else, so taking the largest next gain first is optimal (Gittins index of a bandit that only
    deteriorates).
    """
    return _largest(batch, batch.problem.pass_rates(batch.state))  # type: ignore[attr-defined]


def oracle_index(batch: Batch) -> IntArray:
    """Choose the task with the largest share of passing samples among those left."""
    return _largest(batch, batch.state.passing / np.maximum(SAMPLES - batch.state.used, 1))


def oracle_exact(batch: Batch) -> IntArray:
    """Choose the task that needs the fewest samples: no order solves more."""
    missing = np.maximum(batch.state.needed - batch.state.used, 1)
    left = batch.problem.max_steps - batch.state.used.sum(axis=1, keepdims=True)
    return _largest(batch, np.where((batch.state.needed <= SAMPLES) & (missing <= left), 1.0 / missing, 0.0))


def _largest(batch: Batch, score: Array) -> IntArray:
    """Return the open task with the largest score [B, T], or stop where no score exceeds the price of a sample."""
    problem = batch.problem
    score = np.where(problem.open_tasks(batch.state), score, 0.0)  # type: ignore[attr-defined]
    task = np.where(score.max(axis=1) > problem.price, score.argmax(axis=1), problem.tasks)  # type: ignore[attr-defined]
    return np.stack([np.zeros_like(task), task], axis=1).astype(np.int32)


RULES: dict[str, Policy] = {
    "uniform": uniform,
    "posterior_index": posterior_index,
    "oracle_index": oracle_index,
    "oracle_exact": oracle_exact,
}


def _entry(name: str, rule: Policy) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda *_: rule, name), "none" if name.startswith(ORACLE) else "quick")


SOLVERS = {name: _entry(name, rule) for name, rule in RULES.items()}


def solvers_for(problem: Problem) -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    return SOLVERS


def expert(problem: Problem, instance: Tasks, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return at most `steps` actions [n, 2] of `posterior_index`, and their rewards [n]."""
    (episode,) = rollout(problem, [instance], posterior_index, steps)
    return episode.actions, episode.rewards
