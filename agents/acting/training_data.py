"""Whether an agent has seen instances in training, which would make an evaluation on them invalid."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.core import Instance, Problem
from allocenv.core.instances.instance_sets import INSTANCES_PER_SET
from allocenv.core.instances.own_data import all_instances
from allocenv.core.instances.supply import InstanceList
from allocenv.problems.registry import PROBLEMS, built_in, spec_of
from allocenv.utils.hashing import fingerprint

N_TRAINING_INSTANCES = 256  # training instances to resample and compare with the evaluation instances


@dataclass(frozen=True)
class SeenData:
    """The checksums of the user's data that a run has met. It stores them, since files move, change and go.

    Attributes:
        training: those of its training data; empty unless that came from files.
        validation: those of any other files, which have chosen its checkpoint.
    """

    training: tuple[str, ...] = ()
    validation: tuple[str, ...] = ()

    @classmethod
    def of(cls, config: RunConfig) -> "SeenData":
        """Read the config's files."""
        has_two_sources = "source" in config.train_params
        return cls(_checksums(config), _checksums(replace(config, train_params={})) if has_two_sources else ())


def count_seen(problem: Problem, instances: Iterable[Instance], checksums: Collection[str]) -> int:
    """Return how many of the instances have data with one of these checksums."""
    known = set(checksums)
    return sum(not known.isdisjoint(spec_of(problem).own_data.checksums(instance)) for instance in instances if known)


def trained_on(problem: Problem, training_problem: Problem, instances: Iterable[Instance], seed: int) -> bool:
    """Return whether a training run with this seed starts episodes on any of the instances, or on part of their data.

    Args:
        problem: the problem used for evaluation.
        training_problem: the problem used for training.
        instances: the evaluation instances.
        seed: the training seed.
    """
    return count_shared(problem, instances, _training_instances(training_problem, seed)) > 0


def count_shared(problem: Problem, instances: Iterable[Instance], others: Sequence[Instance]) -> int:
    """Return how many of the instances are among the others, or have data in common with one."""
    if problem.instances_share_data:
        return sum(any(problem.overlap(instance, other) for other in others) for instance in instances)

    other_fingerprints = set(map(fingerprint, others))
    return sum(fingerprint(instance) in other_fingerprints for instance in instances)


def has_seen_all_its_data(config: RunConfig) -> bool:
    """Return whether a run's problem is defined by files or a list, of which training holds out no part."""
    if "source" in config.train_params:
        return False

    problem = config.make_validation_problem()
    if not isinstance(problem.instance_supply, InstanceList):
        return bool(config.source_paths) and not problem.instances_share_data

    # Of a list of traces, episodes start on parts.
    instance = problem.sample_instance(np.random.default_rng(0))
    return any(instance is example for example in problem.instance_supply.examples)


def listed_validation_instances(config: RunConfig) -> Sequence[Instance]:
    """Return the data that a run validates on, if that is a list or files of its own, of which no part is held out."""
    as_only_source = replace(config, train_params={})
    if "source" not in config.train_params or not has_seen_all_its_data(as_only_source):
        return ()
    return list(all_instances(as_only_source.make_problem()))


def why_no_test_data(config: RunConfig) -> str:
    """Return why a run can be judged only on data that the user names; nothing if its own set `test` will do."""
    if config.test_files:
        return ""
    if has_seen_all_its_data(config):
        return "the agent has seen all of its source"
    return "its `source` has chosen the checkpoint" if listed_validation_instances(config) else ""


def overlap_note(config: RunConfig) -> str:
    """Return a sentence if a run's validation data is partly its training data; otherwise nothing."""
    instances = listed_validation_instances(config)
    if not instances and config.source_paths and "source" in config.train_params:
        instances = config.make_validation_problem().validation_instances(INSTANCES_PER_SET)
    if not instances:
        return ""

    problem = config.make_problem()
    n_shared = count_shared(problem, instances, _training_instances(problem, config.seed))
    n_shared = max(n_shared, count_seen(problem, instances, _checksums(config)))
    if n_shared == 0:
        return ""
    return (
        f"{n_shared} of the {len(instances)} validation instances overlap with the training data, so the validation "
        "flatters the agent. Take them out of `source` or of `train_params.source`."
    )


def _checksums(config: RunConfig) -> tuple[str, ...]:
    if not config.source_paths or "source" not in PROBLEMS[config.problem].sampling_params:
        return ()

    problem = config.make_problem()
    own_data = spec_of(problem).own_data
    return tuple(
        sorted({checksum for data in own_data.training_data(problem) for checksum in own_data.checksums(data)})
    )


def _training_instances(problem: Problem, seed: int) -> Sequence[Instance]:
    rngs = (np.random.default_rng([seed, row]) for row in range(N_TRAINING_INSTANCES))
    return _listed_instances(problem) or [problem.sample_instance(rng) for rng in rngs]


def _listed_instances(problem: Problem) -> Sequence[Instance]:
    """Return the list that a user's problem has as its source. A built-in one may play only parts of its entries."""
    supply = problem.instance_supply
    return supply.examples if isinstance(supply, InstanceList) and not built_in(type(problem)) else ()
