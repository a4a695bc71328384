"""Agent wrappers for user-defined functions, torch modules and predictors, called on one observation at a time."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Protocol

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.agents.acting.shapes import HasShape, describe_shapes
from allocenv.core import Array
from allocenv.core.graph.graph import GRAPH
from allocenv.utils.errors import UserError
from allocenv.wrappers.conversion import copy_row
from allocenv.wrappers.spaces import PLACEMENT


class FunctionAgent(Agent):
    """A function that takes one observation, a dictionary of NumPy arrays, and returns the action as an integer."""

    acts_in_batches = False
    lacks_stop_rule = True

    def __init__(self, function: Callable[[Mapping[str, Array]], object], name: str) -> None:
        super().__init__(name)
        self.function = function
        self.graph = _asks_for_graph(function)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = []
        for single_obs in _unbatch(obs):
            output = _call_user_code(self.name, self.function, single_obs)
            actions.append(_as_action(self.name, output))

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
    lacks_stop_rule = True

    def __init__(self, predictor: Predictor, name: str) -> None:
        super().__init__(name)
        self.predictor = predictor
        self.graph = _asks_for_graph(predictor)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = []
        next_states = []
        for row, single_obs in enumerate(_unbatch(obs)):
            is_new_episode = state is None or (episode_start is not None and episode_start[row])
            output, next_state = _call_user_code(
                self.name,
                self.predictor.predict,
                single_obs,
                state=None if is_new_episode else state[row],
                episode_start=np.array([is_new_episode]),
                deterministic=deterministic,
            )
            actions.append(_as_action(self.name, output))
            next_states.append(next_state)

        return np.array(actions), next_states


class ModuleAgent(Agent):
    """A torch module that takes an observation as a dictionary of tensors, with a batch axis of 1.

    It returns a score for every action, [1, A], or only for every slot or placement of the current stage. The agent
    takes the legal action with the highest score. An integer tensor [1] is taken as the action itself.
    """

    acts_in_batches = False
    lacks_stop_rule = True

    def __init__(self, module: nn.Module, name: str) -> None:
        super().__init__(name)
        self.module = module
        self.graph = _asks_for_graph(module)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = [self._choose_action(single_obs, deterministic) for single_obs in _unbatch(obs)]
        return np.array(actions), None

    def batch_probabilities(self, obs: Observations) -> Array:
        probabilities = np.zeros(obs["action_mask"].shape)
        for row, single_obs in enumerate(_unbatch(obs)):
            output = self._call_module(single_obs)
            if not _is_scores(output):
                return super().batch_probabilities(obs)

            legal_actions, legal_scores = self._legal_scores(output, single_obs)
            probabilities[row, legal_actions] = legal_scores.double().softmax(dim=0).numpy()
        return probabilities

    def _choose_action(self, obs: Mapping[str, Array], deterministic: bool) -> int:
        output = self._call_module(obs)
        if not _is_scores(output):
            return _as_action(self.name, output)

        legal_actions, legal_scores = self._legal_scores(output, obs)
        if len(legal_actions) == 0:  # the episode is over
            return 0

        if deterministic:
            choice = legal_scores.argmax()
        else:
            choice = torch.multinomial(legal_scores.softmax(dim=0), num_samples=1)
        return int(legal_actions[int(choice)])

    @torch.no_grad()
    def _call_module(self, obs: Mapping[str, Array]) -> Any:
        first_parameter = next(self.module.parameters(), None)
        device = None if first_parameter is None else first_parameter.device
        tensors = {
            key: part if key == GRAPH else torch.as_tensor(part[None], device=device) for key, part in obs.items()
        }

        was_training = self.module.training
        self.module.eval()
        try:
            return _call_user_code(self.name, self.module, tensors)
        finally:
            self.module.train(was_training)

    def _legal_scores(self, scores: Tensor, obs: Mapping[str, Array]) -> tuple[Array, Tensor]:
        """Return the legal actions and their scores."""
        is_placement_stage = obs["stage"][0] == PLACEMENT
        n_stage_actions = len(obs["placements"]) if is_placement_stage else len(obs["slots"])
        n_actions = len(obs["action_mask"])
        if scores.numel() not in (n_stage_actions, n_actions):
            raise UserError(f"{self.name}: expected scores of shape (1, {n_actions}), got {tuple(scores.shape)}.")

        legal_actions = np.flatnonzero(obs["action_mask"])
        legal_scores = scores.flatten().cpu()[legal_actions]
        if legal_scores.isnan().any():
            raise UserError(f"{self.name}: expected a score for every legal action, got NaN.")
        return legal_actions, legal_scores


def _asks_for_graph(source: object) -> bool:
    """Return whether a user's object has `graph = True`. In a traced torch module, that name means something else."""
    return getattr(source, "graph", False) is True


def _is_scores(output: object) -> bool:
    return isinstance(output, Tensor) and output.is_floating_point()


def _unbatch(obs: Observations) -> list[dict[str, Array]]:
    """Return a copy of each environment's observation."""
    n_envs = len(obs["context"])
    return [copy_row(dict(obs), row) for row in range(n_envs)]


def _call_user_code(name: str, function: Callable[..., Any], obs: Mapping[str, HasShape], **kwargs: object) -> Any:
    """Call a user-defined function. The traceback of its errors is followed by the observation's shapes."""
    try:
        return function(obs, **kwargs)
    except Exception as error:
        shapes = describe_shapes(obs)
        raise RuntimeError(f"{name} failed on an observation with {shapes}: {type(error).__name__}: {error}") from error


def _as_action(name: str, output: Any) -> int:
    """Convert an integer, or a single-element array or tensor, to an int."""
    try:
        scalar = output.item() if hasattr(output, "item") else output
        return operator.index(scalar)
    except (TypeError, ValueError, RuntimeError):
        raise UserError(f"{name}: expected one integer, an index into obs['action_mask'], got {output!r}.") from None
