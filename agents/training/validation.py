"""Evaluation during training, on the validation instances used to select the best checkpoint."""

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.agents.base import build_for_acting
from allocenv.agents.config import RunConfig
from allocenv.agents.config.train import N_EVALUATIONS
from allocenv.agents.registry import agent_class
from allocenv.core import Problem
from allocenv.core.instances.instance_sets import INSTANCES_PER_SET, VALIDATION, label_distinct
from allocenv.core.instances.supply import InstanceList
from allocenv.core.reporting.statistics import means_by_name
from allocenv.core.solving.rollout import PlayedEpisode, Policy, rollout
from allocenv.problems.registry import built_in, spec_of

OBJECTIVE = "objective"  # the metric to minimise
SCORE = "score"  # the objective on the scale from the naive method to the best rule
RETURN = "return"  # the sum of an episode's rewards
INVALID = "invalid"  # the fraction of episodes that are unfinished or contain an illegal action

DECISION_SHARE = 0.1  # all validations together get this share of the training's decisions
FREE_DECISIONS = 5_000  # so many decisions take only a moment, and even a short training gets them
MIN_EVALUATIONS = 10  # whatever they cost, since fewer points make no curve

# The numbers of instances on a user's problem
MAX_DECISIONS = 10_000  # the most decisions of one validation
MIN_INSTANCES = 4
CHOICE_DECISIONS = 15_000  # the decisions that each run plays when one of several is chosen
MAX_CHOICE_INSTANCES = 500

#: Metric values by name. Evaluation metrics always include `OBJECTIVE`.
type Metrics = Mapping[str, float]
#: A function that returns a policy's metrics, such as a `Validation` instance.
type PolicyEvaluator = Callable[[Policy], Metrics]


class MeanMetrics(dict[str, float]):
    """The means of metrics over instances.

    Attributes:
        objectives: each instance's objective, for paired comparisons.
        first_episode: the episode on the first instance, for a picture.
    """

    def __init__(self, means: Metrics, objectives: Sequence[float], first_episode: PlayedEpisode | None = None) -> None:
        super().__init__({name: float(value) for name, value in means.items()})
        self.objectives = [float(objective) for objective in objectives]
        self.first_episode = first_episode


class Validation:
    """A fixed set of held-out instances for checkpoint selection: the problem's `validation_instances`.

    Args:
        problem: the problem as it is evaluated.
        n_instances: how many instances to take; by default the number in the problem's spec. Duplicates are left out.

    Attributes:
        may_grow: whether nobody has fixed the number of instances, so that the choice of a run may take more.
    """

    def __init__(self, problem: Problem, n_instances: int | None = None) -> None:
        has_usual_size = spec_of(problem).n_validation_instances == INSTANCES_PER_SET
        self.given_problem = problem
        self.n_requested = n_instances or self._default_size()
        self.may_grow = n_instances is None and not built_in(type(problem)) and has_usual_size

        members = label_distinct(VALIDATION, problem.validation_instances(self.n_requested))
        self.instances = [instance for _, instance in members]

    @classmethod
    def of(cls, config: RunConfig) -> Validation:
        """Return the validation of a config's runs. It does not depend on the agent, or on what it trains on."""
        return cls(config.make_validation_problem(), config.train.n_eval_episodes)

    @cached_property
    def problem(self) -> Problem:
        """The problem that holds the data of the instances. It keeps its sizes, which a network may depend on.

        It has the built-in reward, so that the return of a variant can be compared with that of its control.
        """
        fitted_problem = self.given_problem.for_instances(self.instances)
        problem = fitted_problem if fitted_problem.sizes == self.given_problem.sizes else self.given_problem
        return problem.without_shaping()

    def for_choosing(self) -> Validation:
        """Return the validation that chooses among several runs. It has more instances, if the problem draws them."""
        if not self.may_grow or isinstance(self.given_problem.instance_supply, InstanceList):
            return self

        n_instances = min(CHOICE_DECISIONS // self._episode_length, MAX_CHOICE_INSTANCES)
        return Validation(self.given_problem, max(n_instances, self.n_requested))

    def n_affordable(self, n_decisions: float) -> int:
        """Return how often to validate a training of this many decisions."""
        budget = max(DECISION_SHARE * n_decisions, FREE_DECISIONS)
        return int(np.clip(budget // (len(self.instances) * self._episode_length), MIN_EVALUATIONS, N_EVALUATIONS))

    def _default_size(self) -> int:
        """Return the spec's number of instances. If it has none of its own, long episodes get fewer than usual."""
        n_instances = spec_of(self.given_problem).n_validation_instances
        if built_in(type(self.given_problem)) or n_instances != INSTANCES_PER_SET:
            return n_instances
        return int(np.clip(MAX_DECISIONS // self._episode_length, MIN_INSTANCES, n_instances))

    @cached_property
    def _episode_length(self) -> int:
        return max(self.given_problem.expected_steps(self.given_problem.validation_instances(1)[0]), 1)

    def __call__(self, policy: Policy) -> MeanMetrics:
        """Play one episode on each instance; return the means of their final metrics, `RETURN` and `INVALID`."""
        episodes = rollout(self.problem, self.instances, policy)

        means = means_by_name(episode.metrics for episode in episodes)
        means[RETURN] = float(np.mean([episode.rewards.sum(dtype=np.float64) for episode in episodes]))
        means[INVALID] = float(np.mean([not episode.valid for episode in episodes]))
        return MeanMetrics(means, [episode.cost for episode in episodes], episodes[0])


class ValidationRank(NamedTuple):
    """The key by which validations are ranked; lower is better.

    An unfinished episode can have the lowest objective of all. So fewer invalid episodes rank first, and among
    validations with as many, the higher return.
    """

    invalid_share: float
    cost: float  # the objective if all episodes are valid, and otherwise minus the return

    @classmethod
    def of(cls, metrics: Metrics) -> ValidationRank:
        """Return the rank of a validation's metrics."""
        invalid_share = metrics.get(INVALID, 0.0) or float(math.isnan(metrics[OBJECTIVE]))
        return cls(invalid_share, -metrics[RETURN] if invalid_share else metrics[OBJECTIVE])

    @property
    def is_valid(self) -> bool:
        """Whether every episode was legal and finished."""
        return self.invalid_share == 0


def with_params_that_fit(config: RunConfig) -> RunConfig:
    """Return the config, with `train_params` moved into `params` if its network cannot act on other sizes."""
    training_problem = config.make_problem()
    validation_problem = config.make_validation_problem()
    agent_class(config.agent).validate_problem(config, validation_problem)

    if not config.train_params or training_problem.sizes == validation_problem.sizes:
        return config
    if _weight_shapes(config, training_problem) == _weight_shapes(config, validation_problem):
        return config
    return replace(config, params=config.params_in_training, train_params={})


def _weight_shapes(config: RunConfig, problem: Problem) -> list[tuple[int, ...]]:
    with closing(build_for_acting(config, problem)) as agent:
        return [tuple(tensor.shape) for tensor in agent.weights().values()]
