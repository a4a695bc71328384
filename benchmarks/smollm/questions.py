"""Six kinds of arithmetic questions whose answers have two digits."""

from typing import NamedTuple

import numpy as np

from allocenv.core import LongArray

QUESTIONS_PER_KIND = 320

#: Each kind makes a text and its answer of two numbers with two digits, a and b, and two with one, d and e.
KINDS = {
    "add_digit": lambda a, b, d, e: (f"{a} + {d} = ", a + d),
    "add": lambda a, b, d, e: (f"{a} + {b} = ", a + b),
    "subtract": lambda a, b, d, e: (f"{a} - {b} = ", a - b),
    "sequence": lambda a, b, d, e: (f"{a}, {a + d}, {a + 2 * d}, ", a + 3 * d),
    "larger": lambda a, b, d, e: (f"max({a}, {b}) = ", max(a, b)),
    "multiply_add": lambda a, b, d, e: (f"{d} * {e} + {a % 10} = ", d * e + a % 10),
}


class Questions(NamedTuple):
    """Q distinct questions, equally many of each kind and ordered by kind."""

    prompts: list[str]
    answers: LongArray  # [Q, 2]  the digits
    kinds: LongArray  # [Q]  indices into KINDS


def make_questions(n_per_kind: int = QUESTIONS_PER_KIND) -> Questions:
    """Return the questions of all runs."""
    rng = np.random.default_rng(0)
    answers: dict[str, tuple[int, int]] = {}

    for n_kinds, make_question in enumerate(KINDS.values(), start=1):
        while len(answers) < n_kinds * n_per_kind:
            text, answer = make_question(*rng.integers(10, 100, 2).tolist(), *rng.integers(2, 10, 2).tolist())
            if 10 <= answer <= 99:
                # Without a token before the question, the model gets almost nothing right.
                answers[f"\n{text}"] = divmod(answer, 10)

    return Questions(list(answers), np.array(list(answers.values())), np.repeat(np.arange(len(KINDS)), n_per_kind))


def split(questions: Questions, seed: int) -> tuple[LongArray, LongArray]:
    """Return the indices of a random half of each kind to train on, and those of the other half."""
    rng = np.random.default_rng(seed).spawn(1)[0]  # independent of the samplers, which have the same seed
    by_kind = np.arange(len(questions.prompts)).reshape(len(KINDS), -1)
    training, held_out = np.split(rng.permuted(by_kind, axis=1), 2, axis=1)
    return training.ravel(), held_out.ravel()
