"""Assessing a finished run. It may have been lucky on the instances that chose it, so it is judged on fresh ones.

An assessment depends only on the run and on the configs of its rivals. So a repeated command has the same verdict.
"""

import math
from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.nn.threads import one_thread
from allocenv.agents.training.baselines import BaselineResults, scale_costs, start_baselines
from allocenv.agents.training.shared_folder import find_shared_folder, setting_name
from allocenv.agents.training.validation import Validation, ValidationRank
from allocenv.agents.training.validator import validated_policy
from allocenv.agents.training_data import has_seen_all_its_data
from allocenv.agents.verdict.comparison import RuleComparison, compare
from allocenv.core import Array
from allocenv.core.reporting.score import ObjectiveLabel, Verdict
from allocenv.core.solving.rollout import BATCH_INSTANCES, Policy, rollout


@dataclass(frozen=True)
class Assessment:
    """How one run of `train` does. Objectives are costs here: lower is better.

    Attributes:
        folder: the run's folder.
        config: its config.
        problem: the name of its problem, with any changed parameters, such as `vm-n_pms=20`.
        objective: the name and the natural sign of the objective.
        baselines: the results of other methods on the validation instances.
        summary: what a person can read of the policy, such as its formula.
        has_seen_source: whether the instances come from the data that the run was trained on.
        rank: the result on the validation instances that choose among several runs; None if it has no rivals.
        n_validation: the number of those instances.
        n_fresh: the number of fresh instances. The rest describes the result on these.
        n_invalid: the episodes that were unfinished or illegal.
        cost: the mean cost; inf without any episode, or with an invalid one.
        comparison: the run beside the best rule; None unless both have valid plans.
    """

    folder: Path
    config: RunConfig
    problem: str
    objective: ObjectiveLabel
    baselines: BaselineResults
    summary: str = ""
    has_seen_source: bool = False
    rank: ValidationRank | None = None
    n_validation: int = 0
    n_fresh: int = 0
    n_invalid: int = 0
    cost: float = math.inf
    comparison: RuleComparison | None = None

    @property
    def verdict(self) -> Verdict | None:
        """`"better"`, `"worse"` or `"undecided"`, against the best rule; None if there is no `comparison`."""
        return None if self.comparison is None else self.comparison.verdict


class Assessor:
    """Assesses the runs of one call that have the same validation instances. Each process plays the baselines once.

    Args:
        configs: the configs of these runs.
        out: the parent folder of all runs.

    Attributes:
        validation: the instances of the runs' curves.
        baselines: the results on the validation instances, once a training in this process has computed them.
    """

    def __init__(self, configs: Sequence[RunConfig], out: Path) -> None:
        self.configs = configs
        self.out = out
        self.config = configs[0]
        self.has_rivals = len(configs) > 1
        self.training_steps = max(config.train.total_steps for config in configs)
        self.problem_folder = self.config.folder(out).parents[1]
        self.validation = Validation.of(self.config)
        self.baselines: BaselineResults | None = None

    def __reduce__(self) -> tuple[type, tuple[object, ...]]:
        return Assessor, (self.configs, self.out)  # a worker draws the instances again, since they may be large

    @property
    def baselines_folder(self) -> Path:
        """The folder of the baselines' lines in TensorBoard."""
        return find_shared_folder(self.config, self.problem_folder)

    @property
    def cache_folder(self) -> Path:
        """The folder in which the baselines' results on a built-in problem are kept."""
        return self.baselines_folder / "cache"

    def assess(self, folder: Path) -> Assessment:
        """Play a run's agent on the instances that choose among the runs, and then on fresh ones."""
        with one_thread(), preserve_rng_state():
            if self.baselines is None:
                (self.baselines,) = start_baselines(self.validation, self.cache_folder)
            return self._assess(folder, self.baselines)

    def _assess(self, folder: Path, baselines: BaselineResults) -> Assessment:
        agent = TrainedAgent.from_run(folder)
        trainable = agent.build(self._choice.problem)
        config = agent.config
        has_own_data = bool(config.source_paths) or has_seen_all_its_data(config)

        assessment = Assessment(
            folder=folder,
            config=config,
            problem=setting_name(config.problem_name, self.baselines_folder),
            objective=ObjectiveLabel.of(trainable.problem),
            baselines=baselines,
            summary=trainable.summary(),
            has_seen_source=has_own_data and "source" not in config.train_params,
            rank=ValidationRank.of(self._choice(validated_policy(trainable))) if self.has_rivals else None,
            n_validation=len(self._choice.instances),
        )
        if not baselines.metrics or not self._fresh.instances:
            return assessment

        costs = self._fresh_costs(validated_policy(trainable))
        return replace(
            assessment,
            n_fresh=len(costs),
            n_invalid=int(np.sum(~np.isfinite(costs))),
            cost=float(costs.mean()),
            comparison=compare(costs, baselines, self._baseline_costs, self._fresh.labels),
        )

    @cached_property
    def _choice(self) -> Validation:
        return self.validation.for_choosing() if self.has_rivals else self.validation

    @cached_property
    def _fresh(self) -> Validation:
        return self._choice.fresh(self.training_steps)

    @cached_property
    def _baseline_costs(self) -> dict[str, Array]:
        assert self.baselines is not None
        names = [name for name in (self.baselines.naive, self.baselines.rule) if name is not None]
        return scale_costs(self._fresh, self.cache_folder, names)

    def _fresh_costs(self, policy: Policy) -> Array:
        instances = self._fresh.instances
        parts = (instances[first : first + BATCH_INSTANCES] for first in range(0, len(instances), BATCH_INSTANCES))

        # A policy may have a memory, so each batch gets its own copy.
        episodes = (episode for part in parts for episode in rollout(self._fresh.problem, part, copy(policy)))
        return np.array([episode.cost if episode.valid else np.inf for episode in episodes])


def best_of(rivals: Sequence[Assessment]) -> Assessment:
    """Return the one of a problem's runs that does best on the validation instances."""
    return min(rivals, key=lambda run: run.rank or ())
