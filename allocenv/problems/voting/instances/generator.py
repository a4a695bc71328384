"""Synthetic samples that resemble those of reasoning models.

The constants are rounded from summary statistics of the samples of Best-of-Infinity (arXiv 2509.21091). Those have no
scores, so the reward model is an assumption.
"""

import numpy as np

from allocenv.core import Array
from allocenv.problems.voting.samples import NO_ANSWER, Recording, Samples

CORRECT_ANSWER = 0

# Ranges from which each recording draws one value.
ABILITY_RANGE = (0.5, 6.0)  # the mean logit of a question's success rate
WRONG_AGREEMENT_RANGE = (0.3, 0.8)  # the mean share of a question's wrong samples that give its commonest wrong answer
WRONG_LOG_LENGTH_RANGE = (0.0, 0.3)  # how much longer wrong samples are than correct ones
UNANSWERED_RANGE = (0.0, 0.2)  # the share of wrong samples that have no answer

DIFFICULTY_STD = 3.3  # of the logits
AGREEMENT_CONCENTRATION = 3.0  # of the Beta distribution over questions
MIN_AGREEMENT = 0.05

MEDIAN_TOKENS = 5000
LOG_LENGTH_PER_LOGIT = 0.14  # harder questions take longer
QUESTION_LOG_LENGTH_STD = 0.6
ANSWER_LOG_LENGTH_STD = 0.25  # of the difference between a question's wrong and correct samples
SAMPLE_LOG_LENGTH_STD = 0.3

# A correct sample scores 1 more than a wrong one, plus noise of which a part is common to a question's wrong samples.
ANSWER_SCORE_STD = 0.7
SAMPLE_SCORE_STD = 0.7


def generate_recording(rng: np.random.Generator, n_questions: int, n_samples: int) -> Recording:
    """Return `n_samples` samples of a random model on each of `n_questions` new questions."""
    difficulty = rng.normal(0.0, DIFFICULTY_STD, (n_questions, 1))
    success_rate = 1.0 / (1.0 + np.exp(difficulty - rng.uniform(*ABILITY_RANGE)))
    correct = rng.random((n_questions, n_samples)) < success_rate

    answers = np.where(correct, CORRECT_ANSWER, _wrong_answers(rng, n_questions, n_samples))
    wrong_score = rng.normal(-1.0, ANSWER_SCORE_STD, (n_questions, 1))
    scores = ~correct * wrong_score + rng.normal(0.0, SAMPLE_SCORE_STD, correct.shape)

    samples = Samples(
        answers=answers.astype(np.int32),
        tokens=_lengths(rng, difficulty, correct).astype(np.int32),
        correct=correct,
        scores=scores.astype(np.float32),
        n_samples=np.full(n_questions, n_samples, np.int32),
    )
    question_keys = rng.integers(np.iinfo(np.int64).max, size=n_questions)
    return Recording("synthetic", "synthetic", samples, question_keys, has_scores=True, has_labels=True)


def _wrong_answers(rng: np.random.Generator, n_questions: int, n_samples: int) -> Array:
    """Return the answer that each sample gives if it is wrong, [Q, M]. Their frequencies fall geometrically."""
    mean_agreement = rng.uniform(*WRONG_AGREEMENT_RANGE)
    alpha = AGREEMENT_CONCENTRATION * mean_agreement
    agreement = rng.beta(alpha, AGREEMENT_CONCENTRATION - alpha, (n_questions, 1))

    answers = rng.geometric(np.maximum(agreement, MIN_AGREEMENT), (n_questions, n_samples))
    is_unanswered = rng.random(answers.shape) < rng.uniform(*UNANSWERED_RANGE)
    return np.where(is_unanswered, NO_ANSWER, answers)


def _lengths(rng: np.random.Generator, difficulty: Array, correct: Array) -> Array:
    """Return the tokens of each sample, [Q, M], given each question's difficulty, [Q, 1]."""
    question_term = rng.normal(LOG_LENGTH_PER_LOGIT * difficulty, QUESTION_LOG_LENGTH_STD)
    wrong_term = rng.normal(rng.uniform(*WRONG_LOG_LENGTH_RANGE), ANSWER_LOG_LENGTH_STD, difficulty.shape)
    log_lengths = rng.normal(question_term + ~correct * wrong_term, SAMPLE_LOG_LENGTH_STD)

    tokens: Array = np.ceil(MEDIAN_TOKENS * np.exp(log_lengths))
    return tokens
