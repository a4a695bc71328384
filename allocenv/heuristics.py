"""Heuristic policies that work on any problem. Faster, problem-specific ones are in each problem's `solvers`."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from allocenv.core import BoolArray, FloatArray, IntArray, Outcome, Problem, State
from allocenv.core.arrays import named_arrays
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.rules.features import gains_of
from allocenv.core.rules.support import Gains
from allocenv.core.solving.rollout import EpisodePolicy, Policy, PolicySolver
from allocenv.core.solving.solver import ORACLE, SolverSpec

ORACLE_GREEDY = f"{ORACLE}greedy"  # the name of `greedy` on a problem that hides anything
SCRATCH_ROWS = 64  # actions that `greedy` simulates at once, each on its own copy of the episode
MAX_TRIALS = 1_024  # actions that it simulates for one decision under a user's rules
N_TESTS = 16  # moves on which it tests the estimated gains before it relies on them


def random_legal(rng: np.random.Generator) -> Policy:
    """Return a policy that chooses a random slot, then a random legal placement for it."""
    return _RandomPolicy(rng)


@dataclass(frozen=True)
class _RandomPolicy(EpisodePolicy):
    rng: np.random.Generator

    def __call__(self, batch: Batch) -> IntArray:
        slots = _sample_masked(self.rng, batch.observe().slot_mask)
        placements = _sample_masked(self.rng, batch.placement_mask(slots))
        return np.stack([slots, placements], axis=1)

    def decide(self, problem: EpisodeProblem, state: Any, view: View) -> tuple[int, int]:
        item = self._sample(view.legal.any(axis=1), problem.sizes.slots)
        return item, self._sample(view.legal[item], problem.sizes.bins)

    def _sample(self, mask: Any, padded_size: int) -> int:
        """Return the index of a random True entry. Like a batch, it draws numbers for the padding too."""
        scores = self.rng.random(max(padded_size, len(mask)))[: len(mask)]
        return int(np.where(mask, scores, -1.0).argmax())


def first_fit(batch: Batch) -> IntArray:
    """Choose the first slot that has a legal placement, and its first legal placement."""
    slots = batch.observe().slot_mask.argmax(axis=1).astype(np.int32)
    placements = batch.placement_mask(slots).argmax(axis=1).astype(np.int32)
    return np.stack([slots, placements], axis=1)


def greedy(batch: Batch) -> IntArray:
    """Choose the action with the highest reward. Ties go to an action that ends the episode, then to the first.

    It simulates every legal action on a copy of the episode, which takes seconds per decision for a few hundred items.
    """
    scratch = batch.problem.allocate_state(SCRATCH_ROWS)
    actions = [_best_action(batch, row, _legal_actions(batch, row, scratch), scratch) for row in range(batch.n)]
    return np.stack(actions)


def _greedy_under_rules(problem: Problem, rng: np.random.Generator) -> Policy:
    """Return `greedy` for a built-in problem with a user's rules, which may have 100,000 actions in a state.

    It relies on the problem's estimates of the gains if they are exact. Otherwise it simulates the most promising
    actions and a random sample of the others, as stochastic greedy does (Mirzasoleiman et al., AAAI 2015).
    """
    scratch = problem.allocate_state(SCRATCH_ROWS)

    def candidates(batch: Batch, row: int) -> IntArray:
        promising = np.array([problem.noop_action], np.int32)
        if gains := gains_of(problem, batch.state, row):
            moves, are_exact = _promising_moves(batch, row, gains, scratch)
            promising = np.concatenate([promising, moves])
            if are_exact:
                return promising

        actions = _legal_actions(batch, row, scratch)
        sample = np.sort(rng.permutation(len(actions))[:MAX_TRIALS])
        return np.concatenate([promising, actions[sample]])

    def policy(batch: Batch) -> IntArray:
        return np.stack([_best_action(batch, row, candidates(batch, row), scratch) for row in range(batch.n)])

    return policy


def _promising_moves(batch: Batch, row: int, gains: Gains, scratch: State) -> tuple[IntArray, bool]:
    """Return moves from the best to the worst estimate, [n, 2], and whether these are their true rewards."""
    slots = np.flatnonzero(batch.observe().slot_mask[row, : len(gains.best)] & (gains.best_placement >= 0))
    if len(slots) == 0:
        return np.zeros((0, 2), np.int32), False

    ranks = np.unique(np.geomspace(1, len(slots), N_TESTS).round().astype(int)) - 1
    slots = slots[np.argsort(-gains.best[slots], kind="stable")][ranks]
    moves = np.column_stack([slots, gains.best_placement[slots]]).astype(np.int32)
    if not (gains.is_complete and batch.problem.has_own_objective):
        return moves, False

    rewards, _ = _simulate(batch, row, moves, scratch)
    return moves, np.allclose(rewards, gains.best[slots], rtol=1e-5, atol=1e-5 * np.abs(gains.best).max())


def _best_action(batch: Batch, row: int, actions: IntArray, scratch: State) -> IntArray:
    if len(actions) == 0:
        return np.array(batch.problem.noop_action, np.int32)

    rewards, ends_episode = _simulate(batch, row, actions, scratch)
    ranking = np.lexsort((np.arange(len(actions)), ~ends_episode, -rewards))
    best: IntArray = actions[ranking[0]]
    return best


def _legal_actions(batch: Batch, row: int, scratch: State) -> IntArray:
    """Return every legal action of the row, [n, 2]."""
    _copy_row(batch.state, row, scratch)
    legal_slots = np.flatnonzero(batch.observe().slot_mask[row]).astype(np.int32)

    actions = [np.zeros((0, 2), np.int32)]
    for slots in _chunks(legal_slots):
        mask = np.zeros((SCRATCH_ROWS, batch.problem.sizes.placements), np.bool_)
        batch.problem.placement_mask(scratch, slots, mask, 0, len(slots))
        scratch_rows, placements = np.nonzero(mask)
        actions.append(np.stack([slots[scratch_rows], placements], axis=1).astype(np.int32))
    return np.concatenate(actions)


def _simulate(batch: Batch, row: int, actions: IntArray, scratch: State) -> tuple[FloatArray, BoolArray]:
    """Return the reward [n] that each action [n, 2] would get in the row, and whether it would end the episode [n]."""
    problem = batch.problem.without_shaping() if batch.problem.has_rule_hooks else batch.problem  # its own control
    outcome = Outcome.zeros(SCRATCH_ROWS)
    rewards = []
    ends_episode = []

    for chunk in _chunks(actions):
        _copy_row(batch.state, row, scratch, len(chunk))
        problem.step(scratch, chunk, outcome, 0, len(chunk))
        rewards.append(outcome.rewards[: len(chunk)].copy())
        ends_episode.append((outcome.terminated | outcome.truncated)[: len(chunk)])
    return np.concatenate(rewards), np.concatenate(ends_episode)


def _copy_row(state: State, row: int, scratch: State, n_rows: int = SCRATCH_ROWS) -> None:
    """Make the first rows of the scratch state copies of one row of the state."""
    for (_, source), (_, target) in zip(named_arrays(state), named_arrays(scratch), strict=True):
        target[:n_rows] = source[row]


def _chunks(array: IntArray) -> list[IntArray]:
    return [np.ascontiguousarray(array[start : start + SCRATCH_ROWS]) for start in range(0, len(array), SCRATCH_ROWS)]


def _sample_masked(rng: np.random.Generator, mask: BoolArray) -> IntArray:
    """Return the index [B] of one True entry in each row of the mask [B, n], chosen uniformly."""
    scores = np.where(mask, rng.random(mask.shape), -1.0)
    indices: IntArray = scores.argmax(axis=1).astype(np.int32)
    return indices


# Each run builds its own policy, and a random one draws from that run's generator.
HEURISTICS: dict[str, Callable[[np.random.Generator], Policy]] = {
    "random": random_legal,
    "first_fit": lambda rng: first_fit,
    "greedy": lambda rng: greedy,
}


def _as_solver(name: str) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda problem, rng: HEURISTICS[name](rng), name), "quick")


GENERAL_SOLVERS = {name: _as_solver(name) for name in HEURISTICS}
GREEDY_UNDER_RULES = PolicySolver(_greedy_under_rules, "greedy")

#: For `allocenv list`.
GENERAL_DESCRIPTIONS = {
    "random": "takes random legal actions",
    "first_fit": "takes the first legal item, and its first legal place",
    "greedy": "tries every decision, and takes the one with the highest reward",
    ORACLE_GREEDY: "tries every decision, and so sees its hidden outcome",
}
