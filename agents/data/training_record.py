"""How an agent was trained, as far as an evaluation must know to give it the right problem and to judge it fairly."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.data.training_data import RunData, are_shared, training_instances
from allocenv.agents.files.model_cards import ModelCard
from allocenv.core import Instance, Problem
from allocenv.core.instances.instance_sets import TEST
from allocenv.core.instances.origin import SYNTHETIC
from allocenv.core.instances.own_data import all_instances
from allocenv.problems.origins import origin_of
from allocenv.problems.registry import PROBLEMS, are_related, built_in, has_built_in_solvers
from allocenv.utils.errors import UserError
from allocenv.utils.files.paths import MissingData


@dataclass(frozen=True)
class TrainingRecord:
    """The training of an agent that `allocenv.train` has made.

    Args:
        name: the agent's name, for messages.
        config: the training configuration.
        card: the model card of a pretrained agent; None for a user's own.
        data: the roles and the history of its data.
        environment: the id on which it was trained; empty for a user's own problem.
        version: the version of allocenv that has trained it; None if that is this one, or is not known.
        origin: the run's folder, or the file of the exported weights.
    """

    name: str
    config: RunConfig
    card: ModelCard | None
    data: RunData
    environment: str
    version: str | None = None
    origin: Path | None = None

    @property
    def problem_class(self) -> type[Problem]:
        """The class on which the agent was trained."""
        return PROBLEMS[self.config.problem]

    @property
    def params(self) -> dict[str, Any]:
        """The problem's parameters in training. Of a pretrained agent, only those that its weights require."""
        return self.usable_config.params_in_training if self.card is None else dict(self.card["offer"]["params"])

    def judged_params(self, problem_class: type[Problem]) -> dict[str, Any]:
        """Return the parameters with which `evaluate` plays the agent by default, without any data that is gone."""
        if self.card is not None:
            return self.params

        params = dict(self.usable_config.params)
        if self.has_its_data and all(Path(file).exists() for file in self.data.test):
            params = self.data.test_params(params)
        return params | self.interface(problem_class)

    def validate_class(self, problem_class: type[Problem]) -> None:
        """Raise UserError unless the agent was trained on this class, or on a variant of the same problem."""
        if not are_related(self.problem_class, problem_class):
            expected = built_in(problem_class) or problem_class.__name__
            raise UserError(f"{self.name}: problem: found {self.config.problem!r}, expected {expected!r}.")

    def validate_rules(self, problem_class: type[Problem], command: str) -> None:
        """Raise UserError if a command would play the agent on a class that lacks the rules of its training."""
        if drops_rules(self.problem_class, problem_class):
            raise UserError(
                f"{self.name} was trained under the rules of {self.config.problem}, and {command} would ignore them. "
                "To play it under those, name its run alone to `evaluate` or `watch`."
            )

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

    @property
    def objectives(self) -> list[str]:
        """What the agent has trained to minimise: the objective of its problem, and then those of its variants."""
        config = self.usable_config
        variants = []
        for changes in getattr(config.agent_params, "ppo_variants", ()):
            with suppress(UserError, MissingData):  # its files may be gone
                variants.append(config.variant(changes).make_problem().minimises)
        return list(dict.fromkeys([self.make_problem().minimises, *variants]))

    def exposures(self, problem: Problem, instances: Sequence[Instance], are_generated: bool = False) -> list[Exposure]:
        """Return how much the agent and its ancestors have seen of each instance.

        Args:
            problem: the problem of the instances. Raises UserError if it is unrelated to the agent's.
            instances: the instances.
            are_generated: whether they are a set of one of our generators. No training can have the seeds of those.
        """
        self.validate_class(type(problem))
        history = self.data.history
        if not (self.card or history.training or self.has_its_data):
            history = replace(history, is_complete=False)

        exposures = history.exposures(problem, instances)
        if are_generated and not history.training and origin_of(self.make_problem(), TEST) == SYNTHETIC:
            return exposures

        for exposure, seen_instances in self._seen_without_checksums(problem):
            for index in np.flatnonzero(are_shared(problem, instances, seen_instances)):
                exposures[index] = max(exposures[index], exposure)
        return exposures

    def _seen_without_checksums(self, problem: Problem) -> Iterator[tuple[Exposure, Sequence[Instance]]]:
        """Yield the training and validation instances, where the history's checksums may not cover them."""
        if not self.has_its_data:
            return

        has_files = bool(self.data.train and self.data.files)  # their checksums hold, whatever has become of them
        if _has_own_overlap(problem) or not has_files:
            yield Exposure.TRAINED, training_instances(self.make_problem(), self.config.seed)
        if _has_own_overlap(problem) and self.data.validation and "source" in self.config.train_params:
            yield Exposure.VALIDATED, list(all_instances(self.config.make_validation_problem()))


def drops_rules(trained_on: type[Problem], played_on: type[Problem]) -> bool:
    """Return whether one class has changed the rules of a built-in problem, and the other has the built-in ones."""

    def has_built_in_rules(problem_class: type[Problem]) -> bool:
        return has_built_in_solvers(problem_class) and not problem_class.changes_rules

    is_subclass = built_in(trained_on) is not None and are_related(trained_on, played_on)
    return is_subclass and has_built_in_rules(played_on) and not has_built_in_rules(trained_on)


def _can_read(config: RunConfig) -> bool:
    try:
        config.make_problem().sample_instance(np.random.default_rng(0))
        if "source" in config.params:
            config.make_validation_problem().sample_instance(np.random.default_rng(0))
    except UserError, MissingData:
        return False
    return True


def _has_own_overlap(problem: Problem) -> bool:
    """Return whether the user's `overlap` may find more than equal checksums do. It needs the data itself."""
    return problem.instances_share_data and not built_in(type(problem))
