"""The Gittins index: a principled way to spend the budget on synthetic samples without knowing the future.

Questions share nothing but the budget. If tokens had a fixed price instead, each question could decide alone when to
stop. Its index is the highest price at which it would still take a sample, counting the later samples that this one
may make worthwhile. Sampling the question with the highest index is then nearly optimal.

`python -m benchmarks.tuning.gittins` computes the index for synthetic questions, and stores it as a table. That has
one quadratic polynomial for each number of samples and each lead of the most frequent answer.

Source: Gittins, "Bandit Processes and Dynamic Allocation Indices" (1979).
"""

from functools import cache
from itertools import combinations_with_replacement
from pathlib import Path

import numpy as np
from safetensors.numpy import load

from allocenv.core import Array, FloatArray, IntArray
from allocenv.problems.voting.solvers.rules import by_gain
from allocenv.problems.voting.tally import Tally

TABLE_FILE = Path(__file__).with_name("gittins.safetensors")

MAX_LEAD = 5  # votes; larger leads share its polynomial

# Beyond these limits there are too few synthetic questions, and a polynomial would only extrapolate.
LOG_LENGTH_RANGE = (-2.5, 2.0)
MAX_LENGTH_SPREAD = 0.6

N_VARIABLES = 5  # of the polynomials, counting the constant 1
FIRST_FACTORS, SECOND_FACTORS = np.array(list(combinations_with_replacement(range(N_VARIABLES), 2))).T


def gittins(tally: Tally, price: float = 0.0) -> Array:
    """Sample the question with the highest Gittins index, until no index reaches the price.

    It reads only statistics that an agent observes too. The table assumes the weighted vote and one submitted answer.
    It was fitted for prices from 0.002 upwards, so `index` makes better use of a very large budget without a price.
    """
    table = _stored_table()
    row = np.minimum(tally.n_samples, len(table) - 1)  # further samples are valued like the last one of the table

    log_index = np.einsum("...t,...t->...", table[row, capped_lead(tally)], quadratic_terms(tally))
    return by_gain(tally, log_index, price)


def capped_lead(tally: Tally) -> IntArray:
    """Return the votes by which the most frequent answer leads, up to `MAX_LEAD`."""
    lead: IntArray = np.minimum(tally.leader_votes - tally.runner_up_votes, MAX_LEAD)
    return lead


def quadratic_terms(tally: Tally) -> FloatArray:
    """Return the T terms of a polynomial for a tally of any shape [...], as [..., T]. The first is the constant 1."""
    n_samples = np.maximum(tally.n_samples, 1)

    variables = np.ones((*n_samples.shape, N_VARIABLES), np.float32)
    variables[..., 1] = tally.log_length.clip(*LOG_LENGTH_RANGE)
    variables[..., 2] = np.minimum(tally.length_spread, MAX_LENGTH_SPREAD)
    variables[..., 3] = tally.leader_votes / n_samples
    variables[..., 4] = tally.n_unanswered / n_samples

    terms: FloatArray = variables[..., FIRST_FACTORS] * variables[..., SECOND_FACTORS]
    return terms


@cache
def _stored_table() -> FloatArray:
    """Return the coefficients of the log of the index, [samples so far, lead, T]."""
    table: FloatArray = load(TABLE_FILE.read_bytes())["log_index"]
    return table
