"""Where episodes start: the split of recorded questions, and the named sets for evaluation."""

from collections.abc import Sequence

import numpy as np

from allocenv.core.instances import origin
from allocenv.problems.voting.instances.samples import Recording

VERSION = 3  # incremented whenever the content of a set changes
INSTANCES_PER_SET = 100  # a batch has few questions, so its accuracy is noisy
N_SYNTHETIC_TEST_BATCHES = 800  # for a score within 0.2
BATCHES_PER_RECORDING = 5  # more would repeat its questions, with other samples

SEEDS = {"validation": 600_001, "test": 600_002, "boinf": 600_003}  # training uses smaller seeds
ORIGINS = {"synthetic": origin.SYNTHETIC, "boinf": origin.REAL, "math": origin.REAL}
INSTANCE_SETS = {
    "test": f"{N_SYNTHETIC_TEST_BATCHES} batches of synthetic questions; or batches from the held-out half of `source`",
    "validation": f"{INSTANCES_PER_SET} other batches, for tuning; of a `source`, from its training half",
    "boinf": f"{BATCHES_PER_RECORDING} batches for each of 21 pairs of a benchmark and a real reasoning model",
}


def split_questions(recordings: Sequence[Recording], held_out: bool) -> list[Recording]:
    """Return the training half or the held-out half of each recording, without those that would be empty.

    The half depends only on the question's key. So it is the same for all models, and does not change as a log grows.
    """
    halves = [recording.select(np.flatnonzero(recording.question_keys % 2 == held_out)) for recording in recordings]
    return [half for half in halves if len(half.question_keys) > 0]
