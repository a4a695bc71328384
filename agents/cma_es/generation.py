"""Playing the candidates of a generation, as the tasks of a pool. All candidates play the same new instances."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.agents.cma_es.policy import LinearPolicy, Terms
from allocenv.core import Array, Instance, Problem
from allocenv.core.batch import Batch
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.solving.rollout import graph_batch_size
from allocenv.utils.pool import TaskName


class Played(NamedTuple):
    """The result of an episode."""

    is_invalid: bool
    cost: float
    n_decisions: int


def task_for(generation: int, n_episodes: int, max_steps: int, weights: Array) -> TaskName:
    """Return the task of playing some episodes with each of the candidates [P, K, F]. JSON keeps every digit."""
    return json.dumps([generation, n_episodes, max_steps, weights.tolist()])


@dataclass(frozen=True)
class GenerationJob:
    """All that a worker needs to play candidates. It is both the `Job` and the `Work` of a pool."""

    problem: Problem
    terms: Terms
    seed: int

    def prepare(self) -> "GenerationJob":
        """Return the work, which needs no preparation."""
        return self

    def __call__(self, task: TaskName) -> list[list[Played]]:
        """Return the episodes of each of the task's candidates."""
        generation, n_episodes, max_steps, weights = json.loads(task)
        rng = np.random.default_rng([self.seed, generation, 1])
        instances = [self.problem.sample_instance(rng) for _ in range(n_episodes)]

        if not isinstance(self.problem, EpisodeProblem):
            return self._play_in_batches(np.array(weights), instances, max_steps)

        policies = [LinearPolicy(self.terms, candidate) for candidate in np.array(weights)]
        return [
            [play_episode(self.problem, instance, policy, max_steps) for instance in instances] for policy in policies
        ]

    def _play_in_batches(self, candidates: Array, instances: Sequence[Instance], max_steps: int) -> list[list[Played]]:
        weights = candidates.repeat(len(instances), axis=0)
        all_instances = list(instances) * len(candidates)
        batch_size = graph_batch_size(self.problem)

        played = []
        for first in range(0, len(weights), batch_size):
            rows = slice(first, first + batch_size)
            played += self._play_batch(weights[rows], all_instances[rows], max_steps)
        return [played[first : first + len(instances)] for first in range(0, len(played), len(instances))]

    def _play_batch(self, weights: Array, instances: Sequence[Instance], max_steps: int) -> list[Played]:
        """Play an episode for each of the weights [B, K, F]. Unlike `rollout`, it takes no steps after an end."""
        batch = Batch(self.problem, len(instances))
        batch.load(instances)
        running = np.arange(batch.n)
        is_illegal = np.zeros(batch.n, np.bool_)

        played = {}
        for step in range(1, max_steps + 1):
            outcome = batch.step(LinearPolicy(self.terms, weights[running])(batch))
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


def play_episode(problem: EpisodeProblem, instance: Instance, policy: LinearPolicy, max_steps: int) -> Played:
    """Play an episode as `rollout` would. Without a batch's cost for each step, it gains from every further core."""
    state = problem.first_state(instance)
    view = problem.view(state)

    n_decisions = 0
    while view.legal.any():
        if n_decisions == max_steps:
            return Played(True, float(view.cost), n_decisions)

        decision = policy.choose(view)
        if decision is None:
            problem.holding(view)  # raises the error that names the feature
            raise FloatingPointError("The training has diverged: a score is not finite.")

        state = problem.next_state(state, *decision)
        view = problem.checked_view(state)
        n_decisions += 1

    penalty = problem.dead_end_penalty(int(view.missing)) if view.missing else 0.0
    return Played(bool(view.missing), float(view.cost + penalty), n_decisions)
