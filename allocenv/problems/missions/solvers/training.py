"""The fitness function that the `evolution` agent uses to train the linear policy."""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from allocenv.core import Array
from allocenv.core.batch import Batch
from allocenv.jit.random import make_rng
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.solvers.linear import WEIGHTS_SHAPE, LinearPolicy, play_episode
from allocenv.problems.missions.solvers.weights import TENSOR_NAME, earliest_start_weights, from_tensors
from allocenv.utils.errors import UserError

MAX_INSTANCES = 10_000


@dataclass(frozen=True)
class LinearFitness:
    """The returns of the linear policy's 12 weights on new missions. See `FitnessFunction`.

    Args:
        problem: the problem to train on.
        n_instances: the number of missions in each generation; a key of the config table `agent_params.fitness`.
    """

    problem: Missions
    n_instances: int = 32

    def __post_init__(self) -> None:
        if not isinstance(self.n_instances, int) or not 1 <= self.n_instances <= MAX_INSTANCES:
            raise UserError(f"Expected n_instances from 1 to {MAX_INSTANCES}, got {self.n_instances}.")

    def start(self) -> Array:
        """Return the rule `earliest_start`, [12]."""
        return earliest_start_weights().ravel()

    def returns(self, population: Array, rng: np.random.Generator) -> Array:
        """Return minus the objective of each weight vector on new missions, in units of reward, [P, n_instances]."""
        missions = [self.problem.sample_instance(rng) for _ in range(self.n_instances)]
        return np.column_stack([self._returns_on(mission, population) for mission in missions])

    def _returns_on(self, mission: MissionInstance, population: Array) -> Array:
        batch = Batch(self.problem.for_instances([mission]), 1)
        batch.load([mission])

        unused_rng = make_rng(0)
        tables = np.ascontiguousarray(population).reshape(-1, *WEIGHTS_SHAPE)
        objectives = np.array([play_episode(batch.state, 0, weights, 0.0, unused_rng) for weights in tables])

        returns: Array = -objectives / batch.state.mission.reward_unit[0]
        return returns

    def unflatten(self, weights: Array) -> dict[str, Array]:
        return {TENSOR_NAME: weights.reshape(WEIGHTS_SHAPE).copy()}

    def flatten(self, named_weights: Mapping[str, Array]) -> Array:
        return from_tensors(named_weights).ravel()

    def policy(self, weights: Array) -> LinearPolicy:
        return LinearPolicy(weights.reshape(WEIGHTS_SHAPE))
