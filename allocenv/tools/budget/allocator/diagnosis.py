"""Warnings about rewards that are missing, or from which the allocator cannot learn."""

import warnings
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray

MIN_STREAK = 256  # consecutive groups; a few batches may look wrong by chance
MIN_UNOBSERVED_BATCHES = 10  # a trainer may ask for a few batches before it has any rewards
RECENT_ROLLOUTS = 0.5  # a single rollout is discounted to less than this after five further visits

NEVER_OBSERVED = (
    f"The allocator has chosen {MIN_UNOBSERVED_BATCHES} batches, but observe has never been called, so it cannot learn "
    "from the rewards. Call observe(rows, rewards) with all rollouts of each step."
)
ONE_ROUND = (
    "observe got only one of the step's two rounds, so it sees only a part of each retried group. Join the rows of "
    "choose and retry, and likewise their rewards, and report them in one call."
)
SINGLE_ROLLOUTS = (
    "Every group of this batch has a single rollout, which gives no gradient, so prompts are chosen at random until "
    "there are larger groups. Report all rollouts of a prompt in one call, and under the same row."
)
NOISY = (
    "The rewards vary within nearly every group, with no clear step between wrong and right, so prompts are chosen at "
    "random while that lasts. With a reward model or large penalties, report correctness alone. If only a penalty "
    "varies because hardly any answer is right, check the token limit and the reward function."
)
ALL_SOLVED = (
    f"The last {MIN_STREAK} groups all appear solved: their rewards are all equal and high. Such groups give no "
    "gradient, and their prompts cannot be told apart. If the model really solves them, it needs harder prompts. If a "
    "format reward is added to correctness, report correctness alone."
)
NONE_SOLVED = (
    f"The last {MIN_STREAK} groups appear to have no right answer, so they give no gradient. Check that the token "
    "limit does not cut the answers off, and that the reward function finds and scores them. If both are in "
    "order, these prompts are too hard for the model."
)


class OutcomeCounts(NamedTuple):
    """The rollouts of G prompts by their outcome, both [G]."""

    correct: Array
    wrong: Array


class MissingOutcome:
    """Counts the groups in a row that lack one outcome, right or wrong, although it could be expected of them.

    In a long run, the allocator tries hopeless and solved prompts again, at times in whole batches. That they are still
    hopeless or solved says nothing against the rewards, provided that other prompts have had the missing outcome.
    """

    def __init__(self) -> None:
        self.streak = 0
        self._has_occurred = False

    def add(self, n_now: Array, n_earlier: Array, is_new: BoolArray) -> None:
        """Count G groups, given their rollouts with the outcome, and the discounted earlier ones of their prompts."""
        self._has_occurred |= bool(n_now.any() or n_earlier.any())
        is_expected = is_new | (n_earlier >= RECENT_ROLLOUTS) | (not self._has_occurred)
        self.streak = 0 if n_now.any() else self.streak + int(np.count_nonzero(is_expected))


class Diagnosis:
    """Watches the batches of a run, and gives each warning once."""

    def __init__(self) -> None:
        self._n_unobserved_batches = 0
        self._rounds: tuple[LongArray, ...] = ()  # the sorted rows of a step's two rounds, until they are observed
        self._noisy_streak = 0
        self._no_correct = MissingOutcome()
        self._no_wrong = MissingOutcome()
        self._given_warnings: set[str] = set()

    def count_unobserved_batch(self) -> None:
        """Count a batch that is chosen before any rollout has been observed."""
        self._n_unobserved_batches += 1
        if self._n_unobserved_batches == MIN_UNOBSERVED_BATCHES:
            warnings.warn(NEVER_OBSERVED, stacklevel=3)

    def expect_rounds(self, first_rows: LongArray, second_rows: LongArray) -> None:
        """Note the rollouts of a step. If its second round is empty, the first is the whole step."""
        self._rounds = (np.sort(first_rows), np.sort(second_rows)) if len(second_rows) else ()

    def check_rounds(self, rows: LongArray) -> None:
        """Warn if the observed rollouts are exactly one of the expected rounds."""
        if any(np.array_equal(np.sort(rows), one_round) for one_round in self._rounds):
            self._warn_once(ONE_ROUND)
        self._rounds = ()

    def check(self, batch: OutcomeCounts, earlier: OutcomeCounts, is_noisy: bool, has_only_singles: bool) -> None:
        """Look at the rollouts of a batch's groups, and at the discounted earlier ones of their prompts."""
        is_new = earlier.correct + earlier.wrong == 0
        self._no_correct.add(batch.correct, earlier.correct, is_new)
        self._no_wrong.add(batch.wrong, earlier.wrong, is_new)
        self._noisy_streak = self._noisy_streak + len(is_new) if is_noisy else 0

        streaks = {NOISY: self._noisy_streak, ALL_SOLVED: self._no_wrong.streak, NONE_SOLVED: self._no_correct.streak}
        messages = [message for message, streak in streaks.items() if streak >= MIN_STREAK]
        if has_only_singles:
            messages.append(SINGLE_ROLLOUTS)

        for message in messages:
            self._warn_once(message)

    def _warn_once(self, message: str) -> None:
        if message not in self._given_warnings:
            self._given_warnings.add(message)
            warnings.warn(message, stacklevel=4)
