"""The interface of agents that act on observations, however they were trained.

B is the number of environments.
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

#: The observations of B environments: every array has B rows.
Observations: TypeAlias = Mapping[str, Array]
#: What an agent remembers from one step to the next, such as an LSTM's state; None if it has no memory.
AgentState: TypeAlias = Any


class Agent(ABC):
    """A policy that chooses actions from observations, like a Stable-Baselines3 model. `allocenv.load` returns one.

    Args:
        name: for tables and messages.
    """

    #: The form of the environment that it acts in; see `allocenv.make`.
    two_step: bool | None = None

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name}>"

    def predict(
        self,
        obs: Mapping[str, Array],
        state: AgentState = None,
        episode_start: Array | None = None,
        deterministic: bool = True,
    ) -> tuple[Any, AgentState]:
        """Choose the next action. The action mask is read from the observation.

        Args:
            obs: an observation of `allocenv.make`, or B of them from a vector environment.
            state: what the last call returned. Only agents with memory use it.
            episode_start: whether each episode has just begun, [B]. Only agents with memory use it.
            deterministic: take the most likely action instead of a sample.

        Returns:
            The action, or B of them, and the state for the next call.

        Raises:
            ValueError: the agent does not fit the observation. The message gives both shapes.
        """
        if not isinstance(obs, Mapping) or "context" not in obs:
            raise ValueError(f"{self.name}: expected the dictionary that allocenv observes, got {type(obs).__name__}.")
        if self.two_step is not False and "action_mask" not in obs:
            raise ValueError(
                f"{self.name}: expected an observation with `action_mask`, got one for actions that are pairs. "
                "Use allocenv.make(PROBLEM), or the Gymnasium id with -TwoStep."
            )

        is_batched = np.ndim(obs["context"]) == 2
        if is_batched:
            return self.act(obs, state, episode_start, deterministic)

        batched_obs = {key: np.asarray(array)[None] for key, array in obs.items()}
        actions, state = self.act(batched_obs, state, episode_start, deterministic)
        return actions[0], state

    @abstractmethod
    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        """Return B actions and the next state for B observations. The arguments are those of `predict`."""

    def make_env(self, problem: str | Problem | None = None, **params: Any) -> AllocEnv:
        """Create a Gymnasium environment for this agent. The arguments are those of `allocenv.make`.

        Runs and pretrained agents know their problem and its parameters, which `params` overrides.
        """
        if problem is None:
            raise ValueError(f"{self.name}: expected a problem, such as make_env('vm'): this agent does not name one.")
        return make(problem, two_step=self.two_step, **params)

    def policy(self, problem: Problem) -> Policy:
        """Return a policy for new episodes of a `Batch`. It chooses the same actions as `predict`."""
        return ObservationPolicy(self)

    # What evaluations ask about an agent. The defaults suit an agent of which nothing is known.

    def training_params(self, problem_class: type[Problem]) -> dict[str, Any] | None:
        """Return the problem's parameters in the user's run that this agent comes from; None for other agents."""
        return None

    def required_params(self, problem_class: type[Problem]) -> dict[str, Any]:
        """Return the problem's parameters that pretrained weights are meant for."""
        return {}

    def has_fixed_sizes(self, problem: Problem) -> bool:
        """Return whether it is known to act only on this problem's numbers of slots and bins."""
        return False

    def was_trained_on(self, problem: Problem, instances: Sequence[Instance]) -> bool:
        """Return whether its training is known to have used one of these instances."""
        return False

    @property
    def fingerprint(self) -> str | None:
        """A hash of everything that determines its actions; None if that is unknown, as it is for a user's code."""
        return None


class ObservationPolicy:
    """A policy for one episode of a batch that shows an agent only what its Gymnasium environment would."""

    def __init__(self, agent: Agent, deterministic: bool = True) -> None:
        self.agent = agent
        self.deterministic = deterministic
        self._state: AgentState = None

    def __call__(self, batch: Batch) -> IntArray:
        """Return the action (slot, placement) of each row, [B, 2]."""
        if is_two_step(batch.problem, self.agent.two_step):
            return self._act_in_two_steps(batch)

        obs = as_dict(batch.observe()) | one_slot_choices(batch)
        return as_pairs(self._act(obs), batch.n, batch.problem.sizes)

    def _act_in_two_steps(self, batch: Batch) -> IntArray:
        """Ask the agent for a slot, and then for its placement."""
        two_step_batch = TwoStepBatch(batch)

        slots = self._act(two_step_batch.observe())
        in_range = (slots >= 0) & (slots < batch.problem.sizes.slots)
        two_step_batch.chosen = np.where(in_range, slots, NO_CHOICE).astype(np.int32)

        two_step_batch.stage[:] = PLACEMENT
        placements = self._act(two_step_batch.observe())

        return np.stack([two_step_batch.chosen, placements], axis=1).astype(np.int32)

    def _act(self, obs: Observations) -> Array:
        actions, self._state = self.agent.act(obs, self._state, None, self.deterministic)
        return actions
