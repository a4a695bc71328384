"""A small network that gives each question its priority, and the fitness function with which `evolution` trains it.

The network reads the question's observed features. It has one hidden layer, and a linear path beside it. Training
starts from an output of zero and uses only the environment's returns.
"""

from collections.abc import Mapping
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load

from allocenv.core import Array, FloatArray
from allocenv.core.rollout import Policy
from allocenv.problems.voting.observation import N_QUESTION_FEATURES, question_features
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers.policies import RulePolicy
from allocenv.problems.voting.solvers.replay import Replay
from allocenv.problems.voting.solvers.rules import by_gain
from allocenv.problems.voting.tally import Tally
from allocenv.utils.errors import UserError

OUTPUT_SCALE = 4.0  # log gains span about ten units, and the search works best on weights of about one
N_BUDGETS = 8  # each instance is played with this many budgets from the problem's range


class Network(NamedTuple):
    """The weights for F features and H hidden units."""

    linear: FloatArray  # [F]
    bias: FloatArray  # [1]
    hidden: FloatArray  # [F, H]
    hidden_bias: FloatArray  # [H]
    output: FloatArray  # [H]

    def log_gain(self, features: FloatArray) -> Array:
        """Return the estimated log gain of one more sample, [...], for the features [..., F]."""
        rows = features.reshape(-1, N_QUESTION_FEATURES)
        activations = np.tanh(rows @ self.hidden + self.hidden_bias)
        outputs: Array = OUTPUT_SCALE * (rows @ self.linear + self.bias + activations @ self.output)
        return outputs.reshape(features.shape[:-1])

    def priorities(self, tally: Tally, price: float = 0.0) -> Array:
        """Return the priority of each question. This method is a `Rule`."""
        return by_gain(tally, self.log_gain(question_features(tally)), price)


@cache
def pretrained_network() -> Network:
    """Return the network from `allocenv train voting/evolution`."""
    path = Path(__file__).with_name("network.safetensors")
    return Network(**load(path.read_bytes()))


def pretrained_rule(tally: Tally, price: float = 0.0) -> Array:
    """Return the priorities of the pretrained network."""
    return pretrained_network().priorities(tally, price)


class NetworkFitness:
    """The returns of networks on new instances, for the agent `evolution`.

    Args:
        problem: the problem to train on.
        n_instances: the number of instances per generation.
        hidden_units: the size of the hidden layer; with 0, the network is linear.
    """

    def __init__(self, problem: Voting, n_instances: int = 128, hidden_units: int = 4) -> None:
        if not isinstance(n_instances, int) or n_instances < 1:
            raise UserError(f"Expected n_instances of at least 1, got {n_instances!r}.")
        if not isinstance(hidden_units, int) or hidden_units < 0:
            raise UserError(f"Expected hidden_units of at least 0, got {hidden_units!r}.")

        self.problem = problem
        self.n_instances = n_instances
        self._shapes = {
            "linear": (N_QUESTION_FEATURES,),
            "bias": (1,),
            "hidden": (N_QUESTION_FEATURES, hidden_units),
            "hidden_bias": (hidden_units,),
            "output": (hidden_units,),
        }

    def start(self) -> Array:
        return np.zeros(sum(np.prod(shape) for shape in self._shapes.values()))

    def returns(self, population: Array, rng: np.random.Generator) -> Array:
        """Return each network's return on each instance, [P, n_instances], averaged over the range of budgets."""
        problem = self.problem
        replay = Replay([problem.sample_instance(rng) for _ in range(self.n_instances)], problem.selection_settings)
        features = question_features(replay.history)

        lowest, highest = problem.budget_range
        budgets = lowest * (highest / lowest) ** ((np.arange(N_BUDGETS) + rng.random()) / N_BUDGETS)

        returns = []
        for weights in population:
            priorities = by_gain(replay.history, self.network(weights).log_gain(features), problem.price)
            solved, tokens = replay.play_priorities(priorities, budgets.tolist())
            returns.append((solved - problem.price * tokens).sum(axis=2).mean(axis=1) / replay.n_questions)
        return np.array(returns)

    def unflatten(self, weights: Array) -> dict[str, Array]:
        ends = np.cumsum([np.prod(shape) for shape in self._shapes.values()])
        parts = np.split(weights.astype(np.float32), ends[:-1])
        return {name: part.reshape(shape) for (name, shape), part in zip(self._shapes.items(), parts, strict=True)}

    def flatten(self, named_weights: Mapping[str, Array]) -> Array:
        shapes = {name: array.shape for name, array in named_weights.items()}
        if shapes != self._shapes:
            raise UserError(f"Expected weights of the shapes {self._shapes}, got {shapes}.")
        return np.concatenate([named_weights[name].ravel() for name in self._shapes], dtype=np.float64)

    def network(self, weights: Array) -> Network:
        """Return the network with the weights [n]."""
        return Network(**self.unflatten(weights))

    def policy(self, weights: Array) -> Policy:
        return RulePolicy(partial(self.network(weights).priorities, price=self.problem.price))
