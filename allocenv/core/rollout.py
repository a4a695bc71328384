"""Batches of instances, policies that act on them, and solvers that plan for one within a time limit.

A `Batch` steps the instances of one problem together; no other module uses threads for that. `rollout` runs a policy
to the end of an episode, `replay` carries out a plan and says what it reaches or why it is illegal.
"""

import itertools
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Protocol

import numpy as np

from allocenv.core import (
    Array,
    BoolArray,
    FloatArray,
    Instance,
    IntArray,
    Observation,
    Outcome,
    Problem,
    copy_arrays,
    load_arrays,
)
from allocenv.core.clock import is_counted, perf_counter


class Batch:
    """The state of `n` instances and the generators that restart them.

    Row b draws from its own generator, seeded `[seed, b]`: row 0 of any batch is the single environment,
    bit for bit, and neither the batch size nor the number of threads changes a row.
    """

    def __init__(self, problem: Problem, n: int, seed: int = 0, threads: int = 1) -> None:
        if n < 1:
            raise ValueError(f"Expected a batch of at least 1 instance, got {n}.")
        if threads < 1:
            raise ValueError(f"Expected at least 1 thread, got {threads}.")
        self.problem = problem
        self.n = n
        self.state = problem.empty(n)
        if type(problem).step is Problem.step and not hasattr(self.state, "steps"):
            raise ValueError(
                f"{type(problem).__name__}.empty: the state needs a field `steps` [B] for `step` to count."
            )
        self.outcome = Outcome(
            np.zeros(n, np.float32), np.zeros(n, np.bool_), np.zeros(n, np.bool_), np.zeros(n, np.bool_)
        )
        self._threads = min(threads, n)
        self._start_threads()
        self.seed(seed)

    def seed(self, seed: int) -> None:
        """Give every row a fresh generator."""
        self.rngs = [np.random.default_rng([seed, b]) for b in range(self.n)]

    def reset(self, seed: int | None = None) -> None:
        """Begin a fresh episode in every row."""
        if seed is not None:
            self.seed(seed)
        self.restart(range(self.n))

    def restart(self, rows: Iterable[int]) -> None:
        """Begin a fresh episode in these rows, each on an instance drawn by its own generator."""
        for b in rows:
            self.problem.fill(self.state, b, self.problem.draw(self.rngs[b]))

    def load(self, instances: Sequence[Instance]) -> None:
        """Begin an episode on the given instances, one per row.

        Raises:
            ValueError: an instance does not fit the arrays; `problem.for_instances(instances)` has room for it.
        """
        if len(instances) != self.n:
            raise ValueError(f"Expected {self.n} instances, one a row, got {len(instances)}.")
        for b, instance in enumerate(instances):
            try:
                self.problem.fill(self.state, b, instance)
            except ValueError as error:
                hint = "problem.for_instances([instance]) has room for one of another size"
                raise ValueError(f"Expected an instance of this problem: {hint} ({error}).") from error

    def step(self, actions: IntArray) -> Outcome:
        """Carry out one action per row, [B, 2]. The next step reuses the returned arrays."""
        actions = np.ascontiguousarray(actions, np.int32)
        if actions.shape != (self.n, 2):
            raise ValueError(f"Expected actions of shape ({self.n}, 2), got {actions.shape}.")
        if self._pool is None:
            self.problem.step(self.state, actions, self.outcome, 0, self.n)
        else:
            self._split(lambda lo, hi: self.problem.step(self.state, actions, self.outcome, lo, hi))
        return self.outcome

    def step_rows(self, actions: IntArray, rows: Array) -> Outcome:
        """Carry out the actions [B, 2] of these rows only, given in ascending order. The others do not change."""
        if len(rows) == self.n:
            return self.step(actions)
        for array in self.outcome:
            array[:] = 0
        for run in np.split(rows, np.flatnonzero(np.diff(rows) > 1) + 1) if len(rows) else ():
            self.problem.step(self.state, actions, self.outcome, int(run[0]), int(run[-1]) + 1)
        return self.outcome

    def observe(self) -> Observation:
        """Return the observation in new arrays."""
        out = Observation.zeros(self.n, self.problem.sizes)
        self.observe_into(out)
        return out

    def observe_into(self, blank: Observation) -> None:
        """Write the observation into the arrays of `Observation.zeros`."""
        if self._pool is None:
            self.problem.observe(self.state, blank, 0, self.n)
        else:
            self._split(lambda lo, hi: self.problem.observe(self.state, blank, lo, hi))

    def observe_again(self, observation: Observation, rows: Iterable[int]) -> None:
        """Update the observation of these rows in the arrays of `observe`."""
        blank = Observation.zeros(1, self.problem.sizes)
        for b in rows:
            for array, nothing in zip(observation, blank, strict=True):
                array[b] = nothing[0]
            self.problem.observe(self.state, observation, b, b + 1)

    def placement_mask(self, slots: IntArray) -> BoolArray:
        """Return the legal placements of the chosen slot of each row: [B, N * V]."""
        out = np.zeros((self.n, self.problem.sizes.placements), np.bool_)
        slots = self._slots(slots)
        if self._pool is None:
            self.problem.placement_mask(self.state, slots, out, 0, self.n)
        else:
            self._split(lambda lo, hi: self.problem.placement_mask(self.state, slots, out, lo, hi))
        return out

    def placement_features(self, slots: IntArray) -> FloatArray:
        """Return the features of each placement for the chosen slot of each row: [B, N * V, P]."""
        sizes = self.problem.sizes
        out = np.zeros((self.n, sizes.placements, sizes.placement_features), np.float32)
        slots = self._slots(slots)
        self._split(lambda lo, hi: self.problem.placement_features(self.state, slots, out, lo, hi))
        return out

    def costs(self) -> Array:
        """Return the current objective of each row, float64: [B]."""
        return np.array([self.problem.cost(self.state, b) for b in range(self.n)])

    def state_dict(self) -> dict[str, Any]:
        """Return a copy of all state that determines the future: arrays and generators."""
        return {"state": copy_arrays(self.state), "rngs": [rng.bit_generator.state for rng in self.rngs]}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Resume exactly where `state_dict` was taken."""
        load_arrays(self.state, saved["state"])
        for rng, state in zip(self.rngs, saved["rngs"], strict=True):
            rng.bit_generator.state = state

    def close(self) -> None:
        """Shut down the threads."""
        if self._pool is not None:
            self._pool.shutdown()
        self._threads = 1
        self._start_threads()

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name != "_pool"}  # threads cannot be pickled

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._start_threads()

    def _start_threads(self) -> None:
        self._pool = ThreadPoolExecutor(self._threads) if self._threads > 1 else None

    def _slots(self, slots: IntArray) -> IntArray:
        slots = np.ascontiguousarray(slots, np.int32)
        if slots.shape != (self.n,):
            raise ValueError(f"Expected one slot a row, shape ({self.n},), got {slots.shape}.")
        return slots

    def _split(self, work: Callable[[int, int], None]) -> None:
        """Call `work(lo, hi)` over all rows, one range per thread."""
        if self._pool is None:
            work(0, self.n)
            return
        edges = np.linspace(0, self.n, self._threads + 1).astype(int).tolist()
        for done in [self._pool.submit(work, lo, hi) for lo, hi in itertools.pairwise(edges)]:
            done.result()


@dataclass(frozen=True)
class Solution:
    """Plan of legal actions, with its objective and bound."""

    actions: IntArray  # [n, 2]  (slot, placement), each legal at its turn
    objective: float  # at the end, as the environment computes it (minimised)
    bound: float = -np.inf  # lower bound on the objective of any plan; -inf: unknown
    found_by: str = ""
    seconds: float = 0.0  # wall time until it was found
    optimal: bool = False  # proven optimal by other means than `bound`

    def __post_init__(self) -> None:
        if self.bound is None:  # type: ignore[unreachable]
            object.__setattr__(self, "bound", -np.inf)  # type: ignore[unreachable]

    @property
    def proven(self) -> bool:
        """Return whether the plan is proven optimal."""
        return self.optimal or self.objective <= self.bound + 1e-9


def never() -> bool:
    """Return False, so that a solver does not stop early."""
    return False


class SolverOptions(NamedTuple):
    """Options of one run of a solver."""

    seconds: float  # wall time
    rng: np.random.Generator
    start: Solution | None = None  # a known solution; the result is at least as good
    stop: Callable[[], bool] = never  # the solver ends early once it returns True

    def draw_seed(self) -> int:
        """Draw a seed from the generator, for code that takes one."""
        return int(self.rng.integers(2**31))


class Solver(Protocol):
    """Heuristic, search, exact solver or trained policy used to plan."""

    def __call__(self, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
        """Return the best solution found. Most solvers support only one kind of problem."""


class SolverSpec(NamedTuple):
    """A solver and its role in the portfolio.

    `quick` solvers run first, once. `anytime` solvers use all the time available, on any number of threads with
    different seeds. An `exact` solver starts from the best solution so far and may prove it optimal.
    """

    solver: Solver
    role: Literal["quick", "anytime", "exact", "none"]
    learnt: bool = False
    reference: bool = False  # a rule outside the portfolio that still competes for the reference line of a training


class Policy(Protocol):
    """Function that chooses one (slot, placement) for each instance of a batch.

    The name of a policy that reads more of `batch.state` than an agent could observe starts with `oracle_`.
    """

    def __call__(self, batch: Batch) -> IntArray:
        """Return the actions [B, 2]."""


class Rollout(NamedTuple):
    """One episode of a policy."""

    actions: IntArray  # [n, 2]
    rewards: FloatArray  # [n]
    metrics: dict[str, float]  # at the end
    cost: float  # the objective at the end
    valid: bool  # a plan: every action was legal, and the episode was finished if it has to be


def rollout(
    problem: Problem,
    instances: Sequence[Instance],
    policy: Policy,
    steps: int | None = None,
    stop: Callable[[], bool] = never,
) -> list[Rollout]:
    """Run the policy for one episode on each instance, in parallel; end early after `steps` or when `stop` says so."""
    batch = Batch(problem, len(instances))
    batch.load(instances)
    most = problem.max_steps if steps is None else steps
    live, legal, over = np.ones((3, batch.n), np.bool_)
    over[:] = problem.may_stop
    actions: list[IntArray] = []
    rewards: list[FloatArray] = []
    found: dict[int, Rollout] = {}

    def end(rows: BoolArray) -> None:
        for b in np.flatnonzero(rows).tolist():
            played = np.array([each[b] for each in actions], np.int32).reshape(-1, 2)
            earned = np.array([each[b] for each in rewards], np.float32)
            state = batch.state
            valid = bool(legal[b] and over[b])
            found[b] = Rollout(played, earned, problem.metrics(state, b), float(problem.cost(state, b)), valid)

    while live.any() and len(actions) < most and not stop():
        chosen = np.array(policy(batch), np.int32)
        chosen[~live] = problem.noop_action
        outcome = batch.step(chosen)
        actions.append(chosen)
        rewards.append(outcome.rewards.copy())
        legal &= ~(live & outcome.illegal)
        over |= live & outcome.terminated
        ended = live & (outcome.terminated | outcome.truncated)
        end(ended)
        live &= ~ended
    end(live)
    return [found[b] for b in range(batch.n)]


class PolicySolver:
    """Solver that runs a policy for one episode. Its objective is infinite if that is no valid plan.

    A wall-time limit cuts the episode short only where that cannot pass for a result: if there is a known solution to
    return instead, or if an unfinished episode is no plan anyway. Under the counted clock, whose limits are meant for
    searches, the episode always runs to the end.
    """

    def __init__(self, make: Callable[[Any, np.random.Generator], Policy], name: str = "") -> None:
        self.make, self.name = make, name

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        began = perf_counter()
        must_finish = is_counted() or (problem.may_stop and options.start is None)
        cut_off = False

        def late() -> bool:
            nonlocal cut_off
            cut_off = options.stop() or (not must_finish and perf_counter() - began > options.seconds)
            return cut_off

        (played,) = rollout(problem, [instance], self.make(problem, options.rng), stop=late)
        reached = played.cost if played.valid else np.inf
        if options.start is not None and (cut_off or options.start.objective <= reached):
            return options.start
        return Solution(played.actions, reached, found_by=self.name, seconds=perf_counter() - began)


class Replay(NamedTuple):
    """Objective and reward along a sequence of n actions."""

    costs: Array  # [n + 1] float64; the first is before any action
    rewards: FloatArray  # [n]
    illegal: BoolArray  # [n]
    metrics: dict[str, float]  # at the end
    refused: str = ""  # the first illegal action, and the reason; or that the episode is not finished
    cut_off: bool = False  # by `max_steps`, in a problem whose episodes have to be finished


def replay(problem: Problem, instance: Instance, actions: IntArray) -> Replay:
    """Carry out the actions [n, 2] in order and return their results. Raises ValueError if a cost is NaN."""
    batch = Batch(problem, 1)
    batch.load([instance])
    cut_off = False
    costs, rewards, illegal, refused, over = [float(batch.costs()[0])], [], [], "", problem.may_stop
    for action in np.asarray(actions, np.int32).reshape(-1, 2):
        outcome = batch.step(action[None])
        costs.append(float(batch.costs()[0]))
        rewards.append(outcome.rewards[0])
        illegal.append(outcome.illegal[0])
        over |= bool(outcome.terminated[0])
        cut_off |= bool(outcome.truncated[0])
        if illegal[-1] and not refused:
            refused = f"action {len(illegal)}, {_refusal(batch, instance, action)}"
    if np.isnan(costs).any():
        after = int(np.argmax(np.isnan(costs)))
        raise ValueError(f"{type(problem).__name__}.cost: expected a number, got nan after {after} actions.")
    if not over and not cut_off and not refused:
        refused = "the plan ends before the episode does"
    elif cut_off and not over and not refused:
        refused = f"cut off after {len(illegal)} actions, before the episode was finished"
    metrics = problem.metrics(batch.state, 0)
    results = np.array(costs), np.array(rewards, np.float32), np.array(illegal, np.bool_)
    return Replay(*results, metrics, refused, cut_off and not over)


def _refusal(batch: Batch, instance: Instance, action: IntArray) -> str:
    """Describe an illegal action and the rule that it breaks, by the problem's own `refusal` if it has one."""
    slot, placement = map(int, action)
    own = getattr(batch.problem, "refusal", None)
    if own is not None:
        return str(own(instance, batch.state, 0, slot, placement))
    bin, variant = divmod(placement, batch.problem.sizes.variants)
    place = f"bin {bin}" + (f" as variant {variant}" if batch.problem.sizes.variants > 1 else "")
    if not 0 <= slot < batch.problem.sizes.slots or not batch.observe().slot_mask[0, slot]:
        return f"slot {slot} to {place}: nothing can be done with this slot now"
    return f"slot {slot} to {place}: this bin may not take it now"


def better(
    problem: Problem, instance: Instance, actions: IntArray, name: str, began: float, start: Solution | None
) -> Solution:
    """Return the actions [n, 2] that `name` found since `began` as a solution, or `start` if it ranks no worse."""
    ours = replay(problem, instance, actions)
    if start is not None:
        theirs = replay(problem, instance, start.actions)
        if problem.sort_key(theirs.costs, theirs.rewards) <= problem.sort_key(ours.costs, ours.rewards):
            return start
    return Solution(actions, float(ours.costs[-1]), found_by=name, seconds=perf_counter() - began)
