"""Making a problem's arrays large enough for given instances."""

from collections.abc import Sequence

from allocenv.core.batch import Batch
from allocenv.core.problem.base import Problem
from allocenv.core.types import Instance
from allocenv.utils.errors import UserError


def with_room_for(problem: Problem, instances: Sequence[Instance]) -> Problem:
    """Return the problem unchanged if it is already large enough, and otherwise `problem.for_instances(instances)`.

    Keeping the problem preserves its spaces, which a fixed-size network needs.
    """
    resized_problem = problem.for_instances(instances)
    needed_sizes = resized_problem.sizes
    try:
        current_sizes = problem.sizes
    except UserError:  # the problem's parameters suit only these instances, as a GPU objective does
        return resized_problem

    has_room = needed_sizes.slots <= current_sizes.slots and needed_sizes.bins <= current_sizes.bins
    has_same_features = needed_sizes._replace(slots=current_sizes.slots, bins=current_sizes.bins) == current_sizes
    if needed_sizes == current_sizes or not has_room or not has_same_features:
        return resized_problem

    try:
        Batch(problem, len(instances)).load(instances)
    except ValueError:  # an array that `sizes` does not describe is too small; a bug will recur
        return resized_problem
    return problem
