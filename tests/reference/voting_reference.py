"""Voting with lists and counters. Every statistic is computed from scratch."""

import math
import statistics
from collections import Counter
from itertools import takewhile
from typing import NamedTuple

from scipy.special import betainc

from allocenv.problems.voting.instances.samples import NO_ANSWER, Questions
from allocenv.problems.voting.selection import Selection


class Sample(NamedTuple):
    answer: int
    tokens: int
    correct: bool
    score: float


def tally(samples: list[Sample], mean_tokens: float) -> dict[str, float]:
    """Return the fields of `Tally` for at least one sample."""
    answers = [sample.answer for sample in samples]
    votes = Counter(answer for answer in answers if answer != NO_ANSWER)
    leader_votes, runner_up_votes, *_ = [*sorted(votes.values(), reverse=True), 0, 0]
    streak = takewhile(lambda answer: answer == answers[-1] != NO_ANSWER, reversed(answers))

    own_mean = statistics.fmean(sample.tokens for sample in samples)
    weights = [sum(math.sqrt(own_mean / each.tokens) for each in samples if each.answer == answer) for answer in votes]
    leader_weight, runner_up_weight, *_ = [*sorted(weights, reverse=True), 0, 0]

    return {
        "n_samples": len(samples),
        "leader_votes": leader_votes,
        "runner_up_votes": runner_up_votes,
        "n_distinct": len(votes),
        "n_unanswered": answers.count(NO_ANSWER),
        "streak": len(list(streak)),
        "log_upset": math.log(betainc(leader_votes + 1, runner_up_votes + 1, 0.5)),
        "log_length": math.log(own_mean / mean_tokens),
        "length_spread": statistics.pstdev(math.log(sample.tokens) for sample in samples),
        "margin": leader_weight - runner_up_weight,
    }


def submitted(samples: list[Sample], selection: Selection) -> list[int]:
    """Return the submitted answers, best first."""
    groups: dict[int, list[Sample]] = {}
    for sample in samples:
        if sample.answer != NO_ANSWER:
            groups.setdefault(sample.answer, []).append(sample)

    if selection.method == "best_of_majority":
        groups = {
            answer: group for answer, group in groups.items() if len(group) / len(samples) >= selection.min_frequency
        }

    merit = {
        "majority": len,
        "weighted": lambda group: sum(1 / math.sqrt(sample.tokens) for sample in group),
        "best_of_n": lambda group: max(sample.score for sample in group),
        "best_of_majority": lambda group: sum(sample.score for sample in group) / len(group),
    }[selection.method]
    return sorted(groups, key=lambda answer: -merit(groups[answer]))[: selection.pass_at]


class Episode:
    """One episode from the start of an instance."""

    def __init__(self, instance: Questions, selection: Selection, price: float) -> None:
        self.instance = instance
        self.selection = selection
        self.price = price

        *columns, n_samples = (array.tolist() for array in instance.samples)
        self.undrawn = [
            list(map(Sample, *rows, strict=True))[:count] for *rows, count in zip(*columns, n_samples, strict=True)
        ]
        self.drawn: list[list[Sample]] = [[] for _ in self.undrawn]
        self.spent = 0
        self.stopped = False

    def open_questions(self) -> list[int]:
        if self.stopped or self.spent == self.instance.budget:
            return []
        return [question for question, samples in enumerate(self.undrawn) if samples]

    def legal_questions(self, first_round: bool) -> list[int]:
        unasked = [question for question in self.open_questions() if not self.drawn[question]]
        return unasked if first_round and unasked else self.open_questions()

    def draw(self, question: int) -> None:
        self.spent += self.undrawn[question][0].tokens
        if self.spent > self.instance.budget:
            self.spent = self.instance.budget
        else:
            self.drawn[question].append(self.undrawn[question].pop(0))

    def is_solved(self, samples: list[Sample]) -> bool:
        answers = submitted(samples, self.selection)
        return any(sample.correct and sample.answer in answers for sample in samples)

    def cost(self) -> float:
        n_wrong = sum(not self.is_solved(samples) for samples in self.drawn)
        return (n_wrong + self.price * self.spent / self.instance.mean_tokens) / len(self.drawn)

    def gain(self, question: int) -> float:
        """Return the reward `gain` for the next sample of an open question."""
        drawn = self.drawn[question]
        if not drawn:
            return 0.2

        further = []
        for sample in self.undrawn[question][:8]:
            further.append(sample)
            if tally(drawn + further, 1.0)["log_upset"] < tally(drawn, 1.0)["log_upset"] - 1e-9:
                break

        tokens = statistics.fmean(sample.tokens for sample in drawn + self.undrawn[question])
        change = self.is_solved(drawn + further) - self.is_solved(drawn)
        return change * self.instance.mean_tokens / tokens - self.price * len(further)
