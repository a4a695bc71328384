"""The interface through which every agent is trained: phases made of units, a state to save, a policy to evaluate."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Protocol

from allocenv.core import Problem

if TYPE_CHECKING:
    from stable_baselines3.common.logger import Logger

    from allocenv.agents.acting import Agent
    from allocenv.agents.config import RunConfig
    from allocenv.core.rollout import Policy


@dataclass(frozen=True)
class Phase:
    """Training phase (imitation, ppo) made of units; a checkpoint can be taken between any two.

    Progress must be part of the agent's state: a resumed training reads `count` to know where to continue.
    """

    name: str
    unit: Callable[[], None]  # run one unit: a rollout and its update, or a chunk of an epoch
    count: Callable[[], int]  # progress: steps of experience learned from
    total: int  # the phase ends once `count` reaches this

    @property
    def ended(self) -> bool:
        return self.count() >= self.total


class Trainable(Protocol):
    """Agent that learns to act on a problem.

    Its best checkpoint is that with the best validation, unless it has an attribute `latest_is_best` that is true.
    An attribute `unused_settings` names the keys of [train] that it has no use for; configs that set them are refused.
    """

    Params: ClassVar[type[Any]]  # a frozen dataclass: the table [agent_params] of a config
    config: "RunConfig"

    def __init__(self, config: "RunConfig", problem: Problem, logger: "Logger") -> None:
        """Build networks and environments; metrics go to the SB3 logger."""

    @property
    def phases(self) -> tuple[Phase, ...]:
        """Training phases, in order."""

    def metrics(self) -> dict[str, float]:
        """Return recent means for the progress bar, such as `return`."""

    def policy(self) -> "Policy":
        """Return the policy to evaluate, with the current weights."""

    def actor(self) -> "Agent":
        """Return the same policy as an agent that acts on observations. Raises ValueError if it needs more."""

    def state_dict(self) -> dict[str, Any]:
        """Return everything that determines further training, except the global random state (Python, numpy, torch).

        The entry `weights` is `weights()`.
        """

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Continue exactly where `state_dict` was taken."""

    def weights(self) -> Mapping[str, Any]:
        """Return the tensors needed for acting, by name."""

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        """Load what `weights` returned, to act or to continue training."""

    def close(self) -> None:
        """Release threads and files."""


Build = Callable[["RunConfig", Problem, "Logger"], Trainable]


def current_phase(phases: tuple[Phase, ...]) -> Phase | None:
    """Return the first phase that has not ended, or None if the training is complete."""
    return next((phase for phase in phases if not phase.ended), None)


def total_count(phases: tuple[Phase, ...]) -> int:
    """Return the progress of the whole training: the step of its curves and checkpoints. It never decreases."""
    return sum(phase.count() for phase in phases)
