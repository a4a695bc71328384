"""How an agent was trained, as far as an evaluation must know to give it the right problem and to judge it fairly."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from allocenv.agents.acting.training_data import (
    SeenData,
    count_seen,
    count_shared,
    listed_validation_instances,
    trained_on,
)
from allocenv.agents.config import RunConfig
from allocenv.agents.files.model_cards import ModelCard
from allocenv.core import Instance, Problem
from allocenv.problems.registry import PROBLEMS, are_related, built_in
from allocenv.utils.errors import UserError
from allocenv.utils.files.paths import MissingData


@dataclass(frozen=True)
class TrainingRecord:
    """The training of an agent that `allocenv.train` has made.

    Args:
        name: the agent's name, for messages.
        config: the training configuration.
        card: the model card of a pretrained agent; None for a user's own.
        seen: the checksums of the user's files as they were in training.
    """

    name: str
    config: RunConfig
    card: ModelCard | None
    seen: SeenData

    @property
    def problem_class(self) -> type[Problem]:
        """The class on which the agent was trained."""
        return PROBLEMS[self.config.problem]

    @property
    def params(self) -> dict[str, Any]:
        """The problem's parameters in training. Of a pretrained agent, only those that its weights require."""
        return self.usable_config.params_in_training if self.card is None else dict(self.card["offer"]["params"])

    def validate_class(self, problem_class: type[Problem]) -> None:
        """Raise UserError unless the agent was trained on this class, or on a variant of the same problem."""
        if not are_related(self.problem_class, problem_class):
            expected = built_in(problem_class) or problem_class.__name__
            raise UserError(f"{self.name}: problem: found {self.config.problem!r}, expected {expected!r}.")

    def interface(self, problem_class: type[Problem]) -> dict[str, Any]:
        """Return the values that the agent needs of the `interface_params` of a class. See `validate_class`."""
        self.validate_class(problem_class)
        params = self.config.params_in_training
        return {name: params.get(name, getattr(problem_class, name)) for name in problem_class.interface_params}

    @cached_property
    def usable_config(self) -> RunConfig:
        """The config, without the data that it names if that cannot be read here. An agent acts without it."""
        config = self.config
        if "source" not in config.params_in_training or _can_read(config):
            return config

        names = {*self.problem_class.sampling_params, *self.problem_class.generator_params}
        params, train_params = (
            {name: value for name, value in table.items() if name not in names}
            for table in (config.params, config.train_params)
        )
        return replace(config, params=params, train_params=train_params)

    @property
    def has_its_data(self) -> bool:
        """Whether all that the config names as a source can be read here."""
        return self.usable_config is self.config

    def make_problem(self) -> Problem:
        """Return the training problem of the `usable_config`."""
        return self.usable_config.make_problem()

    def count_validated_on(self, problem: Problem, instances: Sequence[Instance]) -> int:
        """Return how many of the instances overlap with the user's data that has chosen the agent's checkpoint."""
        n_seen = count_seen(problem, instances, self.seen.validation)
        if self.seen.validation and not _has_own_overlap(problem):
            return n_seen

        listed = listed_validation_instances(self.usable_config)
        return max(n_seen, count_shared(problem, instances, listed) if listed else 0)

    def was_trained_on(self, problem: Problem, instances: Sequence[Instance]) -> bool:
        """Return whether the agent is known to have been trained on any of these instances."""
        self.validate_class(type(problem))
        if count_seen(problem, instances, self.seen.training):
            return True
        if not self.has_its_data or (self.seen.training and not _has_own_overlap(problem)):
            return False
        return trained_on(problem, self.make_problem(), instances, self.config.seed)


def _can_read(config: RunConfig) -> bool:
    try:
        config.make_problem().sample_instance(np.random.default_rng(0))
        if "source" in config.params:
            config.make_validation_problem().sample_instance(np.random.default_rng(0))
    except (UserError, MissingData):
        return False
    return True


def _has_own_overlap(problem: Problem) -> bool:
    """Return whether the user's `overlap` may find more than equal checksums do. It needs the data itself."""
    return problem.instances_share_data and not built_in(type(problem))
