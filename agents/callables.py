"""A user's function, torch module or object with `predict` as an agent."""

import operator
import traceback
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
import torch
from torch import nn

from allocenv.agents.acting import Agent, Observations
from allocenv.agents.shapes import describe_shapes
from allocenv.core import Array
from allocenv.wrappers.conversion import copy_row
from allocenv.wrappers.two_step import PLACEMENT


class FunctionAgent(Agent):
    """Function that takes one observation, a dictionary of NumPy arrays, and returns the action as an integer."""

    def __init__(self, function: Callable[[Mapping[str, Array]], Any], name: str) -> None:
        super().__init__(name)
        self.function = function

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        actions = [_as_action(self.name, _call(self.name, self.function, single)) for single in _rows(obs)]
        return np.array(actions), None


class PredictorAgent(Agent):
    """Object with a `predict` as in Stable-Baselines3. It is shown one observation at a time."""

    def __init__(self, predictor: Any, name: str) -> None:
        super().__init__(name)
        self.predictor = predictor

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        actions = []
        states = []
        for index, single in enumerate(_rows(obs)):
            starts = state is None or (episode_start is not None and episode_start[index])
            action, next_state = _call(
                self.name,
                self.predictor.predict,
                single,
                state=None if starts else state[index],
                episode_start=np.array([starts]),
                deterministic=deterministic,
            )
            actions.append(_as_action(self.name, action))
            states.append(next_state)

        return np.array(actions), states


class ModuleAgent(Agent):
    """Torch module that takes an observation as a dictionary of tensors, with a batch axis of 1.

    It returns a score for every action, [1, A], or only for every slot or placement of the current stage. The agent
    takes the legal action with the highest score. An integer tensor [1] is taken as the action itself.
    """

    def __init__(self, module: nn.Module, name: str) -> None:
        super().__init__(name)
        self.module = module

    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        was_training = self.module.training
        self.module.eval()
        try:
            return np.array([self._choose(single, deterministic) for single in _rows(obs)]), None
        finally:
            self.module.train(was_training)

    @torch.no_grad()
    def _choose(self, obs: Mapping[str, Array], deterministic: bool) -> int:
        device = next((weight.device for weight in self.module.parameters()), None)
        tensors = {key: torch.as_tensor(array[None], device=device) for key, array in obs.items()}
        output = _call(self.name, self.module, tensors)
        if not (torch.is_tensor(output) and output.is_floating_point()):
            return _as_action(self.name, output)

        is_placing = "stage" not in obs or obs["stage"][0] == PLACEMENT
        n_options = len(obs["placements" if is_placing else "slots"])
        n_actions = len(obs["action_mask"])
        if output.numel() not in (n_options, n_actions):
            raise ValueError(f"{self.name}: expected scores of shape (1, {n_actions}), got {tuple(output.shape)}.")

        legal = np.flatnonzero(obs["action_mask"])
        if not len(legal):  # the episode is over
            return 0

        scores = output.flatten().cpu()[legal]
        if scores.isnan().any():
            raise ValueError(f"{self.name}: expected a score for every legal action, got NaN.")
        choice = scores.argmax() if deterministic else torch.multinomial(scores.softmax(0), 1)
        return int(legal[int(choice)])


def _rows(obs: Observations) -> list[dict[str, Array]]:
    return [copy_row(dict(obs), index) for index in range(len(obs["context"]))]


def _call(name: str, function: Callable[..., Any], obs: Mapping[str, Any], **arguments: Any) -> Any:
    """Call a user's code; if it fails, say where, and on what shapes."""
    try:
        return function(obs, **arguments)
    except Exception as error:
        frames = traceback.extract_tb(error.__traceback__)
        frame = next((frame for frame in reversed(frames) if "site-packages" not in frame.filename), frames[-1])
        raise ValueError(
            f"{name} failed on an observation with {describe_shapes(obs)}: "
            f"{type(error).__name__}: {error} ({frame.filename}, line {frame.lineno})."
        ) from error


def _as_action(name: str, output: Any) -> int:
    try:
        return operator.index(output.item() if hasattr(output, "item") else output)
    except (TypeError, ValueError, RuntimeError):
        raise ValueError(f"{name}: expected one integer, an index into obs['action_mask'], got {output!r}.") from None
