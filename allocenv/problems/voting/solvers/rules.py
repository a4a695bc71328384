"""Rules that choose the question for the next sample.

A rule maps each question's tally to a priority, and the question with the highest priority is sampled next. `STOP`
means that a question needs no more samples. A priority depends on no other question, so the same function serves
in the environment, in the fast replay of recorded samples, and with a live model.

Rules with a `price` estimate the log of a sample's gain, and stop once that is below the log of the price.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.problems.voting.tally import Tally

type Rule = Callable[[Tally], Array]

FIRST = np.inf  # the priority of a question without samples
STOP = -np.inf


class IndexWeights(NamedTuple):
    """The weights of `index`. The offset turns their sum into the log of a gain, for stopping at a price."""

    upset: float
    samples: float
    length: float
    offset: float


#: For `allocenv vote` and its curves, which have no price. They were tuned for accuracy on recorded samples.
VOTE_WEIGHTS = IndexWeights(upset=1.0, samples=0.45, length=0.17, offset=-3.0)
#: For the environment's objective, with its price. They were fitted to synthetic samples alone.
ENVIRONMENT_WEIGHTS = IndexWeights(upset=1.46, samples=0.84, length=0.4, offset=-1.54)


def self_consistency(tally: Tally, n_samples: float = np.inf) -> Array:
    """Give every question `n_samples` samples, in turns.

    Source: Wang et al., "Self-Consistency Improves Chain of Thought Reasoning" (arXiv 2203.11171).
    """
    return _in_turns(tally, is_finished=tally.n_samples >= n_samples)


def esc(tally: Tally, window: int = 5) -> Array:
    """Sample in windows, and stop at the first window whose answers are all the same.

    The paper submits that window's answer. Here all samples vote, as for the other rules.

    Source: Li et al., "Escape Sky-high Cost: Early-stopping Self-Consistency" (arXiv 2401.10480).
    """
    return _in_turns(tally, is_finished=(tally.n_samples % window == 0) & (tally.streak >= window))


def adaptive_consistency(tally: Tally, confidence: float = 0.95, max_samples: float = np.inf) -> Array:
    """Stop once the leading answer is more frequent than the runner-up with this posterior probability.

    Source: Aggarwal et al., "Let's Sample Step by Step" (arXiv 2305.11860), the Beta stopping criterion.
    """
    is_confident = tally.log_upset <= np.log1p(-confidence)
    return _in_turns(tally, is_finished=is_confident | (tally.n_samples >= max_samples))


def ttspm(tally: Tally, price: float = 0.0) -> Array:
    """Sample the question with the largest marginal gain in TTSPM, until each has reached its saturation point.

    The paper measures a question's success rate p on labelled samples. Without labels, we estimate it by the share of
    the leading answer, smoothed by Laplace's rule. The policy `oracle_ttspm` uses the true rate.
    """
    success_rate = (tally.leader_votes + 1) / (tally.n_samples + 2)
    return by_gain(tally, ttspm_log_gain(success_rate, tally.n_samples), price)


def ttspm_log_gain(success_rate: Array, n_samples: Array) -> Array:
    """Return the log of the marginal gain p (1 - p)^N of one more sample.

    The model is F(N) = F_max (1 - (1 - p)^N), here with F_max = 1. The gain falls below a threshold epsilon, our price,
    at the saturation point N* = ceil(log(epsilon / p) / log(1 - p)).

    Source: Wang et al., "Scaling over Scaling: Exploring Test-Time Scaling Plateau" (arXiv 2505.20522).
    """
    with np.errstate(divide="ignore"):  # a rate of 0 or 1 leaves nothing to gain
        log_gain: Array = np.log(success_rate * (1.0 - success_rate) ** n_samples)
    return log_gain


def index(tally: Tally, price: float = 0.0, weights: IndexWeights = VOTE_WEIGHTS) -> Array:
    """Prefer questions whose vote is close, that have had few samples, and whose samples are short. This is ours.

    The first term is the criterion of Adaptive-Consistency. Alone, it would spend the budget on ties that never break.
    """
    log_samples = np.log(np.maximum(tally.n_samples, 1))
    closeness = weights.offset + weights.upset * tally.log_upset
    log_gain = closeness - weights.samples * log_samples - weights.length * tally.log_length
    return by_gain(tally, log_gain, price)


def by_gain(tally: Tally, log_gain: Array, price: float) -> Array:
    """Return priorities that give each question one sample, and then follow the gain while it is worth the price."""
    return np.where(tally.n_samples == 0, FIRST, stop_below(log_gain, price))


def stop_below(log_gain: Array, price: float) -> Array:
    """Return the log gains, with `STOP` where the gain is below the price."""
    return np.where(log_gain < np.log(price), STOP, log_gain) if price > 0 else log_gain


def _in_turns(tally: Tally, is_finished: Array) -> Array:
    return np.where(is_finished, STOP, -tally.n_samples)
