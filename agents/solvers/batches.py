"""Playing an agent's episodes side by side, so that they share the fixed cost of each call of its network."""

from collections.abc import Callable, Sequence

import numpy as np

from allocenv.core import Instance, Problem
from allocenv.core.rollout import Policy, rollout
from allocenv.core.solver import Solution

MAX_GRAPH_SLOTS = 4_000  # in all rows together. A larger graph takes more memory, and no less time for each row.


def graph_batch_size(problem: Problem) -> int:
    """Return the number of episodes that an agent on the graph should play at once."""
    return max(MAX_GRAPH_SLOTS // problem.sizes.slots, 1)


def solve_in_batches(
    make_policy: Callable[[], Policy], name: str, batch_size: int, problem: Problem, instances: Sequence[Instance]
) -> list[Solution]:
    """Play one episode on each instance. The objective of one that is not a valid plan is infinite."""
    episodes = []
    for first in range(0, len(instances), batch_size):
        episodes += rollout(problem, instances[first : first + batch_size], make_policy())
    return [Solution(episode.actions, episode.cost if episode.valid else np.inf, found_by=name) for episode in episodes]
