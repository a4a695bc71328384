"""How an agent was trained, as far as an evaluation must know to give it the right problem and to judge it fairly."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from allocenv.agents.config import RunConfig
from allocenv.agents.files.model_cards import ModelCard
from allocenv.agents.training_data import count_shared, listed_validation_instances, trained_on
from allocenv.core import Instance, Problem
from allocenv.problems.registry import PROBLEMS, are_related, built_in
from allocenv.utils.errors import UserError
from allocenv.utils.paths import MissingData


@dataclass(frozen=True)
class TrainingRecord:
    """The training of an agent that `allocenv.train` has made.

    Args:
        name: the agent's name, for messages.
        config: the training configuration.
        card: the model card of a pretrained agent; None for a user's own.
    """

    name: str
    config: RunConfig
    card: ModelCard | None

    @property
    def problem_class(self) -> type[Problem]:
        """The class on which the agent was trained."""
        return PROBLEMS[self.config.problem]

    @property
    def params(self) -> dict[str, Any]:
        """The problem's parameters in training. Of a pretrained agent, only those that its weights require."""
        return self.config.params_in_training if self.card is None else dict(self.card["offer"]["params"])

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

    def make_problem(self) -> Problem:
        """Return the training problem. A pretrained agent acts without the real data that it has learned on."""
        problem = self.config.make_problem()
        if self.card is not None:
            try:
                _ = problem.max_steps  # loads the data
            except MissingData:
                return replace(self.config, train_params={}).make_problem()
        return problem

    def count_validated_on(self, problem: Problem, instances: Sequence[Instance]) -> int:
        """Return how many of the instances overlap with the user's data that has chosen the agent's checkpoint."""
        validation_instances = listed_validation_instances(self.config)
        return count_shared(problem, instances, validation_instances) if validation_instances else 0

    def was_trained_on(self, problem: Problem, instances: Sequence[Instance]) -> bool:
        """Return whether the agent is known to have been trained on any of these instances."""
        self.validate_class(type(problem))
        return trained_on(problem, self.make_problem(), instances, self.config.seed)
