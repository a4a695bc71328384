"""Warnings about rewards from which the allocator cannot learn."""

import warnings

from allocenv.core import Array, LongArray

MIN_STREAK = 256  # consecutive groups; a few batches may look wrong by chance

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
    "gradient, and their prompts cannot be told apart. If a format reward is added to correctness, report correctness "
    "alone."
)
NONE_SOLVED = (
    f"The last {MIN_STREAK} groups appear to have no right answer, so they give no gradient. Check that the token "
    "limit does not cut the answers off, and that the reward function finds them."
)


class Diagnosis:
    """Watches the batches of a run, and gives each warning once."""

    def __init__(self) -> None:
        self._streaks = dict.fromkeys((NOISY, ALL_SOLVED, NONE_SOLVED), 0)
        self._given_warnings: set[str] = set()

    def check(self, n_correct: Array, n_rollouts: LongArray, is_noisy: bool, has_only_singles: bool) -> None:
        """Look at the correct and total rollouts of a batch's G groups, both [G]."""
        symptoms = {NOISY: is_noisy, ALL_SOLVED: (n_correct == n_rollouts).all(), NONE_SOLVED: not n_correct.any()}
        for message, is_present in symptoms.items():
            self._streaks[message] = self._streaks[message] + len(n_correct) if is_present else 0

        messages = [message for message, streak in self._streaks.items() if streak >= MIN_STREAK]
        if has_only_singles:
            messages.append(SINGLE_ROLLOUTS)

        for message in messages:
            if message not in self._given_warnings:
                self._given_warnings.add(message)
                warnings.warn(message, stacklevel=3)
