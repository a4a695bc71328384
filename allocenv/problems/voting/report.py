"""What voting adds to `allocenv evaluate voting`."""

from collections.abc import Sequence

import numpy as np

from allocenv.core.reporting.report import Baselines, Report
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.samples import Questions

BASELINES = Baselines(naive="self_consistency", rule="index", search="gittins", pretrained="two_stage")


def notes(problem: Voting, instances: Sequence[Questions]) -> list[str]:
    """Return a caution if the batches have questions in common."""
    keys = np.concatenate([instance.question_keys for instance in instances])
    n_distinct = len(np.unique(keys))
    if n_distinct == len(keys):
        return []

    half = " (of a source, only the held-out half is used)" if problem.recordings else ""
    return [
        f"Caution: these batches repeat {n_distinct:,} questions{half}. The intervals hold for these questions, "
        "and would be wider for new ones."
    ]


REPORT = Report(baselines=lambda problem: BASELINES, notes=notes)
