"""Finding the steps of a log that merely repeat the step before them.

TRL writes its latest generation at every logging step, so with `num_iterations=4` each rollout appears four times.

Source: https://github.com/huggingface/trl/pull/2899
"""

import numpy as np

from allocenv.core import Array
from allocenv.problems.budget.readers.visits import Visits, hash_rows, sum_hashes

# A few prompts can also get the same outcomes twice by chance. But then they get other outcomes at least as often.
MIN_EVIDENCE = 5


def repeated_steps(visits: Visits) -> Array:
    """Return the steps that have the same groups as the step before, unless chance may explain that."""
    steps, step_of = np.unique(visits.step, return_inverse=True)
    questions = sum_hashes(hash_rows(visits.question), step_of, len(steps))
    groups = sum_hashes(hash_rows(visits.question, visits.content), step_of, len(steps))

    is_repeat = np.diff(groups) == 0
    n_sampled_anew = np.count_nonzero(~is_repeat & (np.diff(questions) == 0))

    # A group of equal rollouts proves nothing, since a prompt may always be solved.
    evidence = np.bincount(step_of, visits.n_distinct - 1)[1:][is_repeat].sum()
    repeats: Array = steps[1:][is_repeat & (evidence >= MIN_EVIDENCE * (1 + n_sampled_anew))]
    return repeats
