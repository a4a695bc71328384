"""Finding the steps of a log that merely repeat the step before them.

TRL writes its latest generation at every logging step, so with `num_iterations=4` each rollout appears four times.

Source: https://github.com/huggingface/trl/pull/2899
"""

from collections.abc import Hashable, Mapping
from itertools import pairwise
from typing import NamedTuple

# A few prompts can also get the same outcomes twice by chance. But then they get other outcomes at least as often.
MIN_EVIDENCE = 5


class GroupSummary(NamedTuple):
    """The rollouts of one prompt in one step."""

    content: Hashable  # all that the log says about them, in a form that does not depend on their order
    n_distinct: int  # how many of them can be told apart, by their responses or else by their outcomes


def repeated_steps(groups_by_step: Mapping[float, Mapping[int, GroupSummary]]) -> set[float]:
    """Return the steps that have the same groups as the step before, unless chance may explain that."""
    repeats = set()
    n_sampled_anew = 0
    for previous, step in pairwise(sorted(groups_by_step)):
        if groups_by_step[step] == groups_by_step[previous]:
            repeats.add(step)
        elif groups_by_step[step].keys() == groups_by_step[previous].keys():
            n_sampled_anew += 1

    # A group of equal rollouts proves nothing, since a prompt may always be solved.
    evidence = sum(group.n_distinct - 1 for step in repeats for group in groups_by_step[step].values())
    return repeats if evidence >= MIN_EVIDENCE * (1 + n_sampled_anew) else set()
