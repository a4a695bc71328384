"""Rules of an `EpisodeProblem`, which are functions of one episode, as policies."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.solving.rollout import EpisodePolicy, PolicySolver
from allocenv.core.solving.solver import SolverSpec
from allocenv.core.types import Array, IntArray
from allocenv.utils.errors import UserError

#: Given a state and its view, returns either (item, place), or scores [I, P] of which the highest legal one is taken.
type EpisodeRule = Callable[[Any, View], Array | tuple[int, int]]


@dataclass(frozen=True)
class EpisodeRulePolicy(EpisodePolicy):
    """A policy that asks a rule, which may have a memory. Ties go to the first item, and then to its first place."""

    rule: EpisodeRule
    name: str

    def __call__(self, batch: Batch[Any]) -> IntArray:
        problem = batch.problem
        if not isinstance(problem, EpisodeProblem):
            others = "or vm, storage, task or budget for `obs` and `s`"
            found = type(problem).__name__
            raise UserError(
                f"{self.name}: a heuristic of `state` and `view` needs an EpisodeProblem, {others}; got {found}."
            )

        actions = np.zeros((batch.n, 2), np.int32)
        for row in np.flatnonzero(~batch.state.is_over).tolist():
            state = problem.episode_state(batch.state, row)
            actions[row] = choose_decision(self.rule, self.name, state, problem.episode_view(batch.state, row))
        return actions

    def decide(self, problem: EpisodeProblem, state: Any, view: View) -> tuple[int, int]:
        item, place = choose_decision(self.rule, self.name, state, problem.observed(view))
        return int(item), int(place)


def rule_spec(rule: EpisodeRule, name: str) -> SolverSpec:
    """Return the spec of the solver that plays one episode with a rule."""
    return SolverSpec(PolicySolver(lambda problem, rng: EpisodeRulePolicy(rule, name), name), "quick")


def choose_decision(rule: EpisodeRule, name: str, state: Any, view: View) -> Array | tuple[int, int]:
    """Return the item and the place that a rule chooses."""
    decisions = _legal_decisions(view)
    result = rule(state, view)
    return result if _is_decision(result) else decisions[_legal_scores(result, name, view, decisions).argmax()]


def score_decisions(rule: EpisodeRule, name: str, state: Any, view: View) -> tuple[Array, Array]:
    """Return the legal decisions [n, 2], and a rule's scores [n]. If it names its choice, that has 1 and the rest 0."""
    decisions = _legal_decisions(view)
    result = rule(state, view)
    if _is_decision(result):
        return decisions, (decisions == result).all(axis=1).astype(np.float64)
    return decisions, _legal_scores(result, name, view, decisions).astype(np.float64)


def _legal_decisions(view: View) -> Array:
    return np.array(view.legal.nonzero()).T  # several times faster than `np.argwhere`


def _is_decision(result: Any) -> bool:
    return isinstance(result, tuple) and np.shape(result) == (2,)


def _legal_scores(scores: Any, name: str, view: View, decisions: Array) -> Array:
    n_items, n_places = shape = view.legal.shape
    if np.shape(scores) not in (shape, (n_items, 1), (1, n_places)):
        remedies = "`item_scores[:, None]` or `place_scores[None]`"
        expected = f"(item, place), or scores of the shape {shape}, as from {remedies}"
        raise UserError(f"{name}: expected it to return {expected}; got the shape {np.shape(scores)}.")

    all_scores = np.asarray(scores) if np.shape(scores) == shape else np.broadcast_to(scores, shape)
    legal_scores: Array = all_scores[decisions[:, 0], decisions[:, 1]]
    if np.isnan(legal_scores).any():
        raise UserError(f"{name}: expected a score for each legal pair, got NaN. Look for 0 / 0 or inf - inf.")
    return legal_scores
