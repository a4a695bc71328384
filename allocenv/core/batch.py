"""TODO."""

import itertools
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np

from allocenv.core.arrays import copy_arrays, load_arrays
from allocenv.core.observation import Observation
from allocenv.core.problem import Outcome, Problem
from allocenv.core.types import Array, BoolArray, FloatArray, Instance, IntArray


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
        self.state = problem.allocate_state(n)
        if type(problem).step is Problem.step and not hasattr(self.state, "steps"):
            raise ValueError(
                f"{type(problem).__name__}.allocate_state: the state needs a field `steps` [B] for `step` to count."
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
            self.problem.reset_row(self.state, b, self.problem.sample_instance(self.rngs[b]))

    def load(self, instances: Sequence[Instance]) -> None:
        """Begin an episode on the given instances, one per row.

        Raises:
            ValueError: an instance does not fit the arrays; `problem.for_instances(instances)` has room for it.
        """
        if len(instances) != self.n:
            raise ValueError(f"Expected {self.n} instances, one a row, got {len(instances)}.")
        for b, instance in enumerate(instances):
            try:
                self.problem.reset_row(self.state, b, instance)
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
