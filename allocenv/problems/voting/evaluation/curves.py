"""Curves of accuracy against tokens, and the tokens that a method needs for a given accuracy.

Each recording is one batch, and every method gets the same K budgets for it. Some methods have no budget, but a setting
that decides when they stop. They get the mix of two neighbouring settings that meets the budget on average.
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.voting.instances.samples import Recording, as_one_batch
from allocenv.problems.voting.selection import Selection
from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.solvers.gittins import gittins
from allocenv.problems.voting.solvers.replay import BudgetSweep
from allocenv.problems.voting.solvers.rules import Rule

SAMPLES_PER_QUESTION = 40  # at most, as in the papers on ESC and Adaptive-Consistency
QUESTIONS_PER_RECORDING = 3000  # a small recording is shuffled repeatedly, so that each has about the same noise

#: In mean samples per question.
BUDGETS = (1, 1.25, 1.5, 1.75, 2, 2.5, 3, 3.5, 4, 4.5, 5, 6, 7, 8, 10, 12, 16, 24)
TARGET_BUDGET = 8  # methods are compared at the accuracy that self-consistency has with this budget
NO_BUDGET = (1e6,)

SAMPLE_COUNTS = (1, 2, 3, 4, 5, 6, 7, 8, 10, 12, 16, 24)
ESC_WINDOWS = (1, 2, 3, 4, 5, 6, 8, 10, 20)
CONFIDENCES = (0.7, 0.8, 0.85, 0.9, 0.95, 0.98, 0.99, 0.999, 0.9999)


class VotingMethod(NamedTuple):
    """A way to allocate samples and select answers."""

    rules: Sequence[Rule]  # one that runs until the budget is spent, or several that stop, in ascending order of cost
    selection: str
    description: str = ""


class Points(NamedTuple):
    """The results of each of Q questions with each of K budgets, averaged over the orders of the samples."""

    accuracy: Array  # [K, Q]
    tokens: Array  # [K, Q]  counted in mean samples


class Curve(NamedTuple):
    """The mean results with each of K budgets."""

    accuracy: Array  # [K]
    tokens: Array  # [K]  in mean samples per question

    def tokens_for(self, accuracy: float) -> float:
        """Return the tokens at which the curve first reaches an accuracy, or infinity. It is linear in log tokens."""
        reaching = np.flatnonzero(self.accuracy >= accuracy)
        if len(reaching) == 0:
            return np.inf

        segment = slice(max(reaching[0] - 1, 0), reaching[0] + 1)
        return float(np.exp(np.interp(accuracy, self.accuracy[segment], np.log(self.tokens[segment]))))

    def token_ratio(self, baseline: Curve) -> float:
        """Return the tokens needed for the baseline's accuracy at `TARGET_BUDGET`, as a fraction of the baseline's."""
        target = BUDGETS.index(TARGET_BUDGET)
        return self.tokens_for(baseline.accuracy[target]) / float(baseline.tokens[target])


def adaptive_consistency_rules(max_samples: int) -> list[Rule]:
    """Return Adaptive-Consistency with a limit per question, for each of `CONFIDENCES`."""
    limited_rule = partial(rules.adaptive_consistency, max_samples=max_samples)
    return [partial(limited_rule, confidence=confidence) for confidence in CONFIDENCES]


_EQUAL_SAMPLES = [partial(rules.self_consistency, n_samples=count) for count in SAMPLE_COUNTS]
_ESC = [partial(rules.esc, window=window) for window in ESC_WINDOWS]

METHODS = {
    "self_consistency": VotingMethod(_EQUAL_SAMPLES, "majority", "equally many samples, and a majority vote"),
    "weighted_vote": VotingMethod(_EQUAL_SAMPLES, "weighted", "equally many samples; shorter ones count more"),
    "best_of_n": VotingMethod(_EQUAL_SAMPLES, "best_of_n", "equally many samples; the best score wins"),
    "best_of_majority": VotingMethod(
        _EQUAL_SAMPLES, "best_of_majority", "the best mean score among the frequent answers"
    ),
    "esc": VotingMethod(_ESC, "majority", "stops at a window of equal answers"),
    "adaptive_consistency": VotingMethod(adaptive_consistency_rules(40), "majority", "stops once the leader is clear"),
    "adaptive_consistency_12": VotingMethod(
        adaptive_consistency_rules(12), "majority", "the same, with 12 samples at most"
    ),
    "ttspm": VotingMethod([rules.ttspm], "majority", "follows TTSPM's marginal gain"),
    "ttspm_weighted": VotingMethod([rules.ttspm], "weighted", "the same, with a weighted vote"),
    "index": VotingMethod([rules.index], "weighted", "prefers close votes, few samples and short samples"),
    "index_majority": VotingMethod([rules.index], "majority", "the same, with a majority vote"),
    "gittins": VotingMethod([gittins], "weighted", "follows the Gittins index of synthetic questions"),
}


def shuffled_replay(recording: Recording, selection: Selection, rng: np.random.Generator) -> BudgetSweep:
    """Return a replay of all the recording's questions as one batch, in several orders of their samples."""
    instance = as_one_batch(recording)
    n_orders = max(1, QUESTIONS_PER_RECORDING // len(recording.question_keys))
    instances = [
        instance._replace(samples=recording.samples.shuffled(rng, SAMPLES_PER_QUESTION)) for _ in range(n_orders)
    ]
    return BudgetSweep(instances, selection)


def play_method(replay: BudgetSweep, method: VotingMethod) -> Points:
    """Return the results of a method. The replay must use the method's selection."""
    if len(method.rules) == 1:
        result = replay.play(method.rules[0], BUDGETS)
        return Points(result.solved.mean(axis=0), result.tokens.mean(axis=0))

    results = [replay.play(rule, NO_BUDGET) for rule in method.rules]
    accuracy = np.concatenate([result.solved.mean(axis=0) for result in results])
    tokens = np.concatenate([result.tokens.mean(axis=0) for result in results])

    costs = np.maximum.accumulate(tokens.mean(axis=1))
    shares = np.column_stack([np.interp(BUDGETS, costs, setting) for setting in np.eye(len(costs))])  # [K, settings]
    return Points(shares @ accuracy, shares @ tokens)


def mean_curve(datasets: Sequence[str], points: Sequence[Points], questions: Sequence[LongArray] = ()) -> Curve:
    """Return the mean over recordings, in which each data set weighs the same.

    Args:
        datasets: the data set of each recording.
        points: the results on each recording.
        questions: for a bootstrap, the questions that count in each recording; by default, all.
    """
    means_by_dataset = defaultdict(list)
    for position, (dataset, recording_points) in enumerate(zip(datasets, points, strict=True)):
        counted = questions[position] if questions else slice(None)
        means_by_dataset[dataset].append([values[:, counted].mean(axis=1) for values in recording_points])

    accuracy, tokens = np.mean([np.mean(means, axis=0) for means in means_by_dataset.values()], axis=0)
    return Curve(accuracy, tokens)
