"""The trainings behind the overview of results: three learners for each default config and each harder variant."""

import shlex
from collections.abc import Mapping
from typing import Any, NamedTuple

from allocenv.agents.config import RunConfig
from allocenv.agents.config.overrides import format_assignments
from allocenv.agents.registry import agent_class
from allocenv.agents.two_stage.networks import reads_graph

LINEAR, SB3, TWO_STAGE = "linear_policy", "maskable_ppo", "two_stage"
N_SEEDS = {LINEAR: 3, SB3: 3, TWO_STAGE: 5}


class Training(NamedTuple):
    """The arguments of `allocenv.train`, apart from the seeds. Without `steps`, the config's length applies."""

    config: str
    overrides: Mapping[str, Any] = {}
    steps: int | None = None

    def command(self, first_seed: int, n_seeds: int) -> str:
        """Return the command that trains these seeds."""
        words = ["allocenv", "train", self.config, "--seed", str(first_seed), "--seeds", str(n_seeds)]
        if self.steps:
            words += ["--steps", str(self.steps)]
        for assignment in format_assignments(self.overrides):
            words += ["--set", assignment]
        return shlex.join(words)

    def decisions(self) -> int:
        """Return the length of the training."""
        config = RunConfig.load(self.config, self.overrides)
        return self.steps or agent_class(config.agent).step_unit(config.make_problem()).count(config.train.total_steps)


class Rivals(NamedTuple):
    """MaskablePPO's training on the problem of one of our configs, and the name of the pretrained agent for it."""

    sb3: Training
    pretrained: str | None


#: By the name of our agent's config
RIVALS = {
    "vm": Rivals(Training("vm/maskable_ppo"), "vm_two_stage"),
    "storage": Rivals(Training("storage/maskable_ppo"), "storage_two_stage"),
    "task": Rivals(Training("task/maskable_ppo"), "task_two_stage"),
    "budget": Rivals(Training("budget/maskable_ppo"), "budget_two_stage"),
    "vm/plain": Rivals(Training("vm/maskable_ppo", {"observation": "plain"}), None),
    # Its own discount of zero suits only the shaped reward.
    "storage/saving": Rivals(Training("storage/maskable_ppo", {"reward": "saving", "agent_params.gamma": 0.99}), None),
    "task/members": Rivals(Training("task/members_maskable_ppo"), "task_members"),
    "budget/rounds": Rivals(Training("budget/rounds_maskable_ppo"), "budget_rounds"),
}


def training_of(config: str, learner: str) -> Training:
    """Return a learner's training on the problem of one of our configs. None gets fewer decisions than our agent."""
    ours = Training(config)
    if learner == SB3:
        sb3 = RIVALS[config].sb3
        return sb3._replace(steps=ours.decisions()) if sb3.decisions() < ours.decisions() else sb3

    network = RunConfig.load(config).agent_params.network
    linear = "linear_graph" if reads_graph(network) else "linear"
    return Training(config, {"agent_params.network": linear}) if learner == LINEAR and network != linear else ours
