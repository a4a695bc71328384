"""A forecast of how often a request's pages will be used again, learned by temporal differences.

The next state of a page is its own next use, and the discount depends on the time until then. The requests do not
depend on where pages are, so one value serves every action, and nothing has to be explored.

A page that stays unused loses its value. So the network has an output for each of the time constants of `history.py`,
and `age` turnovers after a request, its pages have sum(exp(output - age / time constant)) uses ahead of them. That is
the form of the access counts from which `heat` decides, so the forecast can take their place.

Axes: T requests and F features. Time is measured in turnovers of the fastest device, as in `history.py`.

Source: Sutton, "Learning to predict by the methods of temporal differences", Machine Learning 1988.
"""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.jit.random import KernelRng, next_bits, uniform
from allocenv.problems.storage.simulator.history import TIME_CONSTANTS, History
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.trace import Requests
from allocenv.problems.storage.solvers.mlp import (
    MLP,
    adam_step,
    backward,
    first_output,
    forward,
    new_network,
    set_constant_output,
)

N_HIDDEN = 10  # as in Harmonia
N_OUTPUTS = len(TIME_CONSTANTS)

INITIAL_USES = 0.5  # what the untrained network expects of every page
MAX_USES = 30.0  # a page that is used this often stays on the fastest device anyway
MIN_LOG_USES = -30.0  # keeps the loss finite

MEMORY_REQUESTS = 20_000  # a batch is drawn from this many of the latest requests

# Half of a batch are pages at the moment of their use, as placement sees them. The others have log-uniform ages.
MIN_AGE = 0.02
MAX_AGE = 20.0


@by_address
class UseForecast(NamedTuple):
    """The network, with the transitions from which it learns."""

    network: MLP
    features: Array  # [T, F]  of each request; they depend on no later one
    next_use: IntArray  # [T]  the next request to each request's middle page, or NEVER if none has come yet
    horizon: float  # the turnovers in which the discount falls to 1 / e
    write_weight: float  # what a later write counts, and all uses after it; a read counts 1


def new_use_forecast(
    requests: Requests, history: History, horizon: float, write_weight: float, rng: np.random.Generator
) -> UseForecast:
    """Return an untrained forecast for a trace."""
    features = _features(requests, history)
    network = new_network(np.array([features.shape[1], N_HIDDEN, N_OUTPUTS]), rng)
    set_constant_output(network, math.log(INITIAL_USES / N_OUTPUTS))

    next_use = np.full(len(features), NEVER, np.int32)
    return UseForecast(network, features, next_use, float(horizon), float(write_weight))


def _features(requests: Requests, history: History) -> Array:
    """Return the features of each request, [T, F], scaled to about -1 to 1."""
    is_first_use = history.previous == NEVER
    interval = np.where(is_first_use, 0.0, history.clock - history.clock[history.previous])

    return np.column_stack(
        [
            np.where(requests.is_write, 1.0, -1.0),
            np.log(requests.n_pages) - 1.0,
            np.where(is_first_use, 1.0, -1.0),
            np.where(is_first_use, 0.0, np.log(interval + 0.01) / 2 + 1.0),
            np.log1p(history.streak) / 2,
            2.0 * history.write_share - 1.0,
            np.log(history.heat[:, 1:]),
        ]
    ).astype(np.float64)


@kernel
def record_uses(requests: Requests, state: State, forecast: UseForecast) -> None:
    """Complete the transitions of the earlier requests whose middle page the next request uses."""
    request = state.next_request[0]
    first_page = requests.first_page[request]

    for page in range(first_page, first_page + requests.n_pages[request]):
        earlier = state.last_access[0, page]
        if earlier != NEVER and page == requests.first_page[earlier] + requests.n_pages[earlier] // 2:
            forecast.next_use[earlier] = request


@kernel
def predict_uses(forecast: UseForecast, request: int, age: float) -> float:
    """Return the discounted uses that a request's pages have ahead of them, if they have been unused for `age`."""
    forward(forecast.network, forecast.features[request])

    n_uses = 0.0
    for index in range(N_OUTPUTS):
        n_uses += predicted_term(forecast, index, age)
    return n_uses


@kernel
def predicted_term(forecast: UseForecast, index: int, age: float) -> float:
    """Return the part of the last `predict_uses` that decays with one of the time constants."""
    log_uses = forecast.network.activations[first_output(forecast.network) + index]
    return math.exp(min(max(log_uses, MIN_LOG_USES), math.log(MAX_USES)) - age / TIME_CONSTANTS[index])


@kernel
def learn_uses(
    requests: Requests,
    history: History,
    forecast: UseForecast,
    now: int,
    learning_rate: float,
    batch_size: int,
    rng: KernelRng,
) -> float:
    """Take one gradient step on requests up to `now`, and return the mean loss before it.

    The loss is the negative log-likelihood of the target under a geometric distribution whose mean is the forecast.
    Unlike a squared error, it does not let a few hot pages drown out the many that are close to being worth a move.
    """
    network = forecast.network
    outputs_begin = first_output(network)

    loss = 0.0
    for _ in range(batch_size):
        request = now - next_bits(rng) % min(now + 1, MEMORY_REQUESTS)
        age = 0.0 if uniform(rng) < 0.5 else MIN_AGE * (MAX_AGE / MIN_AGE) ** uniform(rng)

        next_use = forecast.next_use[request]
        unused_for = history.clock[now if next_use == NEVER else next_use] - history.clock[request]
        if unused_for <= age:  # the page has never been that old
            continue

        target = _value_at_end(requests, forecast, request, unused_for)
        target = min(target * math.exp((age - unused_for) / forecast.horizon), MAX_USES)

        n_uses = predict_uses(forecast, request, age)
        loss += (1.0 + target) * math.log1p(n_uses) - target * math.log(n_uses)

        slope = (n_uses - target) / (n_uses * (1.0 + n_uses)) / batch_size
        for index in range(N_OUTPUTS):
            network.deltas[outputs_begin + index] = slope * predicted_term(forecast, index, age)
        backward(network, as_index(0), as_index(N_OUTPUTS))

    adam_step(network, learning_rate)
    return loss / batch_size


@kernel
def _value_at_end(requests: Requests, forecast: UseForecast, request: int, unused_for: float) -> float:
    """Return the value of a request's middle page at its next use or, if that has not come yet, at present."""
    next_use = forecast.next_use[request]
    if next_use == NEVER:
        return predict_uses(forecast, request, unused_for)

    weight = forecast.write_weight if requests.is_write[next_use] else 1.0
    return weight * (1.0 + predict_uses(forecast, next_use, 0.0))
