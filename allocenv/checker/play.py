"""Episodes that are played twice: in a reused row of a batch, as in training, and alone in a new state.

Both must agree in every step. If they do not, a method depends on an earlier episode, on other rows or on chance.
"""

import pickle
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from allocenv.checker.episode import CheckedEpisode, Choice
from allocenv.checker.findings import ProblemError, defines, dynamics_method, fault, has_default_step, quoted
from allocenv.checker.global_rng import RANDOMNESS_ADVICE, call_without_global_rng
from allocenv.checker.graph import graph_arrays
from allocenv.checker.rows import Rows, are_close
from allocenv.core import Instance, Observation, Outcome, Problem
from allocenv.core.arrays import named_arrays
from allocenv.core.batch import Batch
from allocenv.core.problem.graph_variants import why_no_graph
from allocenv.heuristics import random_legal
from allocenv.problems.registry import built_in
from allocenv.utils.hashing import checksum, fingerprint

N_ROWS = 4
ROWS_IN_PLAY = range(1, 3)  # with an idle row on either side
SEED = 0


class EndedEpisode(NamedTuple):
    """What the notes need to know about an episode."""

    instance_seed: int
    n_steps: int
    total_reward: float
    first_cost: float
    last_cost: float
    is_stuck: bool


class Play:
    """Two episodes at a time. Its constructor and `step` raise ProblemError at the first fault.

    Attributes:
        ended: the episodes that have ended.
        instance_hashes: a hash of each instance that was sampled.
        can_hash_instances: whether evaluations can identify the instances.
    """

    def __init__(self, problem: Problem) -> None:
        self.problem = problem
        self.ended: list[EndedEpisode] = []
        self.instance_hashes: list[str] = []
        self.can_hash_instances = True

        self._has_graph = problem.graph_schema is not None and not why_no_graph(problem)
        self._instance_seeds: dict[int, int] = {}  # by row
        self._stale_arrays: dict[int, list[str]] = {}  # by row
        self._rng = np.random.default_rng(SEED)
        self._batch = Rows(problem, N_ROWS, ROWS_IN_PLAY.start, ROWS_IN_PLAY.stop)
        episodes = [self._start(row, is_reused=False) for row in range(N_ROWS)]
        self._episodes = {row: episodes[row] for row in ROWS_IN_PLAY}

    def step(self) -> None:
        """Take one action in each episode, and replace those that end."""
        observations = self._observe()
        actions = [episode.next_action(obs) for episode, obs in zip(self._episodes.values(), observations, strict=True)]
        self._compare_placements([slot for slot, _ in actions])
        if self._has_graph:
            self._compare_graphs(observations)
        if defines(self.problem, "decision_keys"):
            self._compare_keys(actions)

        outcomes = [episode.step(action) for episode, action in zip(self._episodes.values(), actions, strict=True)]
        self._compare_step(self._batch.step(actions), outcomes)
        if defines(self.problem, "item_rewards"):
            parts = np.concatenate([episode.rows.item_rewards() for episode in self._episodes.values()])
            self._compare("item_rewards", {"out": self._batch.item_rewards()}, {"out": parts})

        for (row, episode), outcome in zip(list(self._episodes.items()), outcomes, strict=True):
            if outcome.terminated[0] or outcome.truncated[0] or episode.is_stuck:
                self._end(row, episode)
                self._episodes[row] = self._start(row, is_reused=True)

    def check_last_state(self, deadline: float) -> None:
        """Hurry through an episode without any checks, observe its end, and reset its row.

        Args:
            deadline: the value of `time.process_time` at which the episode is left as it is.
        """
        batch = Batch(self.problem, 1, SEED)
        batch.reset()
        policy = random_legal(self._rng)

        while time.process_time() < deadline:
            outcome = batch.step(policy(batch))
            if outcome.terminated[0] or outcome.truncated[0]:
                break

        row = ROWS_IN_PLAY.start
        for name, array in named_arrays(batch.state):
            self._batch.arrays[name][row] = array[0]

        self._batch.observe()
        self._batch.cost(row)
        if self._has_graph:
            self._batch.graph()

        self._episodes[row] = self._start(row, is_reused=True)
        self._observe()

    # The start and the end of an episode

    def _start(self, row: int, is_reused: bool) -> CheckedEpisode:
        problem = self.problem
        # Each instance is played twice, to see whether the better episode gets the higher return.
        self._instance_seeds[row] = len(self.instance_hashes) // 2
        instance = self._sample_instance(self._instance_seeds[row])
        episode = CheckedEpisode(problem, instance, self._choice(), self._rng)

        first, second = Rows(problem), Rows(problem)
        first.reset_row(0, instance)
        second.reset_row(0, instance)
        differences = first.differences(0, second)
        if differences:
            seen = f"two calls with the same instance give different values of {quoted(differences)}"
            raise fault(problem, "reset_row", seen, f"{RANDOMNESS_ADVICE}. Set whole arrays, and change no instance")

        self._reset_in_batch(row, instance, episode, is_reused)
        return episode

    def _reset_in_batch(self, row: int, instance: Instance, episode: CheckedEpisode, is_reused: bool) -> None:
        """Reset a row, and note the arrays in which it keeps old values. These may be harmless padding."""
        before = {name: array[row, ...].copy() for name, array in self._batch.arrays.items()}
        self._batch.reset_row(row, instance)

        self._stale_arrays[row] = self._batch.differences(row, episode.rows)
        if self._stale_arrays[row] and not is_reused:
            raise self._disagreement("reset_row", self._stale_arrays.pop(row))

        # An array that is not reset at all may take many episodes to do harm, so that is not waited for. The built-in
        # problems save the time of clearing what they write before they read it, and are judged by their results.
        forgotten = [name for name in self._stale_arrays[row] if are_close(self._batch.arrays[name][row], before[name])]
        if forgotten and built_in(type(self.problem)) is None:
            seen = f"it leaves values of the previous episode in {quoted(forgotten)}"
            advice = "Set the row of every array. List those whose old values are harmless in `scratch_fields`"
            raise fault(self.problem, "reset_row", seen, advice)

    def _sample_instance(self, seed: int) -> Instance:
        problem = self.problem

        hashes = []
        for _ in range(2):
            rng = np.random.default_rng(seed)
            instance = call_without_global_rng(problem, "sample_instance", problem.sample_instance, rng)
            hashes.append(self._hash(instance))

        if hashes[0] != hashes[1]:
            seen = "two generators with the same seed give different instances"
            raise fault(problem, "sample_instance", seen, "Draw all random numbers from its argument `rng`")

        self.instance_hashes.append(hashes[0])
        return instance

    def _hash(self, instance: Instance) -> str:
        try:
            return fingerprint(instance)
        except TypeError:
            self.can_hash_instances = False

        try:
            return checksum(pickle.dumps(instance))
        except pickle.PicklingError, AttributeError, TypeError:  # such as a class that is defined in a function
            return ""

    def _choice(self) -> Choice:
        """Return random play for most episodes. Always the first or the last option reaches states that it misses."""
        turn = len(self.instance_hashes) % 5
        if turn == 0:
            return lambda mask: int(np.flatnonzero(mask)[0])
        if turn == 1:
            return lambda mask: int(np.flatnonzero(mask)[-1])
        return lambda mask: int(self._rng.choice(np.flatnonzero(mask)))

    def _end(self, row: int, episode: CheckedEpisode) -> None:
        """Make the calls that training and evaluation make once an episode is over."""
        alone = episode.rows
        alone.observe()
        alone.check(0)
        if self._has_graph:
            alone.graph()

        cost = alone.cost(0)
        self._compare("cost", {"cost": self._batch.cost(row)}, {"cost": cost})
        self._compare("metrics", self._batch.metrics(row), alone.metrics(0))
        seed = self._instance_seeds[row]
        self.ended.append(
            EndedEpisode(seed, episode.n_steps, episode.total_reward, episode.first_cost, cost, episode.is_stuck)
        )

        # In an evaluation, a short episode stays in its batch and takes `noop_action` until the longest has ended.
        lengths_differ = episode.n_steps != self.ended[0].n_steps
        if lengths_differ or self.problem.sizes.slots == 1:
            alone.placement_mask([0])
            alone.placement_features([0])
        if lengths_differ:
            alone.step([self.problem.noop_action])

    # Comparing the batch with the episodes alone

    def _observe(self) -> list[Observation]:
        """Return the observation of each episode."""
        observations = [episode.rows.observe() for episode in self._episodes.values()]
        batch_obs = self._batch.observe()
        self._compare("observe", batch_obs._asdict(), _joined(observations))

        for row, episode in self._episodes.items():
            self._compare("cost", {"cost": self._batch.cost(row)}, {"cost": episode.rows.cost(0)})
            if has_default_step(self.problem):
                self._compare("is_over", {"is_over": self._batch.is_over(row)}, {"is_over": episode.rows.is_over(0)})
        return observations

    def _compare_placements(self, slots: list[int]) -> None:
        pairs = list(zip(self._episodes.values(), slots, strict=True))

        masks = np.concatenate([episode.rows.placement_mask([slot]) for episode, slot in pairs])
        self._compare("placement_mask", {"out": self._batch.placement_mask(slots)}, {"out": masks})

        features = np.concatenate([episode.rows.placement_features([slot]) for episode, slot in pairs])
        self._compare("placement_features", {"out": self._batch.placement_features(slots)}, {"out": features})

    def _compare_graphs(self, observations: list[Observation]) -> None:
        batch_graph = self._batch.graph()
        for (row, episode), obs in zip(self._episodes.items(), observations, strict=True):
            graph = episode.check_graph(obs.slot_mask[0])
            self._compare("write_graph", graph_arrays(batch_graph.take([row])), graph_arrays(graph))

    def _compare_keys(self, actions: list[tuple[int, int]]) -> None:
        episodes = self._episodes.values()
        are_legal = not any(episode.is_stuck for episode in episodes)
        batch_keys = self._batch.decision_keys(actions) if are_legal else None
        if batch_keys is None:
            return

        for episode, action, key in zip(episodes, actions, batch_keys, strict=True):
            self._compare("decision_keys", {"keys": key[None]}, {"keys": episode.rows.decision_keys([action])})
            episode.check_keys()

    def _compare_step(self, batch_outcome: Outcome, outcomes: list[Outcome]) -> None:
        problem = self.problem
        for row, episode in self._episodes.items():
            differences = self._batch.differences(row, episode.rows)
            if differences and not self._stale_arrays[row]:
                raise self._disagreement(dynamics_method(problem), differences)

        results = batch_outcome._asdict()
        expected = _joined(outcomes)
        if has_default_step(problem):
            self._compare("cost", {"rewards": results["rewards"]}, {"rewards": expected["rewards"]})
            self._compare("is_over", results, expected)
            return

        # `Rows.step` starts with the flags of a batch set, and with those of a single row cleared.
        stale_flags = [
            name for name in ("terminated", "truncated", "illegal") if (results[name] > expected[name]).any()
        ]
        if stale_flags and not any(self._stale_arrays.values()):
            seen = f"it leaves {quoted(stale_flags)} of `out` as the previous step has set them"
            raise fault(problem, "step", seen, "Write all four arrays for each row `lo <= row < hi`, in every step")
        self._compare("step", results, expected)

    def _compare(self, method: str, in_batch: Mapping[str, Any], alone: Mapping[str, Any]) -> None:
        differences = [name for name in alone if name not in in_batch or not are_close(in_batch[name], alone[name])]
        if differences:
            raise self._disagreement(method, differences)

    def _disagreement(self, method: str, names: list[str]) -> ProblemError:
        stale_arrays = sorted({name for names_in_row in self._stale_arrays.values() for name in names_in_row})
        if stale_arrays:
            seen = f"it leaves values of the previous episode in {quoted(stale_arrays)}, and they affect `{method}`"
            return fault(self.problem, "reset_row", seen, "Set the whole row of each array, including any padding")

        seen = f"the same episode gives different values of {quoted(names)} in a batch and alone"
        advice = f"Handle every given row, by its own row of the state and by nothing else. {RANDOMNESS_ADVICE}"
        if self.problem.scratch_fields:
            advice += ". Make sure that `reset_row` clears what matters in `scratch_fields`"
        return fault(self.problem, method, seen, advice)


def _joined(records: list[Any]) -> dict[str, Any]:
    """Return the arrays of NamedTuples by name, with their rows joined."""
    return {name: np.concatenate([getattr(record, name) for record in records]) for name in records[0]._fields}
