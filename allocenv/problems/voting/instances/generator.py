"""Synthetic samples that resemble those of reasoning models.

The constants are rounded from summary statistics of the samples of Best-of-Infinity (arXiv 2509.21091). Those have no
scores, so the reward model is an assumption.

A model has a *usual* answer to each question, and gives it the more often, the easier it finds the question. That
answer is correct, unless the question is misleading: then the commonest of the other answers is.
"""

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray
from allocenv.problems.voting.instances.samples import NO_ANSWER, Recording, Samples

USUAL_ANSWER = 0
COMMONEST_OTHER_ANSWER = 1

# Ranges from which each recording draws one value.
ABILITY_RANGE = (0.5, 6.0)  # the mean logit of the usual answer
MISLEADING_RANGE = (0.0, 0.4)  # the share of misleading questions among the hardest
OTHER_AGREEMENT_RANGE = (0.3, 0.8)  # the mean share of the commonest among a question's other answers
OTHER_LOG_LENGTH_RANGE = (0.0, 0.3)  # how much longer their samples are
UNANSWERED_RANGE = (0.0, 0.2)  # the share of those samples from which no answer can be extracted
QUESTION_SPREAD_RANGE = (0.25, 0.7)  # the standard deviation of log lengths, between equally hard questions
SAMPLE_SPREAD_RANGE = (0.17, 0.42)  # the same between the samples of the median question
TOKEN_LIMIT_RANGE = (2.0, 12.0)  # in mean samples, log-uniform; a longer sample is cut off, and has no answer

DIFFICULTY_STD = 3.3  # of the logits
MISLEADING_LOGIT = 2.0  # the midpoint and the width of the logistic curve by which easier questions mislead less
AGREEMENT_CONCENTRATION = 3.0  # of the Beta distribution over questions
MIN_AGREEMENT = 0.05

MEDIAN_TOKENS = 5000  # at a logit of 0
LOG_LENGTH_PER_LOGIT = -0.2  # easier questions are shorter
LONGEST_LOGIT = -1.0  # hopeless questions take no longer than hard ones
ANSWER_LOG_LENGTH_STD = 0.25  # of the difference between a question's other and usual samples
LOG_SAMPLE_SPREAD_STD = 0.35  # between questions

# A correct sample scores 1 more than a wrong one, plus noise of which a part is common to a question's wrong samples.
ANSWER_SCORE_STD = 0.7
SAMPLE_SCORE_STD = 0.7


def generate_recording(rng: np.random.Generator, n_questions: int, n_samples: int) -> Recording:
    """Return `n_samples` samples of a random model on each of `n_questions` new questions."""
    logits = rng.normal(rng.uniform(*ABILITY_RANGE), DIFFICULTY_STD, (n_questions, 1))
    is_usual = rng.random((n_questions, n_samples)) < 1.0 / (1.0 + np.exp(-logits))
    answers = np.where(is_usual, USUAL_ANSWER, _other_answers(rng, n_questions, n_samples))

    tokens = _lengths(rng, logits, is_usual)
    token_limit = np.ceil(tokens.mean() * np.exp(rng.uniform(*np.log(TOKEN_LIMIT_RANGE))))
    answers[tokens > token_limit] = NO_ANSWER

    misleading_rate = rng.uniform(*MISLEADING_RANGE) / (1.0 + np.exp(logits / MISLEADING_LOGIT - 1.0))
    is_misleading = rng.random(logits.shape) < misleading_rate
    correct = answers == np.where(is_misleading, COMMONEST_OTHER_ANSWER, USUAL_ANSWER)

    samples = Samples(
        answers=answers.astype(np.int32),
        tokens=np.minimum(tokens, token_limit).astype(np.int32),
        correct=correct,
        scores=_reward_model_scores(rng, correct),
        n_samples=np.full(n_questions, n_samples, np.int32),
    )
    question_keys = rng.integers(np.iinfo(np.int64).max, size=n_questions)
    return Recording("synthetic", "synthetic", samples, question_keys, has_scores=True, has_labels=True)


def _other_answers(rng: np.random.Generator, n_questions: int, n_samples: int) -> Array:
    """Return each sample's answer if it is not the usual one, [Q, M]. Their frequencies fall geometrically."""
    mean_agreement = rng.uniform(*OTHER_AGREEMENT_RANGE)
    alpha = AGREEMENT_CONCENTRATION * mean_agreement
    agreement = rng.beta(alpha, AGREEMENT_CONCENTRATION - alpha, (n_questions, 1))

    answers = rng.geometric(np.maximum(agreement, MIN_AGREEMENT), (n_questions, n_samples))
    is_unanswered = rng.random(answers.shape) < rng.uniform(*UNANSWERED_RANGE)
    return np.where(is_unanswered, NO_ANSWER, answers)


def _reward_model_scores(rng: np.random.Generator, correct: BoolArray) -> FloatArray:
    """Return the score of each sample, [Q, M]."""
    wrong_score = rng.normal(-1.0, ANSWER_SCORE_STD, (len(correct), 1))
    scores = ~correct * wrong_score + rng.normal(0.0, SAMPLE_SCORE_STD, correct.shape)
    return scores.astype(np.float32)


def _lengths(rng: np.random.Generator, logits: Array, is_usual: BoolArray) -> Array:
    """Return the tokens that each sample would take without a limit, [Q, M], given each question's logit, [Q, 1]."""
    difficulty_term = LOG_LENGTH_PER_LOGIT * np.maximum(logits, LONGEST_LOGIT)
    question_term = rng.normal(difficulty_term, rng.uniform(*QUESTION_SPREAD_RANGE))
    other_term = rng.normal(rng.uniform(*OTHER_LOG_LENGTH_RANGE), ANSWER_LOG_LENGTH_STD, logits.shape)

    spread = rng.uniform(*SAMPLE_SPREAD_RANGE) * rng.lognormal(0.0, LOG_SAMPLE_SPREAD_STD, logits.shape)
    log_lengths = rng.normal(question_term + ~is_usual * other_term, spread)

    tokens: Array = np.ceil(MEDIAN_TOKENS * np.exp(log_lengths))
    return tokens
