"""Playing the candidates of a generation, as the tasks of a pool. All candidates play the same new instances."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np

from allocenv.agents.cma_es.policy import CONTEXT, LinearPolicy, Term, Terms, values_in_view
from allocenv.core import Array, Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.graph.graph import Graph
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.solving.rollout import graph_batch_size


class Round(NamedTuple):
    """A task of the pool: some episodes with each of some candidates."""

    generation: int
    n_episodes: int
    max_steps: int
    candidates: Array  # [P, K, F]


class Played(NamedTuple):
    """The result of an episode."""

    is_invalid: bool
    cost: float
    n_decisions: int


class RoundResult(NamedTuple):
    """The results of a `Round`."""

    episodes: list[list[Played]]  # for each candidate
    deviations: Array  # as in `ConstantWatch`


class Outcomes(NamedTuple):
    """The results of all rounds of a generation."""

    is_invalid: Array  # [P, episodes]
    costs: Array  # [P, episodes]
    lengths: Array  # [P, episodes]
    deviations: Array  # as in `ConstantWatch`

    @classmethod
    def of(cls, rounds: Sequence[RoundResult]) -> "Outcomes":
        """Join the rounds, in the order of their candidates."""
        by_candidate = [episodes for result in rounds for episodes in result.episodes]
        return cls(
            is_invalid=np.array([[played.is_invalid for played in episodes] for episodes in by_candidate]),
            costs=np.array([[played.cost for played in episodes] for episodes in by_candidate]),
            lengths=np.array([[played.n_decisions for played in episodes] for episodes in by_candidate]),
            deviations=np.max([result.deviations for result in rounds], axis=0),
        )


class ConstantWatch:
    """A watch on the terms that random play has never changed. A better policy may well change them.

    Attributes:
        deviations: the furthest that each has been from its constant.
    """

    def __init__(self, constants: Mapping[Term, float]) -> None:
        self.terms = list(constants)
        self.constants = np.array(list(constants.values()), np.float32)
        self.deviations = np.zeros(len(constants))

    def see_view(self, view: View) -> None:
        """Look at the legal decisions of a view."""
        if self.terms:
            self._see(values_in_view(self.terms, view, *view.legal.nonzero()))

    def see_graph(self, graph: Graph) -> None:
        """Look at the choices of a graph."""
        tables = [graph.context if term.group == CONTEXT else graph.choices.features for term in self.terms]
        self._see([table[:, term.column] for table, term in zip(tables, self.terms, strict=True)])

    def _see(self, values_by_term: Sequence[Array]) -> None:
        for index, values in enumerate(values_by_term):
            distances = np.abs(values.astype(np.float32) - self.constants[index])
            self.deviations[index] = distances.max(initial=self.deviations[index])


@dataclass(frozen=True)
class GenerationJob:
    """All that a worker needs to play candidates. It is both the `Job` and the `Work` of a pool."""

    problem: Problem
    terms: Terms
    seed: int
    constants: Mapping[Term, float] = field(default_factory=dict)  # for the `ConstantWatch`

    def prepare(self) -> "GenerationJob":
        """Return the work, which needs no preparation."""
        return self

    def __call__(self, task: Round) -> RoundResult:
        """Play the episodes of a `Round`."""
        rng = np.random.default_rng([self.seed, task.generation, 1])
        instances = [self.problem.sample_instance(rng) for _ in range(task.n_episodes)]
        watch = ConstantWatch(self.constants)

        if isinstance(self.problem, EpisodeProblem):
            policy = LinearPolicy(self.terms, task.candidates)
            by_instance = [
                play_episodes(self.problem, instance, policy, task.max_steps, watch) for instance in instances
            ]
            episodes = [list(of_candidate) for of_candidate in zip(*by_instance, strict=True)]
        else:
            episodes = self._play_in_batches(task, instances, watch)
        return RoundResult(episodes, watch.deviations)

    def _play_in_batches(self, task: Round, instances: Sequence[Instance], watch: ConstantWatch) -> list[list[Played]]:
        weights = task.candidates.repeat(len(instances), axis=0)
        all_instances = list(instances) * len(task.candidates)
        batch_size = graph_batch_size(self.problem)

        played = []
        for first in range(0, len(weights), batch_size):
            rows = slice(first, first + batch_size)
            played += self._play_batch(weights[rows], all_instances[rows], task.max_steps, watch)
        return [played[first : first + len(instances)] for first in range(0, len(played), len(instances))]

    def _play_batch(
        self, weights: Array, instances: Sequence[Instance], max_steps: int, watch: ConstantWatch
    ) -> list[Played]:
        """Play an episode for each of the weights [B, K, F]. Unlike `rollout`, it takes no steps after an end."""
        batch = Batch(self.problem, len(instances))
        batch.load(instances)
        running = np.arange(batch.n)
        is_illegal = np.zeros(batch.n, np.bool_)

        played = {}
        for step in range(1, max_steps + 1):
            graph = batch.graph()
            watch.see_graph(graph)
            outcome = batch.step(LinearPolicy(self.terms, weights[running]).decisions(graph).best(batch.n))
            is_illegal[running] |= outcome.illegal
            has_ended = outcome.terminated | outcome.truncated | (step == max_steps)

            for row in np.flatnonzero(has_ended).tolist():
                is_invalid = is_illegal[running[row]] or not (outcome.terminated[row] or self.problem.may_stop)
                played[running[row]] = Played(bool(is_invalid), float(self.problem.cost(batch.state, row)), step)

            if has_ended.all():
                break
            if has_ended.any():
                batch, running = batch.take(np.flatnonzero(~has_ended)), running[~has_ended]
        return [played[index] for index in range(len(instances))]


class _Branch(NamedTuple):
    """An episode in which some candidates have taken the same decisions so far."""

    state: Any
    candidates: list[int]
    n_decisions: int


def play_episodes(
    problem: EpisodeProblem, instance: Instance, policy: LinearPolicy, max_steps: int, watch: ConstantWatch
) -> list[Played]:
    """Play an episode with each of a policy's weights [P, K, F], as `rollout` would, but without a batch.

    The candidates of a generation are similar, so they share their steps until they decide differently.
    """
    all_candidates = list(range(len(policy.weights)))
    branches = [_Branch(problem.first_state(instance), all_candidates, n_decisions=0)]
    results: dict[int, Played] = {}

    while branches:
        state, candidates, n_decisions = branches.pop()
        view = problem.checked_view(state)

        if not np.count_nonzero(view.legal):
            results |= dict.fromkeys(candidates, Played(bool(view.missing), problem.final_cost(view), n_decisions))
        elif n_decisions == max_steps:
            results |= dict.fromkeys(candidates, Played(True, float(view.cost), n_decisions))
        else:
            groups = _group_by_decision(problem, policy, candidates, view)
            watch.see_view(view)

            while groups:
                decision, group = groups.popitem()
                own_state = problem.packer.copy(state) if groups else state
                branches.append(_Branch(problem.next_state(own_state, *decision), group, n_decisions + 1))

    return [results[candidate] for candidate in all_candidates]


def _group_by_decision(
    problem: EpisodeProblem, policy: LinearPolicy, candidates: list[int], view: View
) -> dict[tuple[int, int], list[int]]:
    decisions = LinearPolicy(policy.terms, policy.weights.take(candidates, axis=0)).choose(view)
    if decisions is None:
        problem.observed(view)  # raises the error that names the feature
        raise FloatingPointError("The training has diverged: a score is not finite.")

    groups: dict[tuple[int, int], list[int]] = {}
    for candidate, decision in zip(candidates, decisions, strict=True):
        groups.setdefault(decision, []).append(candidate)
    return groups
