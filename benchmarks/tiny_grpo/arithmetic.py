"""The tiny model's task: sums and products of numbers with one to three digits, one character per token."""

from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, LongArray

ALPHABET = "0123456789+*=. "
END_TOKEN = ALPHABET.index(".")
PROMPT_LENGTH = 8
ANSWER_LENGTH = 5

#: The kinds of questions, which serve as sources. Each letter is a digit.
KINDS = ("dd+d", "dd+dd", "ddd+ddd", "dd*d", "ddd*d", "dd*dd")
MAX_QUESTIONS_PER_KIND = 60_000

# Of each kind, these shares are never trained on. Two kinds have only 720 questions.
TEST_SHARE = 0.3
VALIDATION_SHARE = 0.15
MAX_HELD_OUT_PER_KIND = 600


class Questions(NamedTuple):
    """N questions, as tokens."""

    prompts: LongArray  # [N, PROMPT_LENGTH]  padded with spaces on the left
    answers: LongArray  # [N, ANSWER_LENGTH]  ended by a full stop, and padded with spaces on the right
    kinds: LongArray  # [N]  indices into KINDS

    def select(self, rows: LongArray) -> "Questions":
        """Return these rows."""
        return Questions._make(array[rows] for array in self)


class Splits(NamedTuple):
    """Three sets of distinct questions, which have none in common."""

    train: Questions
    validation: Questions  # for choosing learning rates
    test: Questions


def make_splits() -> Splits:
    """Return the questions of all experiments."""
    rng = np.random.default_rng(0)
    train = []
    validation = []
    test = []

    for kind in range(len(KINDS)):
        questions = _questions_of_kind(kind, rng)
        n_test = min(int(TEST_SHARE * len(questions)), MAX_HELD_OUT_PER_KIND)
        n_held_out = n_test + min(int(VALIDATION_SHARE * len(questions)), MAX_HELD_OUT_PER_KIND)
        test += questions[:n_test]
        validation += questions[n_test:n_held_out]
        train += questions[n_held_out:]

    return Splits(_encode(train), _encode(validation), _encode(test))


def draw_rows(questions: Questions, n_rows: int, rng: np.random.Generator) -> LongArray:
    """Return rows drawn with replacement, all kinds equally often."""
    weights = 1.0 / np.bincount(questions.kinds)[questions.kinds]
    return rng.choice(len(weights), n_rows, p=weights / weights.sum())


def is_correct(completions: LongArray, answers: LongArray) -> BoolArray:
    """Return whether each of T completions equals its answer up to and including the full stop, [T]."""
    return ((completions == answers) | ~answer_mask(answers)).all(axis=1)


def answer_mask(answers: LongArray) -> BoolArray:
    """Return which tokens of T answers are not after the first full stop, [T, ANSWER_LENGTH]."""
    is_end = answers == END_TOKEN
    return is_end.cumsum(axis=1) - is_end == 0


def _questions_of_kind(kind: int, rng: np.random.Generator) -> list[tuple[str, int]]:
    """Return the padded text and the kind of distinct questions with their answers, in a random order."""
    operator = KINDS[kind].strip("d")
    lefts, rights = (_operands(len(digits)) for digits in KINDS[kind].split(operator))

    questions = []
    for index in rng.permutation(len(lefts) * len(rights))[:MAX_QUESTIONS_PER_KIND].tolist():
        left = lefts[index // len(rights)]
        right = rights[index % len(rights)]
        result = left + right if operator == "+" else left * right
        questions.append((f"{left}{operator}{right}=".rjust(PROMPT_LENGTH) + f"{result}.".ljust(ANSWER_LENGTH), kind))
    return questions


def _operands(n_digits: int) -> range:
    if n_digits == 1:
        return range(2, 10)  # 0 and 1 are too easy
    return range(10 ** (n_digits - 1), 10**n_digits)


def _encode(questions: list[tuple[str, int]]) -> Questions:
    tokens = np.array([[ALPHABET.index(character) for character in text] for text, _ in questions])
    return Questions(tokens[:, :PROMPT_LENGTH], tokens[:, PROMPT_LENGTH:], np.array([kind for _, kind in questions]))
