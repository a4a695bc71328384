"""The named instance sets, and the split of a source's prompts into a half for training and a half for testing."""

from collections.abc import Mapping

import numpy as np

from allocenv.core.instances.instance_sets import INSTANCES_PER_SET, TEST, VALIDATION
from allocenv.problems.budget.instances.pool import Pool
from allocenv.utils.errors import UserError

VERSION = 2  # incremented whenever the content of a set changes

#: The description of each set, for `allocenv list budget`.
INSTANCE_SETS = {
    TEST: f"{INSTANCES_PER_SET} synthetic pools of prompts; with a `source`, they come from its held-out half",
    VALIDATION: f"{INSTANCES_PER_SET} others, for tuning; with a `source`, from the half for training",
    "boinf": "prompts with the recorded samples of six reasoning models on AIME, GPQA and MATH-500, with real lengths",
    "grpo": "prompts from a real GRPO run, whose success rates drift; it has no lengths, so tokens are rollouts",
}


def half_of(pools: Mapping[str, Pool], held_out: bool) -> dict[str, Pool]:
    """Return the pools with only the prompts of one half. A prompt is in the same half in all pools.

    Raises:
        UserError: the half is empty.
    """
    halves = {name: pool.select(np.flatnonzero(pool.keys % 2 == held_out)) for name, pool in pools.items()}
    if any(half.n_prompts == 0 for half in halves.values()):
        purpose = "testing" if held_out else "training"
        raise UserError(f"source: none of its few prompts is in the half for {purpose}. Log more prompts.")
    return halves
