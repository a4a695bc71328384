"""Heuristic policies for any problem. Problem-specific ones live in the problem's own `heuristics.py`."""

from collections.abc import Callable

import numpy as np

from allocenv.core import BoolArray, FloatArray, IntArray, Outcome, Problem, State
from allocenv.core.arrays import named_arrays
from allocenv.core.batch import Batch
from allocenv.core.rollout import Policy, PolicySolver
from allocenv.core.solver import SolverSpec

AT_ONCE = 64  # actions that `greedy` simulates at once, each on its own copy of the instance


def random_legal(rng: np.random.Generator) -> Policy:
    """Return a policy that draws a random slot, then a random legal placement for it."""

    def policy(batch: Batch) -> IntArray:
        slots = _draw(rng, batch.observe().slot_mask)
        return np.stack([slots, _draw(rng, batch.placement_mask(slots))], axis=1)

    return policy


def first_fit(batch: Batch) -> IntArray:
    """Choose the first slot with a legal placement, and its first legal placement."""
    slots = batch.observe().slot_mask.argmax(axis=1).astype(np.int32)
    return np.stack([slots, batch.placement_mask(slots).argmax(axis=1).astype(np.int32)], axis=1)


def greedy(batch: Batch) -> IntArray:
    """Choose the action with the highest reward; break ties in favour of ending the episode, then by order.

    Simulates every legal action on a copy of the instance. That takes seconds per decision for a few hundred items and
    is too slow beyond. Problems have faster heuristics of their own.
    """
    scratch = batch.problem.allocate_state(AT_ONCE)
    return np.stack([_best_pair(batch, b, scratch) for b in range(batch.n)])


def _best_pair(batch: Batch, b: int, scratch: State) -> IntArray:
    pairs = _legal_pairs(batch, b, scratch)
    if len(pairs) == 0:
        return np.array(batch.problem.noop_action, np.int32)
    rewards, ends = _outcomes(batch, b, pairs, scratch)
    best: IntArray = pairs[np.lexsort((np.arange(len(pairs)), ~ends, -rewards))[0]]
    return best


def _legal_pairs(batch: Batch, b: int, scratch: State) -> IntArray:
    """Return every legal action of row b: [n, 2]."""
    _copy_row(batch.state, b, scratch)
    found = [np.zeros((0, 2), np.int32)]
    for slots in _chunks(np.flatnonzero(batch.observe().slot_mask[b]).astype(np.int32)):
        mask = np.zeros((AT_ONCE, batch.problem.sizes.placements), np.bool_)
        batch.problem.placement_mask(scratch, slots, mask, 0, len(slots))
        which, placements = np.nonzero(mask)
        found.append(np.stack([slots[which], placements], axis=1).astype(np.int32))
    return np.concatenate(found)


def _outcomes(batch: Batch, b: int, pairs: IntArray, scratch: State) -> tuple[FloatArray, BoolArray]:
    """Return the reward of each action in row b, and whether it ends the episode: [n], [n]."""
    out = Outcome(np.zeros(AT_ONCE, np.float32), *(np.zeros(AT_ONCE, np.bool_) for _ in range(3)))
    rewards, ends = [], []
    for some in _chunks(pairs):
        _copy_row(batch.state, b, scratch)
        batch.problem.step(scratch, some, out, 0, len(some))
        rewards.append(out.rewards[: len(some)].copy())
        ends.append((out.terminated | out.truncated)[: len(some)])
    return np.concatenate(rewards), np.concatenate(ends)


def _copy_row(state: State, b: int, scratch: State) -> None:
    """Make every row of the scratch state a copy of row b."""
    for (_, source), (_, target) in zip(named_arrays(state), named_arrays(scratch), strict=True):
        target[:] = source[b]


def _chunks(array: IntArray) -> list[IntArray]:
    return [np.ascontiguousarray(array[i : i + AT_ONCE]) for i in range(0, len(array), AT_ONCE)]


def _draw(rng: np.random.Generator, mask: BoolArray) -> IntArray:
    """Draw one True entry of each row, uniformly at random: [B]."""
    chance = rng.random(mask.shape)
    drawn: IntArray = np.where(mask, chance, -1.0).argmax(axis=1).astype(np.int32)
    return drawn


# Name -> factory. Each run creates its own policy; random ones draw from the given generator.
HEURISTICS: dict[str, Callable[[np.random.Generator], Policy]] = {
    "random": random_legal,
    "first_fit": lambda rng: first_fit,
    "greedy": lambda rng: greedy,
}


def solvers_of(problem: Problem) -> dict[str, SolverSpec]:
    """Return the problem's own solvers; problems from outside allocenv also keep the general heuristics."""
    general = {name: _as_solver(name) for name in HEURISTICS}
    built_in = type(problem).__module__.startswith("allocenv.")
    return {**({} if built_in and problem.solvers else general), **problem.solvers}


def _as_solver(name: str) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda problem, rng: HEURISTICS[name](rng), name), "quick")
