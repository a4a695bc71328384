"""Whole episodes of a rule, for many budgets at once. The result is the same as stepping the environment.

A rule looks neither at the budget nor at other questions. So its priorities can be computed for all prefixes of the
samples in one call, and the episode with a small budget is the beginning of the episode with a larger one.

Axes: B instances, K budgets, Q questions and M samples per question.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.voting.instances.samples import Questions, Samples, stack_padded
from allocenv.problems.voting.selection import Selection, submission_history
from allocenv.problems.voting.solvers.rules import STOP, Rule
from allocenv.problems.voting.tally import Tally, tally_history


class ReplayResult(NamedTuple):
    """The final state of each episode. Padding is zero."""

    solved: BoolArray  # [B, K, Q]
    tokens: Array  # [B, K, Q]  counted in mean samples, including those of a sample that the budget cut off


class BudgetSweep:
    """Fresh instances, prepared so that any number of rules can be played on them.

    Args:
        instances: instances in which no sample has been drawn yet. Their own budgets are not used.
        selection: the method that chooses the submitted answers.

    Attributes:
        n_questions: the number of questions in each instance, [B].
        history: the tally after each number of samples, [B, Q, M + 1].
    """

    def __init__(self, instances: Sequence[Questions], selection: Selection) -> None:
        histories = [tally_history(instance.samples, instance.mean_tokens) for instance in instances]
        self.history = Tally._make(map(stack_padded, zip(*histories, strict=True)))
        self.n_questions = np.array([len(instance.question_keys) for instance in instances])

        samples = [instance.samples for instance in instances]
        self._samples = Samples._make(map(stack_padded, zip(*samples, strict=True)))  # with a leading axis B
        self._solved = stack_padded([submission_history(instance.samples, selection).solved for instance in instances])
        self._mean_tokens = np.array([instance.mean_tokens for instance in instances])

    def play(self, rule: Rule, budgets: Sequence[float]) -> ReplayResult:
        """Play a rule on every instance with every budget. The budgets are in mean samples per question, ascending."""
        priorities = rule(self.history)  # [B, Q, M + 1]
        n_rows, n_questions, n_columns = priorities.shape
        has_samples_left = np.arange(n_columns) < self._samples.n_samples[:, :, None]
        priorities = np.where(has_samples_left, priorities, STOP).astype(np.float64, copy=False)

        tokens_per_budget_unit = self.n_questions * self._mean_tokens
        token_budgets = np.rint(np.outer(tokens_per_budget_unit, budgets)).astype(np.int64)

        n_drawn = np.zeros((n_rows, len(budgets), n_questions), np.int32)
        spent = np.zeros(n_drawn.shape, np.int64)
        next_priority = np.zeros(n_questions)
        _spend_budgets(priorities, self._samples.tokens, token_budgets, next_priority, n_drawn, spent)

        solved = np.take_along_axis(self._solved, n_drawn.transpose(0, 2, 1), axis=2).transpose(0, 2, 1)
        return ReplayResult(solved, spent / self._mean_tokens[:, None, None])


@kernel
def _spend_budgets(
    priorities: Array, tokens: IntArray, budgets: LongArray, next_priority: Array, n_drawn: IntArray, spent: LongArray
) -> None:
    """Draw samples by priority, and record the state in which each budget ends.

    Args:
        priorities: each question's priority after each number of samples, [B, Q, M + 1].
        tokens: the tokens of each sample, [B, Q, M].
        budgets: ascending token budgets, [B, K].
        next_priority: scratch space, [Q].
        n_drawn: receives the number of complete samples, [B, K, Q].
        spent: receives the tokens that were paid for, [B, K, Q].
    """
    n_rows, n_budgets, n_questions = n_drawn.shape
    last = n_budgets - 1  # the entry of the largest budget holds the running episode

    for row in range(n_rows):
        for question in range(n_questions):
            next_priority[question] = priorities[row, question, 0]
        total = 0

        for level in range(n_budgets):
            chosen = _highest(next_priority)
            while next_priority[chosen] > STOP:
                cost = tokens[row, chosen, n_drawn[row, last, chosen]]
                if total + cost > budgets[row, level]:
                    break
                total += cost
                spent[row, last, chosen] += cost
                n_drawn[row, last, chosen] += 1
                next_priority[chosen] = priorities[row, chosen, n_drawn[row, last, chosen]]
                chosen = _highest(next_priority)

            for question in range(n_questions):
                n_drawn[row, level, question] = n_drawn[row, last, question]
                spent[row, level, question] = spent[row, last, question]
            if next_priority[chosen] > STOP:  # the sample that is cut off
                spent[row, level, chosen] += budgets[row, level] - total


@kernel
def _highest(values: Array) -> int:
    """Return the first index of the maximum."""
    best = 0
    best_value = values[0]
    for position in range(1, len(values)):
        if values[position] > best_value:
            best = position
            best_value = values[position]
    return best
