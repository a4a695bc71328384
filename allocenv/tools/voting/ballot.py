"""The samples of a live run so far, with the priorities and the answers that follow from them."""

from collections.abc import Sequence

import numpy as np

from allocenv.problems.voting.instances.samples import Samples, from_lists
from allocenv.problems.voting.selection import NO_SAMPLE, Selection, submission_history
from allocenv.problems.voting.solvers.rules import FIRST, STOP, Rule
from allocenv.problems.voting.tally import tally_after, tally_history
from allocenv.tools.voting.sampling import Question, Sample

# The length of a mean sample is not known in advance. It would shift the priorities of all questions equally.
MEAN_TOKENS = 1.0


class Ballot:
    """The samples of Q questions.

    Args:
        questions: the questions.
        rule: the rule that gives each question its priority.
        max_samples: the limit per question.

    Attributes:
        samples: the samples of each question.
        priorities: each question's priority, [Q]; `STOP` if it needs no more samples.
        spent: the tokens of all samples.
    """

    def __init__(self, questions: Sequence[Question], rule: Rule, max_samples: int) -> None:
        self.questions = questions
        self.rule = rule
        self.max_samples = max_samples

        self.samples: list[list[Sample]] = [[] for _ in questions]
        self.priorities = np.full(len(questions), FIRST)
        self.spent = 0

    def add(self, question: int, new_samples: Sequence[Sample]) -> None:
        """Record at least one sample for the question with this index."""
        self.samples[question].extend(new_samples)
        self.spent += sum(sample.tokens for sample in new_samples)

        if len(self.samples[question]) >= self.max_samples:
            self.priorities[question] = STOP
        else:
            arrays = self._arrays(question)
            tally = tally_after(tally_history(arrays, MEAN_TOKENS), arrays.n_samples)
            (self.priorities[question],) = self.rule(tally)

    def answer(self, question: int) -> str | None:
        """Return the winner of the question's weighted vote, or None if no sample has an answer."""
        if not self.samples[question]:
            return None

        best_sample = submission_history(self._arrays(question), Selection("weighted")).best_sample[0, -1]
        return None if best_sample == NO_SAMPLE else self.samples[question][best_sample].answer

    def _arrays(self, question: int) -> Samples:
        samples = self.samples[question]
        return from_lists([[sample.answer for sample in samples]], [[sample.tokens for sample in samples]])
