"""Agent wrappers for user-defined functions and predictors, called on one observation at a time."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Protocol

import numpy as np

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.agents.acting.shapes import HasShape, describe_shapes
from allocenv.core import Array
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import copy_row


class FunctionAgent(Agent):
    """A function that takes one observation, a dictionary of NumPy arrays, and returns the action as an integer."""

    acts_in_batches = False
    required_keys = ()  # only the user's code knows what it reads

    def __init__(self, function: Callable[[Mapping[str, Array]], object], name: str) -> None:
        super().__init__(name)
        self.function = function
        self.graph = asks_for_graph(function)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = []
        for single_obs in unbatch(obs):
            output = call_user_code(self.name, self.function, single_obs)
            actions.append(as_action(self.name, output))

        return np.array(actions), None


class Predictor(Protocol):
    """An object with a Stable-Baselines3-style `predict` method."""

    def predict(
        self, obs: Mapping[str, Array], /, *, state: AgentState, episode_start: Array, deterministic: bool
    ) -> tuple[object, AgentState]:
        """Return the action for one observation, and the next state."""


class PredictorAgent(Agent):
    """An object with a `predict` method. The agent's state is a list with one predictor state per environment."""

    acts_in_batches = False
    required_keys = ()  # only the user's code knows what it reads

    def __init__(self, predictor: Predictor, name: str) -> None:
        super().__init__(name)
        self.predictor = predictor
        self.graph = asks_for_graph(predictor)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = []
        next_states = []
        for row, single_obs in enumerate(unbatch(obs)):
            is_new_episode = state is None or (episode_start is not None and episode_start[row])
            output, next_state = call_user_code(
                self.name,
                self.predictor.predict,
                single_obs,
                state=None if is_new_episode else state[row],
                episode_start=np.array([is_new_episode]),
                deterministic=deterministic,
            )
            actions.append(as_action(self.name, output))
            next_states.append(next_state)

        return np.array(actions), next_states


def asks_for_graph(source: object) -> bool:
    """Return whether a user's object has `graph = True`. In a traced torch module, that name means something else."""
    return getattr(source, "graph", False) is True


def unbatch(obs: Observations) -> list[dict[str, Array]]:
    """Return a copy of each environment's observation."""
    n_envs = len(obs["context"])
    return [copy_row(dict(obs), row) for row in range(n_envs)]


def call_user_code(
    name: str, function: Callable[..., Any], obs: Mapping[str, HasShape], *args: object, **kwargs: object
) -> Any:
    """Call a user-defined function. The traceback of its errors is followed by the observation's shapes."""
    try:
        return function(obs, *args, **kwargs)
    except Exception as error:
        shapes = describe_shapes(obs)
        raise RuntimeError(f"{name} failed on an observation with {shapes}: {type(error).__name__}: {error}") from error


def as_action(name: str, output: Any) -> int:
    """Convert an integer, or a single-element array or tensor, to an int."""
    try:
        scalar = output.item() if hasattr(output, "item") else output
        return operator.index(scalar)
    except TypeError, ValueError, RuntimeError:
        raise UserError(f"{name}: expected one integer, an index into obs['action_mask'], got {output!r}.") from None
