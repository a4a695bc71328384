"""The [train] config table."""

import math
import re
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from allocenv.agents.config.bounds import Count, LearningRate
from allocenv.utils.errors import FieldError

_EnvCount = Annotated[int, Meta(ge=1, le=2**16)]
_ThreadCount = Annotated[int, Meta(ge=1, le=2**10)]

#: TensorBoard smooths curves as it opens. With fewer points, a curve would end well short of the agent's last value.
N_EVALUATIONS = 25

_DEVICE_NAME = re.compile(r"auto|cpu|mps|cuda(:[0-9]{1,3})?")


@dataclass(frozen=True)
class TrainConfig:
    """Training length and resources. Step counts are totals over all environments.

    An agent may have other defaults than these; see `AgentSettings.default_settings`.

    Args:
        total_steps: environment steps to train for.
        n_envs: the number of parallel environments.
        shards: the parts into which PPO divides the environments and each minibatch. Each can have a process of its
            own, and the weights do not depend on whether it does.
        shard_timeout: the seconds after which a shard's process is taken to hang, if it has not finished its iteration.
        learning_rate: the optimiser's learning rate.
        learning_rate_decay: whether the rate decreases linearly, to zero at `total_steps`.
        reward_scale: the number by which `two_stage` and SB3's algorithms divide the rewards. None means 1 for a
            built-in problem. For any other, a run measures and stores the standard deviation of random play's returns.
        standardise_features: whether the features of a user's problem, and those that a variant adds, are shifted and
            scaled by their means and standard deviations in random play. The statistics are stored with the weights.
        checkpoint_every: steps between checkpoints.
        keep_checkpoints: how many recent checkpoints to keep, besides the best.
        eval_every: steps between evaluations on the validation instances; None for as many as take a tenth of the
            training's decisions, but at least 10 and at most `N_EVALUATIONS`, and two more early on.
        n_eval_episodes: the number of validation instances; None for the problem's own, which its configs share.
        figures: whether to draw a validation episode at the start, in the middle and at the end, and the best
            heuristic's.
        device: the torch device.
        num_threads: the number of PyTorch threads. On shared cores, two make SB3's PPO 20 to 40 times slower.
        env_threads: the number of threads that step the environments.
    """

    total_steps: Count = 1_000_000
    n_envs: _EnvCount = 16
    shards: Annotated[int, Meta(ge=1, le=2**10)] = 1
    shard_timeout: Annotated[float, Meta(gt=0, le=1e6)] = 600.0
    learning_rate: LearningRate = 3e-4
    learning_rate_decay: bool = False
    reward_scale: Annotated[float, Meta(gt=0, le=1e30)] | None = None
    standardise_features: bool = True
    checkpoint_every: Count = 50_000
    keep_checkpoints: Count = 3
    eval_every: Count | None = None
    n_eval_episodes: _EnvCount | None = None
    figures: bool = True
    device: str = "cpu"
    num_threads: _ThreadCount = 1
    env_threads: _ThreadCount = 1

    def __post_init__(self) -> None:
        if not _DEVICE_NAME.fullmatch(self.device):
            raise FieldError("device", "a device such as cpu, cuda, cuda:0 or auto")

    @property
    def cores_per_process(self) -> int:
        """The number of cores that the threads of one training process can keep busy."""
        return max(self.num_threads, self.env_threads)

    def eval_interval(self, total_steps: int, n_evaluations: int = N_EVALUATIONS) -> int:
        """Return the steps between two evaluations in a training of this length. The first one is at step 0."""
        return self.eval_every or math.ceil(total_steps / (n_evaluations - 1))
