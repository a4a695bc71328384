"""Playing the candidates of a generation, as the tasks of a pool. All candidates play the same new instances."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from allocenv.agents.cma_es.policy import LinearPolicy, Terms, widen_to_graph
from allocenv.core import Array, Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import View
from allocenv.core.solving.rollout import episode_player, graph_batch_size


class Round(NamedTuple):
    """A task of the pool: some episodes with each of some candidates."""

    generation: int  # it seeds the instances
    n_episodes: int
    max_steps: int
    candidates: Array  # [P, K, F]
    limits: Array  # [2, T]


class Played(NamedTuple):
    """The result of an episode."""

    is_invalid: bool
    cost: float
    n_decisions: int


class RoundResult(NamedTuple):
    """The results of a `Round`."""

    episodes: list[list[Played]]  # for each candidate
    ranges: Array  # [P, 2, T]  the lowest and the highest value of each term that a candidate has met


class Outcomes(NamedTuple):
    """The results of all rounds of a generation."""

    is_invalid: Array  # [P, episodes]
    costs: Array  # [P, episodes]
    lengths: Array  # [P, episodes]
    ranges: Array  # [P, 2, T]  the lowest and the highest value of each term that a candidate has met

    @classmethod
    def of(cls, rounds: Sequence[RoundResult]) -> Outcomes:
        """Join the rounds, in the order of their candidates."""
        by_candidate = [episodes for result in rounds for episodes in result.episodes]
        return cls(
            is_invalid=np.array([[played.is_invalid for played in episodes] for episodes in by_candidate]),
            costs=np.array([[played.cost for played in episodes] for episodes in by_candidate]),
            lengths=np.array([[played.n_decisions for played in episodes] for episodes in by_candidate]),
            ranges=np.concatenate([result.ranges for result in rounds]),
        )


@dataclass(frozen=True)
class GenerationJob:
    """All that a worker needs to play candidates. It is both the `Job` and the `Work` of a pool."""

    problem: Problem
    terms: Terms
    seed: int
    measures_ranges: bool = True  # the features of a built-in problem are scaled by hand, and need no limits

    def prepare(self) -> GenerationJob:
        """Return the work, which needs no preparation."""
        return self

    def __call__(self, task: Round) -> RoundResult:
        """Play the episodes of a `Round`."""
        rng = np.random.default_rng([self.seed, task.generation, 1])
        instances = [self.problem.sample_instance(rng) for _ in range(task.n_episodes)]
        policy = LinearPolicy(self.terms, task.candidates, task.limits)
        ranges = self.terms.empty_ranges(len(task.candidates))

        if isinstance(self.problem, EpisodeProblem):
            by_instance = [play_episodes(self.problem, each, policy, task.max_steps, ranges) for each in instances]
            episodes = [list(of_candidate) for of_candidate in zip(*by_instance, strict=True)]
        else:
            compiled = self._play_compiled(instances, policy, task.max_steps)
            episodes = compiled or self._play_in_batches(instances, policy, task.max_steps, ranges)
        return RoundResult(episodes, ranges)

    def _play_compiled(
        self, instances: Sequence[Instance], policy: LinearPolicy, max_steps: int
    ) -> list[list[Played]] | None:
        """Let the problem play each candidate itself. Return None if it cannot, or if we must watch the steps."""
        if self.measures_ranges or max_steps < self.problem.max_steps:
            return None

        by_candidate = []
        for weights in policy.weights:
            play_episode = episode_player(self.problem, policy._replace(weights=weights))
            if play_episode is None:
                return None

            episodes = map(play_episode, instances)
            by_candidate.append([Played(not each.valid, each.cost, len(each.actions)) for each in episodes])
        return by_candidate

    def _play_in_batches(
        self, instances: Sequence[Instance], policy: LinearPolicy, max_steps: int, ranges: Array
    ) -> list[list[Played]]:
        candidates = np.arange(len(policy.weights)).repeat(len(instances))
        all_instances = list(instances) * len(policy.weights)
        batch_size = graph_batch_size(self.problem)

        played = []
        for first in range(0, len(candidates), batch_size):
            rows = slice(first, first + batch_size)
            played += self._play_batch(all_instances[rows], candidates[rows], policy, max_steps, ranges)
        return [played[first : first + len(instances)] for first in range(0, len(played), len(instances))]

    def _play_batch(
        self, instances: Sequence[Instance], candidates: Array, policy: LinearPolicy, max_steps: int, ranges: Array
    ) -> list[Played]:
        """Play each instance with its one of the candidates [B]. Unlike `rollout`, it takes no steps after an end."""
        batch = Batch(self.problem, len(instances))
        batch.load(instances)
        running = np.arange(batch.n)
        is_illegal = np.zeros(batch.n, np.bool_)

        played = {}
        for step in range(1, max_steps + 1):
            graph = batch.graph()
            if self.measures_ranges:
                widen_to_graph(ranges, self.terms, graph, candidates[running])

            running_policy = policy._replace(weights=policy.weights[candidates[running]])
            outcome = batch.step(running_policy.decisions(graph).best(batch.n))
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
    problem: EpisodeProblem, instance: Instance, policy: LinearPolicy, max_steps: int, ranges: Array
) -> list[Played]:
    """Play an episode with each of a policy's weights [P, K, F], as `rollout` would, but without a batch.

    The candidates of a generation are similar, so they share their steps until they decide differently. Their
    `ranges` [P, 2, T] are widened to the values that they meet.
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
            groups = _group_by_decision(problem, policy, candidates, view, ranges)
            while groups:
                decision, group = groups.popitem()
                own_state = problem.packer.copy(state) if groups else state
                branches.append(_Branch(problem.next_state(own_state, *decision), group, n_decisions + 1))

    return [results[candidate] for candidate in all_candidates]


def _group_by_decision(
    problem: EpisodeProblem, policy: LinearPolicy, candidates: list[int], view: View, ranges: Array
) -> dict[tuple[int, int], list[int]]:
    decisions = policy.choose(view, candidates, ranges)
    if decisions is None:
        problem.observed(view)  # raises the error that names the feature
        raise FloatingPointError("Training has diverged: a score is not finite.")

    groups: dict[tuple[int, int], list[int]] = {}
    for candidate, decision in zip(candidates, decisions, strict=True):
        groups.setdefault(decision, []).append(candidate)
    return groups
