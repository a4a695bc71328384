"""The settings of the two-stage agent. This module does not import torch."""

from dataclasses import dataclass, field
from typing import Annotated, Any

from msgspec import Meta

from allocenv.agents.config.bounds import Coefficient, Size, UnitInterval
from allocenv.agents.sb3.params import PPOParams, SB3Settings
from allocenv.utils.errors import FieldError

TREE = "tree"  # the default network
DEFAULT_N_QUERIES = 4


@dataclass(frozen=True)
class TwoStageParams(PPOParams):
    """Network and PPO hyperparameters. The PPO ones use SB3's names. A user's problem has the defaults of `recipe.py`.

    Args:
        n_queries: the number of learned queries that summarise the bins.
        network: `tree`, which reads the arrays that every problem has; `graph`, which reads the problem's graph;
            `linear` or `linear_graph`, their controls without hidden layers; or a subclass of
            `allocenv.BaseTwoStageNetwork` or `allocenv.BaseGraphNetwork` as `module:Class`. It is built with
            `network_kwargs`, and with `width` and `n_queries` if it has such arguments.
            For a problem of your own, the default is `graph`, unless that is too large or a setting needs `tree`.
        network_kwargs: further arguments of the network's constructor.
        optimizer_kwargs: further arguments of the optimiser, such as `weight_decay`.
        ent_coef_decay: whether `ent_coef` falls linearly to zero over the training.
        ortho_init: whether the linear layers start with orthogonal weights, unless the network initialises them.
        output_gain: with `ortho_init`, the initial norm of the output layers. With Adam, a large one lets the logits
            move fast at a low learning rate, where a high rate would saturate the hidden units.
        group_size: how many of the `train.n_envs` environments play the same instance, as each other's baseline; see
            `episode_groups.py`.
        critic: whether to learn a value function. Without one, `group_size` must be above 1 and `n_steps` should cover
            a whole episode. `gae_lambda` is then 1 and `vf_coef` is 0, whatever the config says.
        macro_credit: whether to share a reward with the earlier, unrewarded moves out of the same bin.
        sequence_length: how many consecutive steps stay together in PPO's minibatches. If an action changes only a few
            bins, longer sequences are much faster to learn from; see `grouping.py`.
        sampling_temperature: the softmax temperature at which the trained agent samples episodes to keep the best.
        ppo_variants: changes to this config, such as `{ params.n_pms = 9, agent_params.gamma = 0.8 }`. The same network
            also learns by PPO with each of them, one rollout at a time. Step counts, curves and validation cover only
            the config itself, whose learning rate decay they follow.
        ppo_variants_start: the fraction of PPO's steps that is spent on the problem alone, before the variants join.
        ppo_variants_every: the steps on the problem between two turns of the variants; at least one rollout.
    """

    gamma: UnitInterval = 1.0  # episodes are short and their return is the objective
    vf_coef: Coefficient = 0.2
    n_queries: Size = DEFAULT_N_QUERIES
    network: str = TREE
    network_kwargs: dict[str, Any] = field(default_factory=dict)
    optimizer_kwargs: dict[str, Any] = field(default_factory=dict)
    ent_coef_decay: bool = False
    ortho_init: bool = True
    output_gain: Coefficient = 1.0
    group_size: Size = 1
    critic: bool = True
    macro_credit: bool = False
    sequence_length: Size = 1
    sampling_temperature: Annotated[float, Meta(gt=0)] = 1.0
    ppo_variants: tuple[dict[str, Any], ...] = ()
    ppo_variants_start: UnitInterval = 0.0
    ppo_variants_every: Annotated[int, Meta(ge=1)] = 1

    def __post_init__(self) -> None:
        if self.critic:
            return
        if self.group_size == 1:
            raise FieldError("group_size", "at least 2 without a critic: an episode needs a baseline")

        object.__setattr__(self, "gae_lambda", 1.0)
        object.__setattr__(self, "vf_coef", 0.0)


class TwoStageSettings(SB3Settings):
    """The part of `TwoStageAgent` that is needed to read its config."""

    Params = TwoStageParams
