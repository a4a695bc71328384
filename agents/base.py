"""The training interface shared by all agents: iterations to run, state to save and a policy to evaluate."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, ClassVar

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config import RunConfig
from allocenv.agents.config.search import SearchRange
from allocenv.agents.files.step_unit import DECISIONS, StepUnit
from allocenv.agents.files.weights import Weights
from allocenv.agents.registry import AgentSettings, agent_class
from allocenv.core import Problem
from allocenv.core.solving.rollout import Policy
from allocenv.utils.errors import UserError
from allocenv.utils.processes.pool import Job, WorkerPool

if TYPE_CHECKING:
    from stable_baselines3.common.logger import Logger  # imports torch

EPISODES = "env"  # see `Trainable.state_dict`


class Trainable(AgentSettings, ABC):
    """An agent that learns to act on a problem. Its constructor builds the networks and the environments.

    Args:
        config: the training configuration.
        problem: the problem to train on.
        logger: the logger for TensorBoard metrics.
    """

    #: Whether the agent computes its own rewards and features. It then refuses a variant that changes either.
    bypasses_environment: ClassVar[bool] = False
    #: Whether the agent shares out its own work through `open_pool`.
    uses_pool: ClassVar[bool] = False
    #: Opens a pool for a job and its number of tasks. With None, the agent works in this process.
    open_pool: Callable[[Job, int], AbstractContextManager[WorkerPool]] | None = None
    #: Whether a callback has asked to end the training before its last step.
    is_stopped: bool = False

    def __init__(self, config: RunConfig, problem: Problem, logger: "Logger") -> None:
        self.config = config
        self.problem = problem
        self.logger = logger

    @classmethod
    def config_for_problem(cls, config: RunConfig, given: Collection[str]) -> RunConfig:
        """Return the config with defaults that suit its problem. The user has set the dotted keys `given`."""
        return config

    @classmethod
    def default_search(cls) -> dict[str, SearchRange]:
        """Return the ranges by dotted key that `allocenv tune` tries if a config has no [search]."""
        return {}

    @classmethod
    def decisions_per_step(cls, problem: Problem) -> float:
        """Return the most decisions, each a slot with its placement, that one of the agent's training steps takes."""
        return 1.0

    @classmethod
    def step_unit(cls, problem: Problem) -> StepUnit:
        """Return the unit of `--steps` and of the progress."""
        return StepUnit(DECISIONS, cls.decisions_per_step(problem))

    @classmethod
    def depends_on_length(cls, config: RunConfig) -> bool:
        """Return whether `total_steps` may change what is learned before them, as a schedule does."""
        return True

    @classmethod
    def validate_problem(cls, config: RunConfig, problem: Problem) -> None:
        """Raise UserError if the config's agent cannot act on the problem, as far as is known without building it."""

    def validate_settings(self) -> None:
        """Raise ConfigError for settings that allow the agent to act, but not to train."""

    def standardise_features(self) -> None:
        """Measure a user's features, before the first iteration of a run. The statistics become part of `weights`."""

    @abstractmethod
    def run_iteration(self) -> None:
        """Collect some experience and learn from it. A checkpoint can be taken between any two iterations."""

    @property
    @abstractmethod
    def steps_done(self) -> int:
        """The number of steps completed. It must depend only on `state_dict`, since a resumed run continues from it."""

    @property
    def decisions_done(self) -> int:
        """The number of decisions taken in training. It is the axis of all curves, whatever the agent calls a step."""
        return round(self.steps_done * self.decisions_per_step(self.problem))

    @property
    def total_steps(self) -> int:
        """The number of steps after which training ends."""
        return self.config.train.total_steps

    @property
    def is_finished(self) -> bool:
        """Whether the agent has done all its steps."""
        return self.steps_done >= self.total_steps

    @abstractmethod
    def metrics(self) -> dict[str, float]:
        """Return recent means for the progress bar, such as `return`."""

    def formula(self) -> dict[str, float]:
        """Return the weights of a linear policy by name. Raises UserError for any other policy."""
        raise UserError(f"{self.config.name}: only cma_es has a formula, and this is {self.config.agent}.")

    @property
    def centres_rewards(self) -> bool:
        """Whether the training has met a choice to wait, and centres the rewards; see `two_stage/episode_groups.py`."""
        return False

    def outline(self) -> str:
        """Return a sentence about the coming training, which `train` prints at its start; or nothing."""
        return ""

    def summary(self) -> str:
        """Return what a person can read of the policy, which `train` prints at its end; or nothing."""
        return ""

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

        The entry `weights` must be the result of `weights()`. Running episodes belong in entries called `EPISODES`, at
        any depth. Those are None on loading if the environment has changed, and the agent then plays new episodes.
        The state may share memory with the agent.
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

    def close(self) -> None:
        """Release threads and files."""


#: A function that builds a config's agent, in this process (`build_agent`) or on a cluster.
type AgentBuilder = Callable[[RunConfig, Problem, Logger], Trainable]


def build_agent(config: RunConfig, problem: Problem, logger: "Logger") -> Trainable:
    """Build the config's agent in this process."""
    trainable_class: type[Trainable] = agent_class(config.agent)
    return trainable_class(config, problem, logger)


def build_for_acting(config: RunConfig, problem: Problem) -> Trainable:
    """Build the config's agent for inference, with freshly initialised weights. The global generators are kept."""
    # Both import torch.
    from stable_baselines3.common.logger import Logger

    from allocenv.agents.nn.random_state import preserve_rng_state

    with preserve_rng_state():
        return build_agent(config.for_acting(), problem, Logger(folder=None, output_formats=[]))


def is_due(previous_step: int, step: int, interval: int) -> bool:
    """Return whether an iteration from `previous_step` to `step` has reached a new multiple of `interval`."""
    return previous_step // interval < step // interval
