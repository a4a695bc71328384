"""The training interface shared by all agents: phases to run, state to save and a policy to evaluate."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, TypeAlias

from allocenv.agents.acting import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.registry import agent_class
from allocenv.core import Problem
from allocenv.core.rollout import Policy

if TYPE_CHECKING:  # both import torch
    from stable_baselines3.common.logger import Logger
    from torch import Tensor

#: A network's tensors by name.
Weights: TypeAlias = Mapping[str, "Tensor"]


@dataclass(frozen=True)
class Phase:
    """One phase of training, such as PPO. A checkpoint can be taken between any two of its iterations.

    Args:
        name: the label shown in the progress bar.
        run_iteration: a function that collects experience and learns from it, such as one rollout and update.
        steps_done: a function that returns the number of steps completed. It must depend only on the agent's
            `state_dict`, because a resumed run uses it to decide where to continue.
        total_steps: the number of steps after which the phase ends.
    """

    name: str
    run_iteration: Callable[[], None]
    steps_done: Callable[[], int]
    total_steps: int

    @property
    def is_finished(self) -> bool:
        """Whether the phase has done all its steps."""
        return self.steps_done() >= self.total_steps


class Trainable(ABC):
    """An agent that learns to act on a problem. Its constructor builds the networks and the environments.

    Args:
        config: the training configuration.
        problem: the problem to train on.
        logger: the logger for TensorBoard metrics.
    """

    #: The frozen dataclass for the [agent_params] config table. `Annotated[int, msgspec.Meta(ge=1)]` gives a field a
    #: range; `allocenv.agents.config.bounds` has the common ones.
    Params: ClassVar[type[Any]]
    #: Whether the latest checkpoint counts as the best, whatever its validation score.
    latest_is_best: ClassVar[bool] = False
    #: The [train] keys that have no effect on this agent. A config that sets one is rejected.
    unused_settings: ClassVar[tuple[str, ...]] = ()

    def __init__(self, config: RunConfig, problem: Problem, logger: "Logger") -> None:
        self.config = config
        self.problem = problem
        self.logger = logger

    @classmethod
    def decisions_per_step(cls, problem: Problem) -> float:
        """Return the most decisions, each a slot with its placement, that one of the agent's training steps takes."""
        return 1.0

    @property
    @abstractmethod
    def phases(self) -> tuple[Phase, ...]:
        """The phases of training, in order."""

    @abstractmethod
    def metrics(self) -> dict[str, float]:
        """Return recent means for the progress bar, such as `return`."""

    @abstractmethod
    def policy(self) -> Policy:
        """Return the policy to evaluate, with the current weights."""

    @abstractmethod
    def actor(self) -> Agent:
        """Return the same policy as an agent that acts on observations.

        Raises:
            UserError: the policy needs more than observations.
        """

    @abstractmethod
    def state_dict(self) -> dict[str, Any]:
        """Return everything needed to resume training, except the global RNG state of Python, NumPy and torch.

        The entry `weights` must be the result of `weights()`.
        """

    @abstractmethod
    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Resume exactly where `state_dict` was taken."""

    @abstractmethod
    def weights(self) -> Weights:
        """Return the tensors needed for inference."""

    @abstractmethod
    def load_weights(self, weights: Weights) -> None:
        """Load tensors returned by `weights`, for inference or fine-tuning."""

    def close(self) -> None:  # noqa: B027 (most agents hold nothing to release)
        """Release threads and files."""


#: A function that builds a config's agent, in this process (`build_agent`) or on a cluster.
AgentBuilder: TypeAlias = Callable[[RunConfig, Problem, "Logger"], Trainable]


def build_agent(config: RunConfig, problem: Problem, logger: "Logger") -> Trainable:
    """Build the config's agent in this process."""
    trainable_class: type[Trainable] = agent_class(config.agent)
    return trainable_class(config, problem, logger)


def current_phase(phases: Iterable[Phase]) -> Phase | None:
    """Return the first unfinished phase, or None if the training is complete."""
    for phase in phases:
        if not phase.is_finished:
            return phase
    return None


def total_steps_done(phases: Iterable[Phase]) -> int:
    """Return the step count over all phases, which is used to index curves and checkpoints."""
    return sum(phase.steps_done() for phase in phases)


def is_due(previous_step: int, step: int, interval: int) -> bool:
    """Return whether an iteration from `previous_step` to `step` has reached a new multiple of `interval`."""
    return previous_step // interval < step // interval
