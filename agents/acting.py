"""The interface of agents that act on observations, whoever trained them.

Shapes: B instances, S slots, L placements.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np

from allocenv.core import Array, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.rollout import Policy
from allocenv.wrappers.conversion import as_dict, as_pairs, one_slot_choices
from allocenv.wrappers.single import AllocEnv, make
from allocenv.wrappers.two_step import NO_CHOICE, PLACEMENT, TwoStepBatch, is_two_step

Observations: TypeAlias = Mapping[str, Array]  # of B instances: every array has B rows


class Agent(ABC):
    """Policy that chooses actions from observations, as a Stable-Baselines3 model does. `allocenv.load` returns one."""

    two_step: bool | None = None  # the form of the environment that it acts in; see `allocenv.make`

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name}>"

    def predict(
        self,
        obs: Mapping[str, Array],
        state: Any = None,
        episode_start: Array | None = None,
        deterministic: bool = True,
    ) -> tuple[Any, Any]:
        """Choose the next action. Its mask is read from the observation.

        Args:
            obs: an observation of `allocenv.make`, or B of them from a vector environment.
            state: what the last call returned; only agents with memory use it.
            episode_start: [B] whether an episode has just begun; only agents with memory use it.
            deterministic: take the most likely action instead of a sample.

        Returns:
            The action, or B of them, and the state for the next call.

        Raises:
            ValueError: the agent does not fit the observation; the message has both shapes.
        """
        if not isinstance(obs, Mapping) or "context" not in obs:
            raise ValueError(f"{self.name}: expected the dictionary that allocenv observes, got {type(obs).__name__}.")
        if self.two_step is not False and "action_mask" not in obs:
            raise ValueError(
                f"{self.name}: expected an observation with `action_mask`, got one for actions that are pairs. "
                "Use allocenv.make(PROBLEM), or the Gymnasium id with -TwoStep."
            )

        if np.ndim(obs["context"]) == 2:
            return self.act(obs, state, episode_start, deterministic)

        batch_of_one = {key: np.asarray(array)[None] for key, array in obs.items()}
        actions, state = self.act(batch_of_one, state, episode_start, deterministic)
        return actions[0], state

    @abstractmethod
    def act(self, obs: Observations, state: Any, episode_start: Array | None, deterministic: bool) -> tuple[Array, Any]:
        """Do the work of `predict` for B observations; return B actions and the next state."""

    def make_env(self, problem: str | Problem | None = None, **params: Any) -> AllocEnv:
        """Create a Gymnasium environment for this agent; arguments are as in `allocenv.make`.

        Runs and pretrained agents know their problem and its parameters. `params` overrides these.
        """
        if problem is None:
            raise ValueError(f"{self.name}: expected a problem, such as make_env('vm'): this agent does not name one.")
        return make(problem, two_step=self.two_step, **params)

    def policy(self, problem: Problem) -> Policy:
        """Return a policy for new episodes of a `Batch`; it chooses what `predict` does."""
        return ObservationPolicy(self)

    def training_params(self, problem_class: type[Problem]) -> dict[str, Any] | None:
        """Return the parameters of the problem in a user's run; None for other agents."""
        return None

    def required_params(self, problem_class: type[Problem]) -> dict[str, Any]:
        """Return the parameters that pretrained weights are meant for."""
        return {}

    def has_fixed_sizes(self, problem: Problem) -> bool:
        """Return whether it is known to act only on the problem's present numbers of slots and bins."""
        return False

    def was_trained_on(self, problem: Problem, instances: Sequence[Instance]) -> bool:
        """Return whether its training is known to have used one of these instances."""
        return False

    @property
    def fingerprint(self) -> str | None:
        """Hash of all that determines its actions; None if that is unknown, as for a user's code."""
        return None


class ObservationPolicy:
    """Policy that shows an agent only what its Gymnasium environment would, for one episode of a batch."""

    def __init__(self, agent: Agent, deterministic: bool = True) -> None:
        self.agent = agent
        self.deterministic = deterministic
        self._state: Any = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return the actions [B, 2]."""
        sizes = batch.problem.sizes
        if not is_two_step(batch.problem, self.agent.two_step):
            obs = as_dict(batch.observe()) | one_slot_choices(batch)
            return as_pairs(self._act(obs), batch.n, sizes)

        two_steps = TwoStepBatch(batch)
        slots = self._act(two_steps.observe())

        exists = (slots >= 0) & (slots < sizes.slots)
        two_steps.chosen = np.where(exists, slots, NO_CHOICE).astype(np.int32)
        two_steps.stage[:] = PLACEMENT
        placements = self._act(two_steps.observe())

        return np.stack([two_steps.chosen, placements], axis=1).astype(np.int32)

    def _act(self, obs: Observations) -> Array:
        actions, self._state = self.agent.act(obs, self._state, None, self.deterministic)
        return actions
