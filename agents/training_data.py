"""Whether an agent has seen instances in training, which would make an evaluation on them invalid."""

from collections.abc import Iterable, Sequence

import numpy as np

from allocenv.agents.config import RunConfig
from allocenv.core import Instance, Problem
from allocenv.core.instances.supply import InstanceList
from allocenv.problems.registry import built_in
from allocenv.utils.hashing import fingerprint

N_TRAINING_INSTANCES = 256  # training instances to resample and compare with the evaluation instances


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
    """Return the data that a run on a user's problem validates on, if that is a list or files of its own."""
    if "source" not in config.train_params:
        return ()
    return _listed_instances(config.make_validation_problem())


def why_no_test_data(config: RunConfig) -> str:
    """Return why a run can be judged only on data that the user names; nothing if its own set `test` will do."""
    if has_seen_all_its_data(config):
        return "the agent has seen all of its source"
    return "its `source` has chosen the checkpoint" if listed_validation_instances(config) else ""


def overlap_note(config: RunConfig) -> str:
    """Return a sentence if a run's validation data is partly its training data; otherwise nothing."""
    instances = listed_validation_instances(config)
    if not instances:
        return ""

    problem = config.make_problem()
    n_shared = count_shared(problem, instances, _training_instances(problem, config.seed))
    if n_shared == 0:
        return ""
    return (
        f"{n_shared} of the {len(instances)} validation instances overlap with the training data, so the validation "
        "flatters the agent. Take them out of `source` or of `train_params.source`."
    )


def _training_instances(problem: Problem, seed: int) -> Sequence[Instance]:
    rngs = (np.random.default_rng([seed, row]) for row in range(N_TRAINING_INSTANCES))
    return _listed_instances(problem) or [problem.sample_instance(rng) for rng in rngs]


def _listed_instances(problem: Problem) -> Sequence[Instance]:
    """Return the list that a user's problem has as its source. A built-in one may play only parts of its entries."""
    supply = problem.instance_supply
    return supply.examples if isinstance(supply, InstanceList) and not built_in(type(problem)) else ()
