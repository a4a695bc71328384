"""Small voting instances, written by hand or drawn by Hypothesis."""

import numpy as np
from hypothesis import strategies as st

from allocenv.problems.voting.instances.samples import Questions, from_lists, stack_padded

CORRECT_ANSWER = "a"
NO_ANSWER_MARK = "-"


def make_instance(answers, budget, tokens=None, scores=None):
    """Return an instance from one string per question, with a letter per sample: `a` is correct, and `-` no answer."""
    tokens = tokens or [[10] * len(letters) for letters in answers]
    samples = from_lists(
        [[None if letter == NO_ANSWER_MARK else letter for letter in each] for each in answers], tokens
    )

    correct = stack_padded([np.array([letter == CORRECT_ANSWER for letter in letters]) for letters in answers])
    samples = samples._replace(correct=correct)
    if scores is not None:
        samples = samples._replace(scores=stack_padded([np.array(each, np.float32) for each in scores]))

    n_questions = len(answers)
    return Questions(samples, np.arange(n_questions), budget, samples.mean_tokens)


@st.composite
def instances(draw, max_questions=4, max_samples=9):
    """Draw an instance with few distinct lengths and scores, so that ties are common."""
    answers = draw(st.lists(st.text("aabc-", min_size=1, max_size=max_samples), min_size=1, max_size=max_questions))

    def for_each_sample(values):
        return [[draw(st.sampled_from(values)) for _ in letters] for letters in answers]

    budget = draw(st.integers(1, 6 * max_questions * max_samples))
    return make_instance(answers, budget, for_each_sample([1, 4, 16]), for_each_sample([-1.0, -0.5, 0.0, 2.0]))
