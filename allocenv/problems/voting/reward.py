"""The rewards of voting. The parameter `reward` of `Voting` selects one, and evaluations depend on neither.

    objective: the decrease of the objective, as `model.py` computes it. A sample may change the vote only together with
        later ones, and the price is tiny beside the luck of all those. So PPO does not learn from it when to stop.
    gain: what it is worth to go on with the chosen question, judged by its hidden samples. Each decision then stands
        alone, and an agent can learn with a discount of 0. These rewards do not add up to the objective.

Stopping earns 0 in both.
"""

from allocenv.core import Array, BoolArray, IntArray
from allocenv.jit import kernel

OBJECTIVE = "objective"
GAIN = "gain"
REWARDS = (OBJECTIVE, GAIN)

HORIZON = 8  # samples
FIRST_GAIN = 0.2  # the fixed gain of a question's first sample, which is above the mean gain of later samples


@kernel
def gain(
    solved: BoolArray, log_upset: Array, tokens: IntArray, n_drawn: int, mean_tokens: float, price: float
) -> float:
    """Return the gain of sampling a question until its vote is clearer than now, but at most `HORIZON` times.

    It is the change in whether the question is solved, less the price, both divided by the relative length of the
    question's samples. So where the budget is tight, the cheaper of two equal questions comes first.

    Args:
        solved: whether the submission is correct after each number of samples, [M + 1].
        log_upset: the tally's entry after each number of samples, [M + 1].
        tokens: the tokens of all the question's samples, without padding.
        n_drawn: the samples so far. At least one more is left.
        mean_tokens: the tokens of a mean sample.
        price: the cost of a mean sample.
    """
    if n_drawn == 0:
        return FIRST_GAIN

    n_later = n_drawn + 1
    while n_later < min(n_drawn + HORIZON, len(tokens)) and log_upset[n_later] >= log_upset[n_drawn]:
        n_later += 1

    change = int(solved[n_later]) - int(solved[n_drawn])
    relative_length = tokens.mean() / mean_tokens
    return float(change / relative_length - price * (n_later - n_drawn))
