"""The tiny model's task: sums and products of numbers with one to three digits, one character per token."""

from typing import NamedTuple

import numpy as np
import torch

ALPHABET = "0123456789+*=. "
TOKEN_OF = {character: token for token, character in enumerate(ALPHABET)}
END_TOKEN = TOKEN_OF["."]
PROMPT_LENGTH = 8
ANSWER_LENGTH = 5

#: The kinds of questions: an operator, and the numbers of digits of its two operands.
KINDS = (("+", 2, 1), ("+", 2, 2), ("+", 3, 3), ("*", 2, 1), ("*", 3, 1), ("*", 2, 2))

Expression = tuple[int, str, int]  # operand, operator, operand


class Questions(NamedTuple):
    """N questions, as tokens."""

    prompts: torch.Tensor  # [N, PROMPT_LENGTH]  padded with spaces on the left
    answers: torch.Tensor  # [N, ANSWER_LENGTH]  ended by a full stop, and padded with spaces on the right


class Datasets(NamedTuple):
    """The questions of an experiment."""

    pool: Questions  # distinct questions for GRPO
    unseen: Questions  # distinct questions that are never trained on
    supervised: Questions  # for the supervised start; sampled with replacement from all but the unseen ones


def make_datasets(n_pool: int, n_unseen: int, n_supervised: int, seed: int = 0) -> Datasets:
    """Return data sets of these sizes, each with all kinds of questions in equal parts.

    Raises:
        ValueError: some kind has too few distinct questions.
    """
    rng = np.random.default_rng(seed)
    pool: list[Expression] = []
    unseen: list[Expression] = []
    supervised: list[Expression] = []

    for kind, (operator, left_digits, right_digits) in enumerate(KINDS):
        expressions = [(left, operator, right) for left in _operands(left_digits) for right in _operands(right_digits)]
        shuffled = [expressions[i] for i in rng.permutation(len(expressions))]

        pool_end = _share_of_kind(n_pool, kind)
        unseen_end = pool_end + _share_of_kind(n_unseen, kind)
        if unseen_end > len(shuffled):
            name = f"{left_digits}{operator}{right_digits}"
            raise ValueError(f"Expected at most {len(shuffled)} questions of kind {name}, got {unseen_end}.")
        pool += shuffled[:pool_end]
        unseen += shuffled[pool_end:unseen_end]

        trainable = shuffled[:pool_end] + shuffled[unseen_end:]
        supervised += [trainable[i] for i in rng.integers(0, len(trainable), n_supervised // len(KINDS))]

    return Datasets(_encode(pool), _encode(unseen), _encode(supervised))


def is_correct(completions: torch.Tensor, answers: torch.Tensor) -> torch.Tensor:
    """Return whether each of T completions equals its answer up to and including the full stop, [T]."""
    return ((completions == answers) | ~answer_mask(answers)).all(dim=1)


def answer_mask(answers: torch.Tensor) -> torch.Tensor:
    """Return which tokens of T answers are not after the first full stop, [T, ANSWER_LENGTH]."""
    is_end = answers == END_TOKEN
    n_earlier_ends = is_end.long().cumsum(dim=1) - is_end.long()
    return n_earlier_ends == 0


def _operands(n_digits: int) -> range:
    if n_digits == 1:
        return range(2, 10)  # 0 and 1 are too easy
    return range(10 ** (n_digits - 1), 10**n_digits)


def _share_of_kind(n_questions: int, kind: int) -> int:
    share, remainder = divmod(n_questions, len(KINDS))
    return share + 1 if kind < remainder else share


def _encode(expressions: list[Expression]) -> Questions:
    prompts = []
    answers = []
    for left, operator, right in expressions:
        result = left + right if operator == "+" else left * right
        prompts.append(_tokenize(f"{left}{operator}{right}=".rjust(PROMPT_LENGTH)))
        answers.append(_tokenize(f"{result}.".ljust(ANSWER_LENGTH)))
    return Questions(torch.tensor(prompts), torch.tensor(answers))


def _tokenize(text: str) -> list[int]:
    return [TOKEN_OF[character] for character in text]
