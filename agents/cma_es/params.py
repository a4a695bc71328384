"""The settings of `cma_es`. This module does not import torch."""

from dataclasses import dataclass
from typing import Annotated, Any

from msgspec import Meta

from allocenv.agents.config.bounds import Count
from allocenv.agents.registry import AgentSettings

TOTAL_STEPS = 1_000_000


@dataclass(frozen=True)
class CmaEsParams:
    """The hyperparameters of `cma_es`.

    Args:
        population_size: the number of candidates in a generation. No more cores than that are used.
        decisions_per_candidate: each plays as many whole episodes as take about this long, and at least one. By
            default, the number follows the length of the training.
        step_size: the initial standard deviation of the weights, for standardised features.
        min_step_size: a floor for it.
        averaged_generations: the policy is a moving average of the distribution's means, with this time constant.
        products: whether the features are also multiplied by those of the context and of a single item.
    """

    population_size: Annotated[int, Meta(ge=4, le=10_000)] = 16
    decisions_per_candidate: Count | None = None
    step_size: Annotated[float, Meta(gt=0, le=1e6)] = 1.0
    min_step_size: Annotated[float, Meta(ge=0, le=1e6)] = 0.0
    averaged_generations: Count = 10
    products: bool = True


class CmaEsSettings(AgentSettings):
    """The part of `CmaEsAgent` that is needed to read its config."""

    Params = CmaEsParams
    unused_settings = (
        *("n_envs", "learning_rate", "learning_rate_decay", "reward_scale"),
        *("shards", "shard_timeout", "device", "num_threads", "env_threads"),
    )

    @classmethod
    def default_settings(cls, agent_params: Any) -> dict[str, Any]:
        return {"total_steps": TOTAL_STEPS}
