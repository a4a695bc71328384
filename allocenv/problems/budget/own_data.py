"""A user's rollout log in `train --input`: half of its prompts are held out."""

from collections.abc import Iterable

import numpy as np

from allocenv.core.instances.own_data import DataSplit, OwnData, all_instances
from allocenv.problems.budget.instances.pool import Instance, Pool
from allocenv.problems.budget.problem import Budget


def split(problem: Budget) -> DataSplit:
    """Describe the halves. The problem makes them by itself."""
    n_all, n_training = _count_prompts(problem.source_pools.values()), _count_prompts(problem.training_pools)
    return DataSplit(f"{n_all - n_training:,} of the {n_all:,} prompts in {problem.source}")


def training_data(problem: Budget) -> Iterable[Instance | Pool]:
    """Return the training half of a log, or all instances of a stored set."""
    return all_instances(problem) if problem.instance_supply else problem.training_pools


def checksums(data: Instance | Pool) -> Iterable[str]:
    """Return the key of each prompt."""
    pool = data if isinstance(data, Pool) else data.pool
    return map(str, pool.keys.tolist())


def _count_prompts(pools: Iterable[Pool]) -> int:
    return len(np.unique(np.concatenate([pool.keys for pool in pools])))


OWN_DATA = OwnData(split, training_data, checksums, reading_params=("columns",))
