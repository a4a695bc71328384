"""The rule `retry`: two rollouts for each prompt, and the rest of the step for the prompts that failed both.

1. The first round takes each source's prompts in shuffled order. It takes as many as the budget pays for if those that
   are expected to fail get `PLANNED_ROLLOUTS` in all.
2. The second round spreads the remaining rollouts evenly over the prompts that did fail, up to `MAX_GROUP` each. The
   other prompts share any surplus.
3. After a warm-up, a source gets rollouts in proportion to its size times p (1 - p), where p is its recent success rate
   in first rounds. A source that is left out drifts back to p = 1/2, so none starves for good.

The idea of retrying is from DARS (arXiv 2508.13755), AR3PO (arXiv 2509.25808) and Reinforce-Ada (arXiv 2510.04996).
Unlike Knapsack RL (arXiv 2509.25849), which also moves rollouts to hard prompts, it needs no history of single prompts.

Axes: N rows of the data set, S sources, G prompts of a first round.
"""

import copy
import json
import math
from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import load_arrays

FIRST_ROLLOUTS = 2
PLANNED_ROLLOUTS = 8  # of a prompt that fails the first round; the real number depends on how many do
MAX_GROUP = 32  # unless the first round has too few prompts to take the step's rollouts
DISCOUNT = 0.85  # of earlier first rounds, at each step
WARM_UP_STEPS = 12  # in which the sources get rollouts in proportion to their sizes
PRIOR_SUCCESS_RATE = 0.5  # counts as much as one prompt


class SourceRecords(NamedTuple):
    """Where each source stands in its shuffled order, and the discounted sums of its first rounds."""

    order: LongArray  # [N]  the rows by source, and shuffled within each
    position: LongArray  # [S]  how many of them have been taken since they were shuffled
    owed: Array  # [S]  the fraction of a prompt that carries over to the next step
    n_tried: Array  # [S]  prompts
    n_solved: Array  # [S]  the sum of their success rates
    n_failed: Array  # [S]  those without any success


class RetryRule:
    """Divides the rollouts of each step between two rounds, which must alternate.

    Args:
        source: the source of each row, as a number from 0, [N]. Every source has a row.
        question: a number that is the same for all copies of a question, [N]. A round takes only one of them.
        seed: determines the shuffled orders.

    Attributes:
        prompts: the rows of the first round, in increasing order, [G]. Empty unless a second round is due.
    """

    def __init__(self, source: IntArray, question: LongArray, seed: int) -> None:
        self._source = source
        self._question = question
        self._sizes = np.bincount(source)
        self._starts = np.cumsum(self._sizes) - self._sizes

        self._seed = seed
        self._n_steps = 0
        self._n_left = 0
        self.prompts: LongArray = np.zeros(0, np.int64)

        n_sources = len(self._sizes)
        self._records = SourceRecords(
            order=np.argsort(source, kind="stable"),
            position=self._sizes.copy(),  # so that each is shuffled before its first use
            owed=np.random.default_rng(seed).random(n_sources),  # or many small sources would all fall due at once
            n_tried=np.zeros(n_sources),
            n_solved=np.zeros(n_sources),
            n_failed=np.zeros(n_sources),
        )

    def first_round(self, n_rollouts: int, equal_size: int | None = None) -> LongArray:
        """Return the row of each rollout of the first round, [G * FIRST_ROLLOUTS]. It is never empty.

        Args:
            n_rollouts: the budget of both rounds. If it exceeds `FIRST_ROLLOUTS`, some of it is left for the second.
            equal_size: if given, plan for groups of this size and ignore the outcomes so far.
        """
        rng = self._generator(round_number=1)
        if equal_size is None:
            expected_counts = n_rollouts * self._shares() / self._rollouts_per_prompt()
        else:
            expected_counts = n_rollouts / equal_size * self._sizes / len(self._source)

        rows = rng.permutation(self._take(self._whole_counts(expected_counts), rng))
        _, first_places = np.unique(self._question[rows], return_index=True)
        max_prompts = max((n_rollouts - 1) // FIRST_ROLLOUTS, 1)

        self.prompts = np.sort(rows[np.sort(first_places)[:max_prompts]])
        self._n_left = n_rollouts - FIRST_ROLLOUTS * len(self.prompts)
        return np.repeat(self.prompts, FIRST_ROLLOUTS)

    def second_round(self, success_rates: Array | None) -> LongArray:
        """Return the row of each remaining rollout. If no prompt has failed, they all share the round.

        Args:
            success_rates: the share of right answers of each of `prompts`, [G]; None if the rewards do not tell.
        """
        retried = self.prompts
        if success_rates is not None:
            self._record(success_rates)
            if not success_rates.all():
                retried = retried[success_rates == 0]

        room = len(retried) * (MAX_GROUP - FIRST_ROLLOUTS)
        even_share = math.ceil(self._n_left * len(retried) / len(self.prompts))
        n_retries = min(self._n_left, max(room, even_share))

        rng = self._generator(round_number=2)
        retries = np.resize(rng.permutation(retried), n_retries)
        surplus = np.resize(rng.permutation(np.setdiff1d(self.prompts, retried)), self._n_left - n_retries)

        self._n_steps += 1
        self._n_left = 0
        self.prompts = self.prompts[:0]
        return np.sort(np.concatenate([retries, surplus]))

    def arrays(self) -> dict[str, Array | str]:
        """Return a copy of the state."""
        return {
            "retry.progress": json.dumps([self._seed, self._n_steps, self._n_left]),
            "retry.prompts": self.prompts.copy(),
            **{f"retry.{name}": array.copy() for name, array in self._records._asdict().items()},
        }

    def restored(self, state: Mapping[str, Array | str]) -> RetryRule:
        """Return a rule for the same data set that continues from a state. This one is unchanged."""
        rule = copy.copy(self)
        rule._seed, rule._n_steps, rule._n_left = json.loads(str(state["retry.progress"]))
        rule.prompts = np.array(state["retry.prompts"])
        rule._records = SourceRecords._make(map(np.empty_like, self._records))
        load_arrays(rule._records, {name: np.asarray(state[f"retry.{name}"]) for name in SourceRecords._fields})
        return rule

    def _generator(self, round_number: int) -> np.random.Generator:
        return np.random.default_rng([self._seed, self._n_steps, round_number])

    def _shares(self) -> Array:
        """Return each source's share of the rollouts, [S]."""
        weights: Array = self._sizes.astype(np.float64)
        if self._n_steps >= WARM_UP_STEPS:
            success_rates = (self._records.n_solved + PRIOR_SUCCESS_RATE) / (self._records.n_tried + 1)
            weights *= success_rates * (1 - success_rates)

        weights /= weights.sum()
        return weights

    def _rollouts_per_prompt(self) -> Array:
        """Return the rollouts that a prompt of each source is expected to need in both rounds, [S]."""
        records = self._records

        # At first, every prompt is expected to fail. Later, a source with few outcomes is judged by the others.
        overall_failure_rate = (records.n_failed.sum() + 1) / (records.n_tried.sum() + 1)
        failure_rates = (records.n_failed + overall_failure_rate) / (records.n_tried + 1)
        return np.asarray(FIRST_ROLLOUTS + failure_rates * (PLANNED_ROLLOUTS - FIRST_ROLLOUTS))

    def _whole_counts(self, expected_counts: Array) -> LongArray:
        """Round the prompts of each source, [S], so that fractions carry over and at least one prompt is taken."""
        owed = self._records.owed
        owed += expected_counts
        if owed.max() < 1:
            owed[owed.argmax()] = 1

        counts = owed.astype(np.int64)
        owed -= counts
        return np.minimum(counts, self._sizes)

    def _take(self, counts: LongArray, rng: np.random.Generator) -> LongArray:
        """Return the next rows of each source, given their numbers, [S]. One with too few left is shuffled again."""
        order = self._records.order
        position = self._records.position
        sources = np.flatnonzero(counts)
        counts = counts[sources]

        for source in sources[position[sources] + counts > self._sizes[sources]]:
            start = self._starts[source]
            rng.shuffle(order[start : start + self._sizes[source]])
            position[source] = 0

        n_of_earlier_sources = np.cumsum(counts) - counts
        offsets = self._starts[sources] + position[sources] - n_of_earlier_sources
        position[sources] += counts
        rows: LongArray = order[np.repeat(offsets, counts) + np.arange(counts.sum())]
        return rows

    def _record(self, success_rates: Array) -> None:
        records = self._records
        sources = self._source[self.prompts]
        additions: list[tuple[Array, Array | float]] = [
            (records.n_tried, 1.0),
            (records.n_solved, success_rates),
            (records.n_failed, success_rates == 0),
        ]
        for sums, values in additions:
            sums *= DISCOUNT
            np.add.at(sums, sources, values)
