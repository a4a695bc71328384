"""Compute the table of voting's solver `gittins` from synthetic training instances.

    python -m benchmarks.tuning.gittins

At a fixed price of tokens, a question is an optimal-stopping problem. We solve it for several prices at once, backwards
from the last sample: a regression estimates the profit of going on, and a question goes on where that is positive
(Longstaff and Schwartz, "Valuing American Options by Simulation", 2001). The index is the price at which this profit is
zero. It takes under a CPU minute and a few GB of memory, and overwrites the table in the package.
"""

from collections.abc import Sequence

import numpy as np
from safetensors.numpy import save

from allocenv.core import Array, FloatArray
from allocenv.problems.voting.instances.samples import Questions
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.selection import Selection, submission_history
from allocenv.problems.voting.solvers.gittins import MAX_LEAD, TABLE_FILE, capped_lead, quadratic_terms
from allocenv.problems.voting.tally import Tally, tally_history
from allocenv.utils.files.io import write_atomically

SEED = 0  # the sets for validation and testing have other seeds
N_INSTANCES = 20_000

PRICES = np.geomspace(0.002, 0.2, 9)  # of a mean sample, where a correct answer is worth 1
INDEX_RANGE = (0.001, 0.4)  # a little beyond the prices

# Ridge penalties. Where data is scarce, they draw the gain of a sample to zero, and the index to its lowest value.
GAIN_PENALTY = 30.0  # gains are mostly luck
INDEX_PENALTY = 1.0


def fit_table(instances: Sequence[Questions]) -> FloatArray:
    """Return the coefficients of the log index, [M, MAX_LEAD + 1, T], given N questions with M samples each."""
    histories = (tally_history(instance.samples, instance.mean_tokens) for instance in instances)
    history = Tally._make(map(np.concatenate, zip(*histories, strict=True)))
    solved = np.concatenate([submission_history(instance.samples, Selection()).solved for instance in instances])
    lengths = np.concatenate([instance.samples.tokens / instance.mean_tokens for instance in instances])
    n_questions, max_samples = lengths.shape

    rows = []
    later_profit = np.zeros((n_questions, len(PRICES)))  # of the samples that each question takes after the next one
    for n_drawn in reversed(range(1, max_samples)):
        gain = solved[:, n_drawn + 1].astype(np.float64) - solved[:, n_drawn]
        profit = gain[:, None] - np.outer(lengths[:, n_drawn], PRICES) + later_profit

        row, goes_on = fit_row(Tally._make(array[:, n_drawn].copy() for array in history), profit)
        later_profit = profit * goes_on
        rows.append(row)

    rows.append(np.zeros_like(rows[0]))  # a question without samples comes first anyway
    return np.array(rows[::-1], np.float32)


def fit_row(tally: Tally, profit: Array) -> tuple[Array, Array]:
    """Fit the index after one number of samples.

    Args:
        tally: the statistics of the questions, [N].
        profit: what each question went on to earn at each of the P prices, if it took another sample, [N, P].

    Returns:
        The coefficients for each lead, [MAX_LEAD + 1, T], and whether each question goes on at each price, [N, P].
    """
    all_terms = quadratic_terms(tally)
    leads = capped_lead(tally)
    lowest_log_index = np.log(INDEX_RANGE[0])

    coefficients = np.zeros((MAX_LEAD + 1, all_terms.shape[1]))
    goes_on = np.zeros(profit.shape, np.bool_)
    for lead in range(MAX_LEAD + 1):
        questions = np.flatnonzero(leads == lead)
        terms = all_terms[questions].astype(np.float64)

        # The next sample is about as long as the earlier ones, so only the rest of the profit needs an estimate.
        cost = np.outer(np.exp(tally.log_length[questions]), PRICES)
        expected_profit = terms @ ridge(terms, profit[questions] + cost, GAIN_PENALTY) - cost
        goes_on[questions] = expected_profit > 0

        log_index = np.log(break_even_price(expected_profit))
        coefficients[lead] = ridge(terms, log_index - lowest_log_index, INDEX_PENALTY)

    coefficients[:, 0] += lowest_log_index
    return coefficients, goes_on


def break_even_price(profit: Array) -> Array:
    """Return the price at which the profit [N, P] falls to zero, [N], on the line through its two nearest prices."""
    upper = np.count_nonzero(profit > 0, axis=1).clip(1, len(PRICES) - 1)
    lower = upper - 1
    questions = np.arange(len(profit))

    fall = np.maximum(profit[questions, lower] - profit[questions, upper], 1e-6)
    price: Array = PRICES[lower] + (PRICES[upper] - PRICES[lower]) * profit[questions, lower] / fall
    return price.clip(*INDEX_RANGE)


def ridge(terms: Array, targets: Array, penalty: float) -> Array:
    """Return the coefficients [T, ...] of a ridge regression of the targets [N, ...] on the terms [N, T]."""
    return np.linalg.solve(terms.T @ terms + penalty * np.eye(terms.shape[1]), terms.T @ targets)


def main() -> None:
    problem = Voting()
    rng = np.random.default_rng(SEED)
    table = fit_table([problem.sample_instance(rng) for _ in range(N_INSTANCES)])

    write_atomically(TABLE_FILE, save({"log_index": table}))
    print(f"Written: {TABLE_FILE}")


if __name__ == "__main__":
    main()
