"""Samples of a language model, and the instances that are drawn from them.

Axes: Q questions and M samples per question. A question with fewer than M samples is padded with zeros.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.arrays import copy_padded
from allocenv.jit import by_address

NO_ANSWER = -1  # the answer of a sample that was cut off, or from which no answer could be extracted
SYNTHETIC = "synthetic"  # the name of the generator as a source of samples

#: Published samples, by their names in `allocenv data get`.
PUBLISHED_FILES = {"boinf": "test_time/samples.csv.xz", "math": "reasoning/math100_best_of_8.csv.xz"}


@by_address
class Samples(NamedTuple):
    """The samples of Q questions, in the order in which they are drawn."""

    answers: IntArray  # [Q, M]  equal answers to a question share a number; or NO_ANSWER
    tokens: IntArray  # [Q, M]  generated tokens, at least 1
    correct: BoolArray  # [Q, M]
    scores: FloatArray  # [Q, M]  a reward model's score; 0 if there is none
    n_samples: IntArray  # [Q]

    @property
    def mean_tokens(self) -> float:
        """The tokens of a mean sample, where all questions weigh the same. Budgets and prices use it as their unit."""
        return float(np.mean(self.tokens.sum(axis=1) / self.n_samples))

    def select(self, questions: LongArray) -> Samples:
        """Return the samples of these questions."""
        return Samples._make(array[questions] for array in self)

    def shuffled(self, rng: np.random.Generator, max_samples: int) -> Samples:
        """Return at most `max_samples` samples of each question, drawn without replacement."""
        positions = np.arange(self.answers.shape[1])
        sort_keys = rng.random(self.answers.shape)
        sort_keys[positions >= self.n_samples[:, None]] = np.inf  # padding stays at the end

        order = np.argsort(sort_keys, axis=1)[:, :max_samples]
        return Samples(
            answers=np.take_along_axis(self.answers, order, axis=1),
            tokens=np.take_along_axis(self.tokens, order, axis=1),
            correct=np.take_along_axis(self.correct, order, axis=1),
            scores=np.take_along_axis(self.scores, order, axis=1),
            n_samples=np.minimum(self.n_samples, max_samples),
        )

    def drawn_anew(self, rng: np.random.Generator, n_kept: IntArray) -> Samples:
        """Return other samples after each question's first `n_kept` [Q]: random ones of its own, with other lengths."""
        positions = np.arange(self.answers.shape[1])
        is_new = (positions >= n_kept[:, None]) & (positions < self.n_samples[:, None])
        templates = np.where(is_new, rng.integers(self.n_samples[:, None], size=is_new.shape), positions)

        tokens = np.take_along_axis(self.tokens, templates, axis=1)
        return self._replace(
            answers=np.take_along_axis(self.answers, templates, axis=1),
            tokens=np.where(is_new, np.ceil(tokens * rng.uniform(0.5, 1.5, is_new.shape)), tokens).astype(np.int32),
            correct=np.take_along_axis(self.correct, templates, axis=1),
            scores=np.take_along_axis(self.scores, templates, axis=1),
        )


class Recording(NamedTuple):
    """All recorded samples of one model on one data set."""

    dataset: str
    model: str
    samples: Samples
    question_keys: LongArray  # [Q]  a question has the same key in the recordings of all models
    has_scores: bool
    has_labels: bool  # otherwise the majority answer of all of a question's samples counts as correct

    def select(self, questions: LongArray) -> Recording:
        """Return the recording of these questions."""
        return self._replace(samples=self.samples.select(questions), question_keys=self.question_keys[questions])


class Questions(NamedTuple):
    """An instance: a batch of questions, the samples that they would get, and the token budget."""

    samples: Samples
    question_keys: LongArray  # [Q]  as in `Recording`
    budget: int  # tokens
    mean_tokens: float  # the tokens of a mean sample


def draw_questions(
    recording: Recording, rng: np.random.Generator, n_questions: int, max_samples: int, samples_per_question: float
) -> Questions:
    """Return an instance of at most `n_questions` random questions, with their samples in a random order.

    The budget is worth `samples_per_question` mean samples for each question.
    """
    chosen = recording.select(rng.permutation(len(recording.question_keys))[:n_questions])
    n_chosen = len(chosen.question_keys)
    mean_tokens = chosen.samples.mean_tokens

    return Questions(
        samples=chosen.samples.shuffled(rng, max_samples),
        question_keys=chosen.question_keys,
        budget=max(1, round(samples_per_question * n_chosen * mean_tokens)),
        mean_tokens=mean_tokens,
    )


def from_lists(answers: Sequence[Sequence[str | None]], tokens: Sequence[Sequence[int]]) -> Samples:
    """Return unlabelled, unscored samples, given each question's answers (None for no answer) and tokens."""
    numbered_answers = []
    for question_answers in answers:
        numbers: dict[str | None, int] = {None: NO_ANSWER}
        numbered_answers.append(np.array([numbers.setdefault(answer, len(numbers)) for answer in question_answers]))

    answer_array = stack_padded(numbered_answers).astype(np.int32)
    return Samples(
        answers=answer_array,
        tokens=stack_padded([np.array(lengths, np.int32) for lengths in tokens]),
        correct=np.zeros(answer_array.shape, np.bool_),
        scores=np.zeros(answer_array.shape, np.float32),
        n_samples=np.array([len(lengths) for lengths in tokens], np.int32),
    )


def as_one_batch(recording: Recording) -> Questions:
    """Return an instance of all the recording's questions and samples, with a budget for all of them."""
    samples = recording.samples
    return Questions(samples, recording.question_keys, int(samples.tokens.sum()), samples.mean_tokens)


def stack_padded(arrays: Sequence[Array]) -> Array:
    """Stack arrays along a new first axis, and pad the smaller ones with zeros."""
    shape = np.max([array.shape for array in arrays], axis=0)
    stacked = np.empty((len(arrays), *shape), arrays[0].dtype)
    for target, array in zip(stacked, arrays, strict=True):
        copy_padded(target, array)
    return stacked
